/* Erasure on the simulated disk: a power cut before each write, and a failure of each call. */
/* test-marks: integration */
#include "history/journal/bytes.h"
#include "history/journal/manifest.h"
#include "history/journal/replica.h"
#include "history/journal/seal/eraser.h"
#include "history/journal/seal/seal.h"
#include "os/file.h"
#include "tests/unit/history/journal/journal_fixture.h"

#define EVENTS       9
#define ERASED       3
#define MARKER_BYTES 24

/* Three events each in a sealed, a closed and the active generation. The middle ones are erased. */
struct scene {
    struct fx f;
    struct uuid ids[ERASED];
    char markers[ERASED][MARKER_BYTES];
    struct journal_position end;
    unsigned states;
};

static const struct model_choice lose_all = {.how = MODEL_CUT_NONE};

static void request(struct scene *s)
{
    struct buf text = {0};
    struct journal_event event;
    struct journal_batch batch;
    struct journal_result result;

    assert_true(erasure_make_batch(&(struct erasure_ids){s->ids, ERASED}, &text, &event, &batch));
    assert_int_equal(journal_append(s->f.j, &batch, &result, &s->f.e), 0);
    assert_int_equal(journal_commit(s->f.j, &s->f.e), 0);
    s->end = journal_position(s->f.j);
    buf_free(&text);
}

static void set_up(struct scene *s)
{
    struct fx *f = &s->f;
    struct journal_reader *reader;
    struct line l;

    fx_start(f, false);
    fx_open(f);
    for (uint32_t i = 0; i < ERASED; i++) {
        fx_put(f, i, 3, 60);
        assert_int_equal(i < 2 ? journal_close_tail(f->j, &f->e) : 0, 0);
    }
    assert_int_equal(journal_seal(f->j, 1, NULL, NULL, &f->e), 0);
    assert_int_equal(journal_reader_open(f->j, NULL, NULL, NULL, NULL, &reader, &f->e), 0);
    for (unsigned i = 0; journal_reader_next(reader, &l, 0, &f->e) == 1; i++) {
        if (i % 3 == 1) {
            s->ids[i / 3] = l.id;
            memcpy(s->markers[i / 3], l.payload.ptr + 20, MARKER_BYTES);
        }
    }
    journal_reader_close(reader);
    request(s);
    fx_crash(f, &(struct model_choice){.how = MODEL_CUT_ALL});
    model_put(f->m, "/m/data/remnants/tail-at-0-0.bin", s->markers[0], MARKER_BYTES);
    s->states = 0;
}

struct search {
    const struct scene *scene;
    const char *dir;
    unsigned found;
};

/* Segments are searched decompressed. A temporary file counts as a find. */
static int search_file(void *ctx, const char *name)
{
    static char text[2 * FX_GENERATION];
    struct search *search = ctx;
    char path[OS_PATH_BYTES];
    struct bytes_file *file;
    struct bytes_reader reader;
    struct err e = {0};

    assert_int_equal(path_join(path, search->dir, name, &e), 0);
    if (strcmp(name, "pending") == 0 || strcmp(name, "segments") == 0) {
        return 0;
    }
    if (strstr(path, "/segments/") != NULL && strstr(name, ".tmp") != NULL) {
        search->found++;
        return 0;
    }
    assert_int_equal(bytes_file_open(path, 0, &file, &e), 0);
    bytes_start(&reader, file);
    int64_t size = bytes_read(&reader, text, sizeof text, 0, &e);
    assert_in_range(size, 0, sizeof text - 1);
    for (unsigned i = 0; i < ERASED; i++) {
        search->found +=
            memmem(text, (size_t)size, search->scene->markers[i], MARKER_BYTES) != NULL;
    }
    bytes_stop(&reader);
    bytes_file_close(file);
    return 0;
}

static unsigned copies(const struct scene *s)
{
    const struct layout *l = &s->f.layout;
    const char *const dirs[] = {l->journal, l->pending, l->segments, l->remnants, l->index};
    struct search search = {.scene = s};

    for (size_t i = 0; i < sizeof dirs / sizeof *dirs; i++) {
        search.dir = dirs[i];
        int r = os_list(dirs[i], search_file, &search);
        assert_true(r == 0 || r == -ENOENT);
    }
    return search.found;
}

/* Every event is there, and only named payloads are blank. Returns the number of blanks. */
static unsigned check_history(const struct scene *s, struct journal *j)
{
    struct journal_position at = journal_position(j);
    struct journal_reader *reader;
    struct manifest m;
    struct err e = {0};
    struct line l;
    unsigned count = 0;
    unsigned blanks = 0;

    assert_true(journal_position_equal(&at, &s->end));
    assert_int_equal(journal_reader_open(j, NULL, NULL, NULL, NULL, &reader, &e), 0);
    for (; journal_reader_next(reader, &l, 0, &e) == 1; count++) {
        assert_true(count % 3 == 1 || !erasure_is_blank(l.payload));
        blanks += erasure_is_blank(l.payload);
    }
    journal_reader_close(reader);
    assert_int_equal(count, EVENTS + 1);
    assert_int_equal(manifest_read(&s->f.layout, &m, &e), 0);
    assert_true(blanks == 0 || m.erasure);
    manifest_free(&m);
    return blanks;
}

