/* Choosing a batch for a sink.
 *
 * The ready projects stand in a ring, by id. A selection begins at the cursor's project, behind the
 * cursor's event, and gives each project of the ring an equal share of the batch, lowest ids first;
 * what is left then goes to them in ring order. So a project with a large backlog cannot keep
 * others waiting. Only the first project is walked by the cursor: `next` is its last id here, or,
 * when nothing is behind that, the next project. So a front of events that the far side refuses is
 * passed by, project after project, whatever happens to them. Where the batch was full, or its
 * month another, before every project had given a row, `left_out` is the first that gave none: who
 * delivers the batch goes on there, so that more projects than a batch has room for take turns.
 *
 * All rows are of one receipt month (UTC), that of the first row: a project is left where its next
 * row is of another. Quarantined events are not in delivery_ready and cost nothing.
 *
 * Bounds: events_max rows, bytes_soft bytes (all of a row's texts count; one row may pass),
 * read_ms. One snapshot, given up at the end. Answers: all errors, with nothing selected. */
#include <sys/param.h>

#include "base/ensure.h"
#include "base/timefmt.h"
#include "os/os.h"
#include "store/queue/queue.h"
#include "store/reader.h"
#include "store/shard_layout.h"

#define ROWS_MAX    65536u
#define DAMAGED_MAX 256u
#define READ_MS     1000u
#define CLOCK_STEP  64u

/* What one project has given so far. */
struct visit {
    int64_t project;
    int64_t after, until; /* ids in (after, until] are still to be read */
    struct slice name;
    bool gave;        /* a row, or had none */
    bool ended;       /* no more rows */
    bool other_month; /* the next row is of another month */
};

struct choice {
    struct store_reader *reader;
    const struct queue_selection *sel;
    struct queue_rows *out;
    uint32_t events_max;
    uint64_t until_ns;
    int month; /* of the first row; -1: none yet */
    bool late; /* the time limit has passed */
    struct shard_filter filter;
};

/* Months since 1970, UTC. */
static int month_of(int64_t ms)
{
    uint64_t n = ms < 0 ? 0 : timefmt_months((uint64_t)ms);

    return n > 1000000 ? 0 : (int)n;
}

static bool skipped(const struct queue_selection *sel, int64_t project)
{
    size_t low = 0, high = sel->skip_count;

    if (sel->only != 0) {
        return project != sel->only;
    }
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (sel->skip[mid] == project) {
            return true;
        }
        if (sel->skip[mid] < project) {
            low = mid + 1;
        } else {
            high = mid;
        }
    }
    return false;
}

/* The id behind which the project's rows are wanted. */
static int64_t behind(const struct queue_selection *sel, int64_t project)
{
    size_t low = 0, high = sel->behind_count;

    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (sel->behind[mid].project == project) {
            return sel->behind[mid].after_id;
        }
        if (sel->behind[mid].project < project) {
            low = mid + 1;
        } else {
            high = mid;
        }
    }
    return 0;
}

/* The first ready project above `above` that is not skipped. 1: *out. 0: none. */
static int next_project(struct choice *c, int64_t above, int64_t *out, struct err *e)
{
    struct sqlite3_stmt *st = c->reader->st[READ_NEXT_PROJECT];
    int r = 1;

    if (c->sel->only != 0) {
        above = above < c->sel->only ? c->sel->only - 1 : INT64_MAX;
    }
    while (r > 0) {
        db_bind_int(st, 1, above);
        r = db_step(st, "find ready projects", e);
        if (r > 0) {
            above = sqlite3_column_int64(st, 0);
            sqlite3_reset(st);
            if (c->sel->only != 0 && above != c->sel->only) {
                return 0;
            }
            if (!skipped(c->sel, above)) {
                *out = above;
                return 1;
            }
        }
    }
    return r;
}

/* ---- rows ---- */

static int note_damaged(struct choice *c, int64_t id, struct err *e)
{
    struct queue_rows *out = c->out;

    if (out->damaged == NULL) {
        out->damaged = arena_calloc(&out->arena, DAMAGED_MAX, sizeof *out->damaged);
    }
    if (out->damaged == NULL) {
        return err_set(e, ERR_NO_MEMORY, "select a batch: out of memory");
    }
    out->damaged[out->damaged_count++].id = id;
    return 0;
}

