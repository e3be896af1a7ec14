/* files: the files of one `put` or `resume`, and what is known about each so far.
 *
 * A file's folder is its absolute path without its upload name, and ends in a slash. So `put dir`
 * and `put dir/a` agree that dir/a belongs to dir/. If the path does not end in the name, as with
 * --filename, the whole path takes the folder's place. */
#ifndef CLIENT_PUT_FILES_H
#define CLIENT_PUT_FILES_H

#include "base/arena.h"
#include "client/tus/tus_client.h"

constexpr size_t PUT_KEY_SIZE = 33;

struct put_target {
    char server[TUS_PATH_MAX]; /* the URL, or the absolute path of the data directory */
    char project[TUS_ID_MAX];
    char metadata[TUS_METADATA_MAX + 1]; /* further pairs of Upload-Metadata; "": none */
};

struct put_folder {
    struct put_folder *next;
    const char *path;
    char key[PUT_KEY_SIZE]; /* of the path and the target */
    bool is_whole;          /* it is sent as a folder, so its unchanged files are skipped */
    bool is_known;          /* a command has been through all of its files */
};

/* The first two are of files to be sent, and the last three are final. */
enum put_verdict : uint8_t {
    PUT_UNASKED,   /* it has no record that holds, and the server has yet to be asked by name */
    PUT_SEND,      /* the server does not have it */
    PUT_UNCHANGED, /* it equals its upload, about which the server has yet to be asked */
    PUT_PENDING,   /* with --verified: accepted, and on its way; the text is its receipt */
    PUT_STORED,    /* it needs nothing more; the text is its receipt */
    PUT_DELETED,   /* on the server, on request */
    PUT_UNKNOWN,   /* the text says why the server cannot tell */
    PUT_UNREAD,    /* the text says why it cannot be compared with its record */
    PUT_BUSY,      /* another command is sending it */
    PUT_UNTRIED,   /* the command was stopped, or could not ask the server */
    PUT_DONE,      /* its receipt is printed */
    PUT_WITHHELD,  /* it is reported as deleted */
    PUT_FAILED     /* the failure is reported */
};

struct put_file {
    const char *shown; /* its path as the command spells it, or "-" */
    const char *name;  /* to upload it under */
    struct put_folder *folder;
    /* From its record or from reading it; nullptr until then. */
    const char *object_id, *checksum, *stamp;
    uint64_t size_bytes;
    const char *text;
    uint64_t judged_ns; /* when the server last said something about it; monotonic */
    enum put_verdict verdict;
    bool may_be_link;   /* it was named, or is a link that --follow-links admits */
    bool is_forced;     /* it was named, or --again applies: the server is not asked by name */
    bool has_upload;    /* its row may have an upload to continue */
    bool is_unfinished; /* its row belongs to an unfinished command */
    bool is_unrecorded; /* its row belongs to a running command, and stays as it is */
    bool is_fresh;      /* this command has sent it, so its delivery cannot be an old one */
    bool was_deleted;   /* its record is of a deleted upload; it may have been stored again since */
    bool was_touched;   /* since its upload was accepted, so its row must not stay accepted */
    bool was_lost;      /* it was sent before, and the server or the destination lacked it */
    bool was_sent;      /* this command has made or continued its upload */
};

/* Whether it was sent before, and the server has yet to say that it needs nothing more. */
static inline bool put_file_is_unconfirmed(const struct put_file *file)
{
    return file->verdict == PUT_PENDING || file->verdict == PUT_UNKNOWN ||
           file->verdict == PUT_UNREAD || file->verdict == PUT_UNTRIED;
}

/* Zeroed at first. Only the main thread allocates. */
struct put_files {
    struct put_file *item;
    size_t count, capacity;
    struct put_folder *folders;
    struct arena texts;
    bool failed; /* for lack of memory */
};

void put_files_free(struct put_files *files);
/* A copy that lasts as long as the files, or "" with files->failed. */
const char *put_files_keep(struct put_files *files, struct slice text);
/* These return nullptr with files->failed. A folder is added only once. */
struct put_folder *put_files_folder(struct put_files *files, const struct put_target *target,
                                    struct slice path);
struct put_file *put_files_add(struct put_files *files, struct put_folder *folder,
                               const char *shown, const char *name);
/* The same for an absolute path, which gives the folder. */
struct put_file *put_files_add_path(struct put_files *files, const struct put_target *target,
                                    const char *path, const char *shown, const char *name);

/* Identifies a target, a path and a name. Records are stored under it, so it must never change. */
void put_key(const struct put_target *target, const char *path, const char *name,
             char out[PUT_KEY_SIZE]);
/* Writes the absolute path. False if it is too long. */
bool put_path_in(const char *folder, const char *name, char out[TUS_PATH_MAX]);
/* Gives all spellings of a path one absolute form. Its folder is resolved, and a link at its end
 * stays as it is. False if it is too long. */
bool put_absolute(const char *name, char out[TUS_PATH_MAX]);
bool put_is_same_file(const char *a, const char *b);
/* Opens and hashes the file, unless its stamp shows that its checksum still holds. */
int put_file_open(const struct put_file *file, struct tus_content *content,
                  struct err *e) MUST_CHECK;
/* Takes the size, checksum and stamp. */
void put_file_remember(struct put_files *files, struct put_file *file,
                       const struct tus_content *content);

#endif
