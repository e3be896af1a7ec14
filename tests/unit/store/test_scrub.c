/* The scrub changes no row and leaves no deleted text. A twin that SQLite alone writes gets the
 * same seeded statements, and is the oracle for both. ROUNDS=N runs more seeds. */
/* test-marks: integration essential */
#include <ctype.h>

#include "base/log.h"
#include "os/file.h"
#include "os/os.h"
#include "store/scrub/gap_filter.h"
#include "tests/unit/store/store_kit.h"

#define USERS      60
#define PAGE_BYTES 4096

/* `queue` frees its pages as deliveries do. The others are the three kinds of b-tree. */
static char tables[] = "CREATE TABLE queue(id INTEGER PRIMARY KEY, user INTEGER, text BLOB);"
                       "CREATE TABLE rows(id INTEGER PRIMARY KEY, user INTEGER, text BLOB);"
                       "CREATE INDEX texts ON rows(text) WHERE id % 4 = 0;"
                       "CREATE TABLE keyed(id INTEGER PRIMARY KEY, user INTEGER, text BLOB)"
                       " WITHOUT ROWID";

struct world {
    struct kit k;
    struct sqlite3 *twin;
    char twin_path[200], path[200];
    uint64_t chance;
    unsigned erased; /* the users below it */
};

static unsigned below(struct world *w, unsigned n)
{
    return (unsigned)(kit_random(&w->chance) % n);
}

static void both(struct world *w, char *sql)
{
    assert_int_equal(kit_sql(&w->k, sql), 0);
    assert_int_equal(sqlite3_exec(w->twin, sql, NULL, NULL, NULL), SQLITE_OK);
}

static void add_change(struct world *w, struct buf *sql)
{
    static const unsigned sizes[] = {8, 120, 1100, 4200, 8300, 14000};
    static const char *const names[] = {"queue", "rows", "keyed"};
    unsigned table = below(w, 3), user = w->erased + below(w, USERS - w->erased);
    unsigned size = sizes[below(w, 6)];
    char id[16] = "NULL";

    if (table != 0) {
        snprintf(id, sizeof id, "%u", below(w, 150));
    }
    /* Some sizes repeat, so that SQLite overwrites a row in place. */
    buf_printf(sql,
               "REPLACE INTO %s VALUES(%s, %u, CAST(substr(replace(hex(zeroblob(%u)), '00',"
               " '<user %02u>'), 1, %u) AS BLOB));",
               names[table], id, user, size / 9 + 1, user,
               below(w, 3) == 0 ? size : size / 2 + below(w, size / 2));
}

static void work(struct world *w)
{
    struct buf sql = {0};
    unsigned kind = below(w, 20);

    if (kind == 0) {
        assert_int_equal(store_checkpoint(w->k.s, &w->k.e), 0);
    } else if (kind == 1 && !scrub_is_sweeping(w->k.s)) {
        both(w, (char[]){"PRAGMA incremental_vacuum(8)"});
    } else if (kind < 5) {
        both(w, (char[]){"DELETE FROM queue WHERE id < (SELECT max(id) - 2 FROM queue)"});
    } else {
        buf_put_cstr(&sql, kind == 5 ? "SAVEPOINT undone;" : "");
        for (unsigned n = 1 + below(w, 12); n > 0; n--) {
            add_change(w, &sql);
        }
        buf_put_cstr(&sql, kind == 5 ? "ROLLBACK TO undone; RELEASE undone" : "");
        buf_put_char(&sql, '\0');
        both(w, sql.ptr);
    }
    buf_free(&sql);
}

static void erase_users(struct world *w, unsigned count)
{
    char sql[200];

    w->erased += count;
    snprintf(sql, sizeof sql,
             "DELETE FROM queue WHERE user < %u; DELETE FROM rows WHERE user < %u;"
             "DELETE FROM keyed WHERE user < %u",
             w->erased, w->erased, w->erased);
    both(w, sql);
}

