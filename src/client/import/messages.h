/* Prints messages about lines on standard error: the first few of each cause, and then a count. */
#ifndef CLIENT_IMPORT_MESSAGES_H
#define CLIENT_IMPORT_MESSAGES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define IMPORT_VERB       "import"
#define IMPORT_CAUSES_MAX 64 /* messages with further causes are all printed */

/* Start with a zeroed one. */
struct import_messages {
    bool is_silent;    /* invalid lines are not printed */
    bool is_confirmed; /* by --yes, so doubts are only warnings */
    uint64_t doubts;   /* that stop the import */
    size_t count;
    struct import_cause {
        uint64_t count;
        char key[128];
        char last[1024];
    } cause[IMPORT_CAUSES_MAX];
};

void import_messages_invalid(struct import_messages *m, const char *file, uint64_t line,
                             const char *reason);
void import_messages_warn(struct import_messages *m, const char *file, uint64_t line,
                          const char *text);
/* Reports that the import would have to guess, and names the remedy. `file` may be NULL. */
__attribute__((format(printf, 4, 5))) void import_messages_doubt(struct import_messages *m,
                                                                 const char *file, uint64_t line,
                                                                 const char *fmt, ...);
/* Prints the counts of the messages that were not shown. */
void import_messages_end(const struct import_messages *m);

#endif
