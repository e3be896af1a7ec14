/* working_list: which working sets exist, and whose turn it is. It holds no row and sends no
 * statement. A table in the engine that is not listed here is never read again. Any thread. */
#ifndef QUERY_TABLE_WORKING_LIST_H
#define QUERY_TABLE_WORKING_LIST_H

#include "events/table/sessions/working_set.h"
#include "store/projects/control.h"

/* Hashes of the engine's tables, from the statement `state`. */
struct working_state {
    int64_t earlier, latest;
};

enum working_phase : uint8_t { SET_VACANT, SET_BUILDING, SET_READY, SET_REFUSED };

struct working_set {
    enum working_phase phase;
    char project[PROJECT_NAME_MAX + 1];
    int64_t since_s, until_s;
    struct working_state state; /* before its rows were read */
    struct working_source source;
    uint64_t bytes;
    uint64_t expires_ns;
};

/* Lives on the stack of the thread that has it. */
struct working_turn {
    struct working_turn *next;
    const char *project;
};

/* Waits until no other thread has a turn for the same project. */
void working_list_begin(struct working_turn *turn);
void working_list_end(struct working_turn *turn);

/* Whether a set has the period of `wanted`, however old it is. */
bool working_list_covers(const struct working_set *wanted);
/* Whether the period of `wanted` has one for which a build was recently refused. */
bool working_list_refuses(const struct working_set *wanted);
/* Forgets the project's sets whose `earlier` differs. Of the rest, it returns the best one with the
 * period, or else a vacant one. */
struct working_set working_list_find(const struct working_set *wanted);
/* Lists a set as being built. */
void working_list_add(struct working_set *set);
/* Ends that. A ready set replaces those within its period, and evicts others down to `bytes_max`.
 * False if it has been forgotten meanwhile. */
bool working_list_finish(const struct working_set *set, uint64_t bytes_max);
bool working_list_has(uint64_t number);

/* True if the engine may have tables that are not listed. Asking resets it. */
bool working_list_take_untidy(void);
void working_list_note_untidy(void);

#endif
