/* problem: the server's list of conditions that need operator action, each with its remedy.
 *
 * Status, the console and the metrics report this list. It lives in memory, so the module that
 * raises a problem must find it again after a restart. Any thread may call these functions. */
#ifndef BASE_PROBLEM_H
#define BASE_PROBLEM_H

#include <stdbool.h>
#include <stdint.h>

#define PROBLEMS_MAX 64 /* in the server's list; all problems are kept */

/* Declare one as a static constant in the module that detects it. */
struct problem_kind {
    const char *code; /* part of the interface; docs/reference/status.md lists them */
    const char *title;
    const char *remedy; /* commands and settings go in backticks */
    bool critical;      /* data is lost, at risk or refused by a store; `status` exits with 1 */
};

struct problem {
    const struct problem_kind *kind;
    char subject[96]; /* what it concerns, such as a project or a table; may be empty */
    char detail[400];
};

/* Adds the problem and logs it, or updates its detail. A kind has one entry for each subject, so
 * subjects must come from a bounded set, such as the projects. The detail must hold no secret and
 * no event data, since any project's administrator can read the status. */
void problem_raise(const struct problem_kind *kind, const char *subject, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* The same for a problem that problem_expire clears, unless it is raised again before then. */
void problem_raise_until(const struct problem_kind *kind, const char *subject, const char *detail,
                         uint64_t until_ns);
void problem_expire(uint64_t now_ns);
/* A NULL subject clears the whole kind. */
void problem_clear(const struct problem_kind *kind, const char *subject);
/* Copies the server's list and returns its length. If not all problems fit, critical ones and
 * distinct kinds are preferred, and the last entry says how many are left out. */
unsigned problem_list(struct problem out[PROBLEMS_MAX]);
/* Passes all problems of a subject to fn, which must not call this module. */
void problem_each(const char *subject, void (*fn)(void *ctx, const struct problem *p), void *ctx);
bool problem_is_listed(const char *code);

/* For a check that finds all subjects of a kind: begin, raise each one found, then end, which
 * clears the kind's other subjects. One sweep can serve several kinds. */
uint64_t problem_sweep_begin(void);
void problem_sweep_end(uint64_t sweep, const struct problem_kind *kind);

#endif