/* With `busy`, a turn of other work follows every turn of the scrub. */
static bool scrub(struct world *w, bool busy)
{
    struct scrub_request request = {0};
    int r;

    while ((r = scrub_poll(w->k.s, &request, &w->k.e)) == SCRUB_PENDING) {
        w->k.s->scrub.next_slice_ns = 0;
        scrub_advance(w->k.s);
        (void)kit_turn(&w->k);
        if (busy) {
            work(w);
        }
        if (w->k.s->scrub.slice.is_running && !w->k.s->scrub.slice.has_ended) {
            (void)os_poll(NULL, 0, 1);
        }
    }
    assert_int_equal(r, 0);
    return request.is_complete;
}

static unsigned erased_texts_in(const struct world *w, const char *path, const char *suffix)
{
    char name[220];
    struct buf file = {0};
    unsigned found = 0;

    snprintf(name, sizeof name, "%s%s", path, suffix);
    assert_int_equal(os_load_file(name, 1u << 30, &file, NULL), 0);
    for (const char *at = file.ptr, *end = file.ptr + file.len;
         file.len > 0 && (at = memmem(at, (size_t)(end - at), "<user ", 6)) != NULL; at++) {
        found += end - at >= 9 && at[8] == '>' && isdigit(at[6]) && isdigit(at[7]) &&
                 (unsigned)(10 * (at[6] - '0') + at[7] - '0') < w->erased;
    }
    buf_free(&file);
    return found;
}

static unsigned remnants(const struct world *w)
{
    return erased_texts_in(w, w->path, "") + erased_texts_in(w, w->path, "-wal");
}

static void read_rows(struct sqlite3 *db, struct buf *out)
{
    static const char sql[] =
        "SELECT * FROM queue UNION ALL SELECT * FROM rows UNION ALL SELECT * FROM keyed"
        " UNION ALL SELECT id, 0, text FROM rows INDEXED BY texts WHERE id % 4 = 0"
        " UNION ALL SELECT 0, 0, integrity_check FROM pragma_integrity_check";
    struct sqlite3_stmt *st;
    int r;

    assert_int_equal(db_prepare(db, sql, &st, NULL), 0);
    while ((r = db_step(st, "read the rows", NULL)) > 0) {
        buf_printf(out, "\n%d %d ", sqlite3_column_int(st, 0), sqlite3_column_int(st, 1));
        buf_put_slice(out, db_column(st, 2));
    }
    assert_int_equal(r, 0);
    sqlite3_finalize(st);
}

/* A new connection has no cached page. */
static void assert_same_rows(struct world *w)
{
    struct buf ours = {0}, theirs = {0};
    struct sqlite3 *db;

    assert_int_equal(db_open(w->path, SQLITE_OPEN_READONLY, 100, &db, NULL), 0);
    read_rows(db, &ours);
    read_rows(w->twin, &theirs);
    assert_int_equal(ours.len, theirs.len);
    assert_true(memcmp(ours.ptr, theirs.ptr, ours.len) == 0);
    sqlite3_close(db);
    buf_free(&ours);
    buf_free(&theirs);
}

static void open_store(struct world *w)
{
    kit_open(&w->k);
    assert_int_equal(db_exec(store_db(w->k.s), "PRAGMA synchronous=OFF", NULL), 0);
}

static void begin(struct world *w, uint64_t seed, bool threads)
{
    *w = (struct world){.chance = seed};
    kit_dir(&w->k);
    w->k.options.threads = threads;
    open_store(w);
    snprintf(w->path, sizeof w->path, "%s/" STORE_FILE, w->k.dir);
    snprintf(w->twin_path, sizeof w->twin_path, "%s/twin", w->k.dir);
    assert_int_equal(sqlite3_open(w->twin_path, &w->twin), SQLITE_OK);
    assert_int_equal(db_exec(w->twin,
                             "PRAGMA auto_vacuum=INCREMENTAL; PRAGMA secure_delete=FAST;"
                             "PRAGMA synchronous=OFF; PRAGMA journal_mode=MEMORY",
                             NULL),
                     0);
    both(w, tables);
}

static void end(struct world *w)
{
    sqlite3_close(w->twin);
    assert_int_equal(unlink(w->twin_path), 0);
    kit_end(&w->k);
}

static void work_and_erase(struct world *w)
{
    for (int n = 0; n < 60; n++) {
        work(w);
    }
    erase_users(w, 12);
}

