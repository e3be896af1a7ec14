/* Copying a journal by its lines, with power cuts, damaged input and a full disk. */
#include "history/journal/replica.h"
#include "tests/unit/history/journal/journal_fixture.h"

static struct fx f;
static struct kit_ledger ledger;
static struct buf lines;
static struct journal_span whole;

static int collect(void *ctx, const struct journal_span *span, struct err *e)
{
    (void)ctx;
    (void)e;
    buf_put_slice(&lines, span->lines);
    whole = (struct journal_span){buf_slice(&lines), span->end};
    return 0;
}

/* Four groups in one file. A copy with smaller files has to split the last one. */
static int make_original(void **state)
{
    (void)state;
    fx_start(&f, false);
    f.options.generation_bytes *= 2;
    fx_open(&f);
    for (uint32_t n = 0; n < 12; n++) {
        fx_stage(&f, n, 1, n < 9 ? 10 : 24000);
        if (n % 3 == 2) {
            fx_commit(&f);
        }
    }
    assert_int_equal(journal_export(f.j, 2000, collect, NULL, &f.e), 0);
    ledger = f.ledger;
    fx_end(&f);
    return 0;
}

static int import_rest(void)
{
    struct journal_span rest = whole;
    struct journal_position from = journal_position(f.j);
    assert_true(journal_span_continues(&rest, &from));
    return journal_import(f.j, rest.lines, &f.e);
}

static void an_import_resumes_after_a_power_cut_at_any_call(void **state)
{
    (void)state;
    bool interrupted = true;
    for (uint64_t round = 0; interrupted; round++) {
        fx_start(&f, false);
        fx_open(&f);
        model_die_at(f.m, model_calls(f.m) + 1 + (round < 40 ? round / 4 : round - 30));
        interrupted = import_rest() != 0;
        fx_crash(&f, &(struct model_choice){.how = MODEL_CUT_RANDOM, .seed = round});
        fx_open(&f);
        assert_int_equal(import_rest(), 0);
        f.ledger = ledger;
        fx_put(&f, 100, 1, 10);
        fx_check_opened(&f);
        fx_close(&f);
        fx_verify(&f, false);
        fx_end(&f);
    }
}

static void a_changed_byte_is_never_imported(void **state)
{
    (void)state;
    uint64_t chance = 1;
    for (int round = 0; round < 200; round++) {
        size_t at = round == 0 ? 0 : kit_chance(&chance) % 3000;
        char original = lines.ptr[at];
        struct journal_span span = whole;
        lines.ptr[at] = (char)(round % 4 == 0 ? 0 : original ^ 1);
        fx_start(&f, false);
        fx_open(&f);
        struct journal_position from = journal_position(f.j);
        if (journal_span_continues(&span, &from)) {
            assert_int_equal(journal_import(f.j, span.lines, &f.e), ERR_WRITER_POISONED);
            assert_true(fx_status(&f).bytes <= at);
        }
        lines.ptr[at] = original;
        fx_end(&f);
    }
}

static void another_history_is_not_continued(void **state)
{
    (void)state;
    fx_start(&f, false);
    fx_open(&f);
    for (uint32_t n = 0; n <= whole.end.events; n++) {
        struct journal_span span = whole;
        fx_put(&f, 50 + n, 1, 10);
        struct journal_position from = journal_position(f.j);
        assert_false(journal_span_continues(&span, &from));
    }
    fx_end(&f);
}

static void a_full_disk_cannot_undo_a_frozen_group(void **state)
{
    (void)state;
    struct journal_span group;
    fx_start(&f, false);
    fx_open(&f);
    fx_stage(&f, 0, 2, 10);
    assert_true(journal_freeze(f.j, &group));
    assert_int_equal(group.end.events, 2);
    model_fault_arm(
        f.m,
        &(struct fault){.call = OS_CALL_pwrite, .at = 1, .kind = FAULT_ERROR, .error = ENOSPC});
    assert_int_equal(journal_commit(f.j, &f.e), ERR_WRITER_POISONED);
    assert_false(journal_freeze(f.j, &group));
    fx_end(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_import_resumes_after_a_power_cut_at_any_call),
        cmocka_unit_test(a_changed_byte_is_never_imported),
        cmocka_unit_test(another_history_is_not_continued),
        cmocka_unit_test(a_full_disk_cannot_undo_a_frozen_group),
    };
    int failed = cmocka_run_group_tests(tests, make_original, NULL);
    buf_free(&lines);
    return failed;
}