/* Restarts on this disk, finishes the erasure, and checks it after another power cut. */
static void recover(struct scene *s, struct model *disk)
{
    struct fx f = s->f;

    f.m = disk;
    model_use(disk);
    fx_open(&f);
    assert_false(fx_status(&f).poisoned);
    (void)check_history(s, f.j);
    fx_verify(&f, false);
    assert_int_equal(journal_apply_erasures(f.j, &f.e), 0);
    assert_int_equal(check_history(s, f.j), ERASED);
    fx_crash(&f, &lose_all);
    assert_int_equal(copies(s), 0);
    model_free(f.m);
    s->states++;
}

static void cut_power(void *ctx, struct model *m, const struct model_call *call)
{
    struct model_crashes it;

    if (call->call != OS_CALL_fsync && call->call != OS_CALL_rename &&
        call->call != OS_CALL_unlink) {
        return;
    }
    model_crashes_begin(&it, m, 2, 2, call->number);
    for (struct model *after; (after = model_crashes_next(&it)) != NULL;) {
        recover(ctx, after);
    }
    model_use(m);
}

static void a_power_cut_at_any_step_loses_nothing_and_the_erasure_finishes(void **state)
{
    struct scene s;

    (void)state;
    set_up(&s);
    assert_int_equal(copies(&s), ERASED + 1);
    fx_open(&s.f);
    model_set_hook(s.f.m, cut_power, &s);
    assert_int_equal(journal_apply_erasures(s.f.j, &s.f.e), 0);
    model_set_hook(s.f.m, NULL, NULL);
    assert_true(s.states > 80);
    fx_crash(&s.f, &lose_all);
    assert_int_equal(copies(&s), 0);
    fx_open(&s.f);
    assert_int_equal(check_history(&s, s.f.j), ERASED);
    fx_verify(&s.f, false);
    fx_end(&s.f);
}

/* Returns false once the erasure makes fewer calls than fault->at. */
static bool run_with_fault(struct scene *s, const struct fault *fault)
{
    struct fx f = s->f;

    f.m = model_snapshot(s->f.m);
    model_use(f.m);
    fx_open(&f);
    model_fault_arm(f.m, fault);
    int r = journal_apply_erasures(f.j, &f.e);
    bool fired = model_fault_fired(f.m) > 0;
    model_fault_arm(f.m, NULL);
    assert_true(r == 0 || (fired && f.e.text[0] != '\0'));
    (void)check_history(s, f.j);
    r = r == 0 ? 0 : journal_apply_erasures(f.j, &f.e); /* the retry may refuse until a restart */
    if (r != 0) { /* what was not synced may also have reached the disk */
        recover(s, model_crash(f.m, &(struct model_choice){.how = MODEL_CUT_ALL}));
        model_use(f.m);
    }
    fx_crash(&f, &lose_all);
    assert_true(r != 0 || copies(s) == 0);
    if (r != 0) {
        recover(s, f.m);
    } else {
        fx_verify(&f, false);
        model_free(f.m);
    }
    return fired;
}

static void a_failed_call_is_never_reported_as_erased(void **state)
{
    static const struct fault faults[] = {
        {.kind = FAULT_ERROR, .error = EIO, .call = OS_CALL_fsync},
        {.kind = FAULT_ERROR, .error = EIO, .call = OS_CALL_unlink},
        {.kind = FAULT_ERROR, .error = EIO, .call = OS_CALL_list},
        {.kind = FAULT_ERROR, .error = EIO, .call = OS_CALL_pread},
        {.kind = FAULT_ERROR, .error = EMFILE, .call = OS_CALL_open},
        {.kind = FAULT_ERROR_AFTER, .error = EIO, .call = OS_CALL_rename},
        {.kind = FAULT_ERROR, .error = ENOSPC, .call = OS_CALL_pwrite, .sticky = true}};
    struct scene s;

    (void)state;
    set_up(&s);
    for (size_t i = 0; i < sizeof faults / sizeof *faults; i++) {
        struct fault fault = faults[i];
        for (fault.at = 1; run_with_fault(&s, &fault); fault.at++) {
        }
        assert_true(fault.at > 2);
    }
    model_use(s.f.m);
    fx_end(&s.f);
}

static void an_open_reader_returns_no_payload_after_its_erasure(void **state)
{
    struct scene s;
    struct journal_reader *reader;
    struct line l;

    (void)state;
    set_up(&s);
    fx_open(&s.f);
    assert_int_equal(journal_reader_open(s.f.j, NULL, NULL, NULL, NULL, &reader, &s.f.e), 0);
    assert_int_equal(journal_reader_next(reader, &l, 0, &s.f.e), 1);
    assert_int_equal(journal_apply_erasures(s.f.j, &s.f.e), 0);
    assert_int_equal(journal_reader_next(reader, &l, 0, &s.f.e), 1);
    assert_memory_equal(&l.id, &s.ids[0], sizeof l.id);
    assert_true(erasure_is_blank(l.payload));
    journal_reader_close(reader);
    fx_end(&s.f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_power_cut_at_any_step_loses_nothing_and_the_erasure_finishes),
        cmocka_unit_test(a_failed_call_is_never_reported_as_erased),
        cmocka_unit_test(an_open_reader_returns_no_payload_after_its_erasure),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