/* Writes as an earlier release or a standby does, without the filter. */
static void edit_closed(struct world *w, const char *sql)
{
    struct sqlite3 *db;

    kit_close(&w->k);
    assert_int_equal(sqlite3_open(w->path, &db), SQLITE_OK);
    assert_int_equal(db_exec(db, "PRAGMA secure_delete=OFF", NULL), 0);
    assert_int_equal(db_exec(db, sql, NULL), 0);
    sqlite3_close(db);
    assert_int_equal(db_exec(w->twin, sql, NULL), 0);
}

static void work_as_another_program(struct world *w)
{
    struct buf sql = {0};

    buf_put_cstr(&sql, "BEGIN;");
    for (int n = 0; n < 200; n++) {
        add_change(w, &sql);
    }
    w->erased += 5;
    buf_printf(&sql,
               "DELETE FROM queue WHERE user < %u; DELETE FROM rows WHERE user < %u;"
               "DELETE FROM keyed WHERE user < %u; COMMIT%c",
               w->erased, w->erased, w->erased, '\0');
    edit_closed(w, sql.ptr);
    open_store(w);
    buf_free(&sql);
}

static void no_row_changes_and_no_erased_text_stays(void **)
{
    uint64_t seed = kit_seed();
    const char *rounds = getenv("ROUNDS");

    for (long left = rounds != NULL ? strtol(rounds, NULL, 10) : 2; left > 0; left--, seed++) {
        struct world w;

        begin(&w, seed, seed % 2 == 1);
        for (int erasure = 0; erasure < 4; erasure++) {
            work_and_erase(&w);
            if (erasure == 2) {
                work_as_another_program(&w);
            }
            assert_true(erased_texts_in(&w, w.twin_path, "") > 0);
            assert_true(scrub(&w, erasure % 2 == 1));
            assert_int_equal(remnants(&w), 0);
            for (int n = 0; n < 10; n++) { /* no cached page brings any back */
                work(&w);
            }
            assert_int_equal(remnants(&w), 0);
            assert_same_rows(&w);
        }
        assert_int_equal(kit_number(&w.k, "SELECT count(*) FROM erasure_filler"), 0);
        end(&w);
    }
}

static void a_reader_delays_the_run_and_keeps_its_view(void **)
{
    struct scrub_request request = {0};
    struct buf before = {0}, after = {0};
    struct world w;

    begin(&w, 2, false);
    work_and_erase(&w);
    struct sqlite3 *reader = store_reader_db(w.k.reader);
    assert_int_equal(db_exec(reader, "BEGIN", NULL), 0);
    read_rows(reader, &before);
    work_and_erase(&w);
    for (int n = 0; n < 3; n++) {
        assert_int_equal(scrub_poll(w.k.s, &request, &w.k.e), SCRUB_PENDING);
        w.k.s->scrub.next_slice_ns = 0;
        scrub_advance(w.k.s);
        kit_turns(&w.k);
    }
    sqlite3_db_release_memory(reader);
    read_rows(reader, &after);
    assert_true(slice_eq(buf_slice(&before), buf_slice(&after)));
    assert_int_equal(db_exec(reader, "COMMIT", NULL), 0);
    assert_true(scrub(&w, false));
    assert_int_equal(scrub_poll(w.k.s, &request, &w.k.e), 0);
    assert_int_equal(remnants(&w), 0);
    buf_free(&before);
    buf_free(&after);
    end(&w);
}

static void access_page(const struct world *w, int64_t number, uint8_t *page, bool write)
{
    FILE *file = fopen(w->path, "r+b");

    assert_int_equal(fseek(file, (number - 1) * PAGE_BYTES, SEEK_SET), 0);
    assert_int_equal(write ? fwrite(page, PAGE_BYTES, 1, file) : fread(page, PAGE_BYTES, 1, file),
                     1);
    assert_int_equal(fclose(file), 0);
}

