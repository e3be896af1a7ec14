/* An erasure may join a search only once its searches of SQLite have ended, and ClickHouse has the
 * deletions that they made. */
#include "jobs/erasure_list.h"

#include "os/os.h"
#include "store/sql.h"

constexpr int64_t NEXT_REQUEST_MS = 200; /* a command sends a list's requests one after another */
constexpr int64_t GATHER_MS = 10'000;

static bool begins_search(const struct user_erasure *x)
{
    return x->step == ERASURE_DELIVERED && !x->carried && x->after == 0 &&
           uuid_is_zero(&x->after_uuid);
}

static int await_others(struct job *job, const struct user_erasure *x, struct err *e)
{
    int64_t now_ms = (int64_t)os_clock_real_ms(), coming = 0;

    if (now_ms < x->requested_ms || now_ms - x->requested_ms > GATHER_MS) {
        return 0;
    }
    int r = sql_numbers(job->db,
                        "SELECT 1 FROM user_erasures WHERE finished_ms = 0 AND +project = ?1"
                        " AND (requested_ms BETWEEN ?2 AND ?3 OR (step < ?4 AND waiting = ''))",
                        SQL_ARGS(SQL_INT(x->project), SQL_INT(now_ms - NEXT_REQUEST_MS),
                                 SQL_INT(now_ms + NEXT_REQUEST_MS), SQL_INT(ERASURE_DELIVERED)),
                        &coming, e);
    return r != 0 || coming == 0 ? r : JOB_AGAIN;
}

static int try_to_add(struct erasure_list *list, struct sqlite3 *db, const struct user_erasure *x,
                      struct erase_ids *ids, struct err *e)
{
    struct erasure_backlog backlog;
    size_t member = list->search.members;
    int r = user_erasure_backlog(db, x, &backlog, e);

    if (r != 0 || backlog.deletions != 0) {
        return r;
    }
    r = user_erasure_group(db, x, &list->arena, ids, e);
    if (r == 0 && shared_search_add(&list->search, ids)) {
        list->members[member].id = x->id;
        list->members[member].version = x->version;
    }
    return r;
}

/* The round reaches the members in this order. Another project's search would replace this one. */
static int collect(struct erasure_list *list, struct sqlite3 *db, const struct user_erasure *first,
                   struct err *e)
{
    const struct erasure_steps searching = {ERASURE_DELIVERED, ERASURE_DELIVERED};
    struct user_erasure x = *first;
    struct erase_ids ids;
    int r = 0;

    erasure_list_clear(list);
    while (r == 0 && x.id != 0 && x.project == first->project &&
           !shared_search_is_full(&list->search)) {
        r = begins_search(&x) ? try_to_add(list, db, &x, &ids, e) : 0;
        if (list->search.members == 0) {
            break; /* the first one's IDs do not fit */
        }
        r = r != 0 ? r : user_erasure_next(db, searching, x.id, &x, e);
    }
    return r;
}

/* The number of members if it is not one. */
static size_t find_member(const struct erasure_list *list, const struct user_erasure *x)
{
    size_t i = 0;

    while (i < list->search.members &&
           (list->members[i].id != x->id || list->members[i].version != x->version)) {
        i++;
    }
    return i;
}

int erasure_list_find(struct erasure_list *list, struct job *job, const struct user_erasure *x,
                      struct erase_page *page, bool *found, struct err *e)
{
    size_t member = find_member(list, x), members = list->search.members;

    *found = false;
    /* One that was passed over must not replace a result that later ones will use. */
    if (member == members &&
        (!begins_search(x) || (members != 0 && list->members[members - 1].id > x->id))) {
        return 0;
    }
    if (member == members) {
        int r = await_others(job, x, e);

        r = r != 0 ? r : collect(list, job->db, x, e);
        bool shares = r == 0 && list->search.members > 1;
        r = shares
                ? shared_search_run(job->clickhouse, slice_cstr(x->project_name), &list->search, e)
                : r;
        if (r != 0 || !shares) {
            erasure_list_clear(list);
            return r;
        }
        member = 0;
    }
    *found = true;
    return shared_search_page(&list->search, member, page, e);
}

void erasure_list_clear(struct erasure_list *list)
{
    buf_free(&list->search.output);
    arena_free(&list->arena);
    memset(list, 0, sizeof *list);
}