/* Takes the current row, unless it is damaged or of another month. */
static int take_row(struct choice *c, struct visit *v, struct err *e)
{
    struct sqlite3_stmt *st = c->reader->st[READ_ROWS];
    struct queue_row *row = &c->out->row[c->out->count];
    const struct queue_event *ev = &row->ev;

    *row = (struct queue_row){.id = sqlite3_column_int64(st, 0), .project = v->name};
    int r = event_row_read(st, &c->out->arena, &row->ev, e);
    if (r < 0) {
        return r;
    }
    if (r == EVENT_ROW_DAMAGED || ev->project != v->project) {
        v->after = row->id;
        return note_damaged(c, row->id, e);
    }
    int month = month_of(ev->received_ms);
    v->other_month = c->month >= 0 && month != c->month;
    if (!v->other_month) {
        c->month = month;
        v->after = row->id;
        c->out->bytes += ev->time_note.len + ev->type.len + ev->event.len + ev->distinct_id.len +
                         ev->anonymous_id.len + ev->session_id.len + ev->source.len +
                         ev->message_id.len + ev->library.len + ev->library_version.len +
                         ev->envelope.len + ev->text.len;
        c->out->count++;
    }
    return 0;
}

static bool full(struct choice *c)
{
    if (c->out->count % CLOCK_STEP == CLOCK_STEP - 1 && os_clock_mono_ns() >= c->until_ns) {
        c->late = true;
    }
    return c->late || c->out->count >= c->events_max || c->out->bytes >= c->sel->bytes_soft ||
           c->out->damaged_count == DAMAGED_MAX;
}

static int find_name(struct choice *c, struct visit *v, struct err *e)
{
    struct sqlite3_stmt *st = c->reader->st[READ_PROJECT_NAME];
    int r;

    db_bind_int(st, 1, v->project);
    r = db_step(st, "read a project's name", e);
    if (r <= 0) {
        return r < 0 ? r
                     : err_set(e, ERR_CORRUPT,
                               "the queue has events of project %lld, which does not exist",
                               (long long)v->project);
    }
    struct slice name = db_column(st, 0);
    char *p = arena_copy(&c->out->arena, name);
    v->name = slice_of(p, name.len);
    sqlite3_reset(st);
    return p == NULL ? err_set(e, ERR_NO_MEMORY, "select a batch: out of memory") : 0;
}

/* Takes at most so many rows and about so many bytes of the visit's rest. */
static int take(struct choice *c, struct visit *v, uint32_t rows, uint64_t bytes, struct err *e)
{
    struct sqlite3_stmt *st = c->reader->st[READ_ROWS];
    uint64_t bytes_until = c->out->bytes + bytes;
    uint32_t taken = 0;
    int r = v->name.len == 0 ? find_name(c, v, e) : 0;

    if (r < 0 || v->ended || v->other_month || full(c)) {
        return r;
    }
    db_bind_int(st, 1, v->project);
    db_bind_int(st, 2, v->after);
    db_bind_int(st, 3, v->until);
    db_bind_int(st, 4, rows);
    db_bind_int(st, 5, c->sel->shard != 0);
    (void)sqlite3_bind_pointer(st, 6, &c->filter, SHARD_FILTER, NULL);
    while (taken < rows && !full(c) && (taken == 0 || c->out->bytes < bytes_until)) {
        r = db_step(st, "select a batch", e);
        if (r <= 0) {
            v->ended = r == 0 && taken < rows;
            v->gave = true;
            return r;
        }
        r = take_row(c, v, e);
        if (r < 0 || v->other_month) {
            break;
        }
        taken++;
        v->gave = true;
    }
    sqlite3_reset(st);
    return r < 0 ? r : 0;
}

/* ---- the ring ---- */

/* Lists the ring from the cursor on, at most as many visits as there may be rows. */
static int list_ring(struct choice *c, struct visit **out, size_t *count, struct err *e)
{
    size_t cap = c->events_max + 1u;
    struct visit *ring = arena_calloc(&c->out->arena, cap, sizeof *ring);
    struct queue_cursor from = c->sel->from;
    int64_t project = from.project - 1;
    bool wrapped = false;
    size_t n = 0;

    if (ring == NULL) {
        return err_set(e, ERR_NO_MEMORY, "select a batch: out of memory");
    }
    while (n < cap) {
        int r = next_project(c, project, &project, e);
        if (r < 0) {
            return r;
        }
        if (r == 0 && (wrapped || from.project <= 0)) {
            break;
        }
        if (r == 0) {
            wrapped = true;
            project = 0;
            continue;
        }
        if (wrapped && project > from.project) {
            break;
        }
        ring[n] =
            (struct visit){.project = project,
                           .after = !wrapped && project == from.project ? from.after_id : 0,
                           .until = wrapped && project == from.project ? from.after_id : INT64_MAX};
        ring[n].after = MAX(ring[n].after, MAX(behind(c->sel, project), c->sel->floor_id));
        n++;
    }
    *out = ring;
    *count = n;
    return 0;
}