/* Each of these makes a row look like a gap. */
static void a_damaged_page_stays_as_it_is_and_is_reported(void **)
{
    enum { FEWER_CELLS, LATER_CONTENT, FALSE_FREE_BLOCK, DAMAGES };

    for (int damage = 0; damage < DAMAGES; damage++) {
        uint8_t page[PAGE_BYTES], now[PAGE_BYTES];
        struct world w;

        begin(&w, 3, false);
        both(&w, (char[]){"INSERT INTO rows VALUES(1, 1, x'0000001055555555555555555555555555'),"
                          " (2, 2, 'the second row')"});
        int64_t number = kit_number(&w.k, "SELECT rootpage FROM sqlite_master WHERE name = 'rows'");
        kit_close(&w.k);
        access_page(&w, number, page, false);
        if (damage == FEWER_CELLS) {
            page[4]--;
        } else if (damage == LATER_CONTENT) {
            memcpy(page + 5, page + 8, 2);
        } else {
            page[1] = (PAGE_BYTES - 17) >> 8;
            page[2] = (PAGE_BYTES - 17) & 0xff;
        }
        access_page(&w, number, page, true);
        open_store(&w);
        assert_false(scrub(&w, false));
        access_page(&w, number, now, false);
        assert_memory_equal(now, page, PAGE_BYTES);
        gap_filter_page(&(struct page_format){PAGE_BYTES, PAGE_BYTES, 1000, true}, 3, now);
        assert_memory_equal(now, page, PAGE_BYTES);
        end(&w);
    }
}

/* db.c turns a single NUL at the end of a page into a page of zeros. */
static void a_remnant_of_one_byte_costs_no_page(void **)
{
    struct world w;

    begin(&w, 5, false);
    edit_closed(&w, "CREATE TABLE tiny(a); INSERT INTO tiny VALUES('x'), ('stays');"
                    "DELETE FROM tiny WHERE a = 'x'");
    open_store(&w);
    assert_true(scrub(&w, false));
    assert_same_rows(&w);
    assert_int_equal(kit_number(&w.k, "SELECT count(*) FROM tiny WHERE a = 'stays'"), 1);
    end(&w);
}

static void a_page_that_only_looks_like_a_tree_is_spared(void **)
{
    struct page_format format = {PAGE_BYTES, PAGE_BYTES, 1000, true};
    uint8_t page[PAGE_BYTES] = {2, 0, 0, 0, 0, PAGE_BYTES >> 8, [100] = 'x'};

    gap_filter_page(&format, 822, page); /* a pointer map */
    assert_int_equal(page[100], 'x');
    format.page_count = 1u << 25; /* an overflow page that leads to the last one */
    gap_filter_page(&format, 823, page);
    assert_int_equal(page[100], 'x');
    format.page_count--;
    gap_filter_page(&format, 823, page);
    assert_int_equal(page[100], 0);
}

static void a_stop_at_any_step_ends_the_run(void **)
{
    struct world w;

    begin(&w, 4, true);
    work_and_erase(&w);
    for (enum scrub_step step = SCRUB_FILLING; step <= SCRUB_SWEEPING; step++) {
        assert_int_equal(scrub_poll(w.k.s, &(struct scrub_request){0}, &w.k.e), SCRUB_PENDING);
        scrub_advance(w.k.s);
        while (w.k.s->scrub.step < step) {
            (void)kit_turn(&w.k);
        }
        kit_close(&w.k);
        open_store(&w);
    }
    assert_true(scrub(&w, false));
    assert_int_equal(kit_number(&w.k, "SELECT count(*) FROM erasure_filler"), 0);
    assert_int_equal(remnants(&w), 0);
    assert_same_rows(&w);
    end(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_row_changes_and_no_erased_text_stays),
        cmocka_unit_test(a_reader_delays_the_run_and_keeps_its_view),
        cmocka_unit_test(a_damaged_page_stays_as_it_is_and_is_reported),
        cmocka_unit_test(a_remnant_of_one_byte_costs_no_page),
        cmocka_unit_test(a_page_that_only_looks_like_a_tree_is_spared),
        cmocka_unit_test(a_stop_at_any_step_ends_the_run),
    };

    log_set_level(LOG_ERROR);
#ifdef __SANITIZE_THREAD__ /* a seed takes minutes there, and this case scrubs on threads too */
    cmocka_set_test_filter("a_stop_at_any_step_ends_the_run");
#endif
    return cmocka_run_group_tests(tests, NULL, NULL);
}
