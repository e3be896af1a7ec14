/* backup_location: the operand and options that name a directory or a bucket of backups. */
#ifndef CLI_BACKUP_LOCATION_H
#define CLI_BACKUP_LOCATION_H

#include "backup/offsite/bucket.h"
#include "store/restore/backup_record.h"
#include "term/args.h"

#define OFFSITE_RETRY_S 30

#define OFFSITE_OPTIONS(t)                                                                    \
    OPTION_TEXT("endpoint", &(t).endpoint, "URL",                                             \
                "for s3://: the service, such as https://s3.eu-west-1.amazonaws.com"),        \
        OPTION_TEXT("region", &(t).region, "NAME", "for s3://: the bucket's region"),         \
        OPTION_SWITCH("path-style", &(t).path_style,                                          \
                      "for s3://: put the bucket in the path instead of the host name"),      \
        OPTION_TEXT(                                                                          \
            "credentials-file", &(t).credentials_file, "FILE",                                \
            "for s3://: an AWS credentials file, a .env file, or the two keys on two lines"), \
        OPTION_TEXT("encryption-key-file", &(t).key_file, "FILE",                             \
                    "for s3://: the encryption key, from `openssl rand -hex 32`")

bool offsite_options_given(const struct offsite_target *target);
/* Sets target->url if the operand is an s3:// URL. Prints an error and returns false if the options
 * do not fit the operand. */
bool backup_location_parse(const char *verb, const char *operand, struct offsite_target *target);
/* For a directory that is to receive a backup. Prints an error and returns false if its name looks
 * like a remote destination or a subcommand, unless it holds a backup already. */
bool backup_location_check_new(const char *verb, const char *dir);

/* Reads a UTC date or an RFC 3339 time. NULL is valid, and leaves *ms unchanged. */
bool backup_parse_time(const char *text, uint64_t *ms);
int backup_exit_code(int error);

/* What may be wrong although a backup was made. */
struct backup_fault {
    bool present;
    const char *text;
};
/* Writes the texts of those that are present, or "". */
void backup_join_faults(const struct backup_fault *faults, size_t count,
                        char out[BACKUP_WARNING_BYTES]);

#endif