static void set_left_out(struct choice *c, const struct visit *ring, size_t sharing)
{
    size_t i = 0;

    while (i < sharing && ring[i].gave) {
        i++;
    }
    if (i < sharing) {
        c->out->left_out =
            (struct queue_cursor){.project = ring[i].project, .after_id = ring[i].after};
    }
}

static void set_next(struct choice *c, const struct visit *ring, size_t count)
{
    size_t first = 0;

    /* The first that gave a row: those before it have nothing left behind the cursor. */
    while (first < count &&
           (c->out->count == 0 || ring[first].project != c->out->row[0].ev.project ||
            ring[first].after < c->out->row[0].id)) {
        first++;
    }
    if (first == count) {
        c->out->next = (struct queue_cursor){0};
    } else if (!ring[first].ended || count == 1) {
        c->out->next =
            (struct queue_cursor){.project = ring[first].project, .after_id = ring[first].after};
    } else {
        const struct visit *then = &ring[(first + 1) % count];
        c->out->next = (struct queue_cursor){.project = then->project, .after_id = then->after};
    }
}

static int choose(struct choice *c, struct err *e)
{
    struct visit *ring = NULL;
    size_t count = 0;
    size_t sharing;
    uint32_t share;
    int r = list_ring(c, &ring, &count, e);

    if (count == 0) {
        return r; /* nothing is ready, or it could not be listed */
    }
    /* What lies before the cursor comes last, and has no share: a front of events that the far side
     * refuses would otherwise be in every batch. */
    sharing = count > 1 && ring[count - 1].until != INT64_MAX ? count - 1 : count;
    share = sharing < c->events_max ? c->events_max / (uint32_t)sharing : 1;
    for (size_t i = 0; r == 0 && i < sharing && !full(c); i++) {
        r = take(c, &ring[i], share, c->sel->bytes_soft / sharing, e);
    }
    for (size_t i = 0; r == 0 && i < count && !full(c); i++) {
        r = take(c, &ring[i], c->events_max, c->sel->bytes_soft, e);
    }
    if (r == 0) {
        set_next(c, ring, count);
        set_left_out(c, ring, sharing);
    }
    bool complete = count <= c->events_max && c->out->damaged_count == 0;
    for (size_t i = 0; i < count; i++) {
        complete = complete && ring[i].ended;
    }
    c->out->complete_id = complete ? c->filter.last_id : 0;
    return r;
}

int queue_select(struct store_reader *r, const struct queue_selection *sel, struct queue_rows *out,
                 struct err *e)
{
    uint64_t read_ms = sel->read_ms == 0 ? READ_MS : sel->read_ms;
    struct choice c = {.reader = r,
                       .sel = sel,
                       .out = out,
                       .events_max = sel->events_max < ROWS_MAX ? sel->events_max : ROWS_MAX,
                       .until_ns = os_clock_mono_ns() + read_ms * NS_PER_MS,
                       .month = -1,
                       .filter.shard = sel->shard};
    int code;

    ensure(sel->events_max > 0);
    ensure(sel->bytes_soft > 0);
    *out = (struct queue_rows){0};
    arena_init(&out->arena, 0);
    out->row = arena_calloc(&out->arena, c.events_max, sizeof *out->row);
    if (out->row == NULL) {
        queue_rows_free(out);
        return err_set(e, ERR_NO_MEMORY, "select a batch: out of memory");
    }
    code = reader_begin(r, e);
    if (code == 0) {
        code = sel->shard != 0 ? shard_layout_read(r->db, &c.filter.layout, e) : 0;
        code = code != 0 ? code : choose(&c, e);
        reader_end(r);
    }
    if (code < 0) {
        queue_rows_free(out);
    }
    return code;
}

void queue_rows_free(struct queue_rows *rows)
{
    arena_free(&rows->arena);
    *rows = (struct queue_rows){0};
}
