/* Release and archival on the model disk, with a power cut or a failure at each system call. */
/* test-marks: integration essential no-tsan */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/log.h"
#include "files/ledger/archival.h"
#include "os/os.h"
#include "store/schema.h"
#include "tests/lib/modeldisk.h"
#include "tests/lib/os_vfs.h"

#define DATA      "/m"
#define CHAIN     "demo"
#define HEX32     "0123456789abcdef0123456789abcdef"
#define NOW       1795996800
#define FILES     3
#define WITHDRAWN 2 /* while its part is being sent */
#define OK(call)  assert_int_equal(call, 0)

static struct proof proofs[FILES];
static char receipts[FILES][300], receipt_paths[FILES][100];
static struct model *initial;
static struct err e;
static unsigned long crash_states;

/* What the client and the destination know, which no power cut changes. */
static struct outside {
    bool released, withdrawing, withdrawn;
    char delivered[LEDGER_CHECKSUM_SIZE];
} outside;

static void add_purged_file(struct delivery_index *index, unsigned n)
{
    static const struct artifact_sink to = {
        .sink = "directory", .directory = "/mnt/a", .retention_ms = 1000};
    struct proof *p = &proofs[n];

    p->sent_at = p->verified_at = NOW;
    OK(delivery_plan_begin(&p->plan, &p->artifact, &to, &e));
    for (unsigned i = 0; i < DELIVERY_FILES_MAX; i++) {
        p->plan.file[i].size = 5;
        p->plan.file[i].digests = (struct delivery_digests){HEX32 HEX32, HEX32, HEX32 "01234567"};
    }
    OK(proof_write(DATA, p, &e));
    OK(delivery_index_begin(index, &e));
    OK(delivery_index_prove(index, p, NOW, &e));
    OK(delivery_index_commit(index, &e));
    OK(delivery_index_purged(index, p->plan.package_id, NOW, &e));
}

static int setup(void **state)
{
    struct model *m = model_new(&(struct model_options){.sector_size = 4096});
    struct delivery_index *index;
    struct sqlite3 *store;
    int64_t version;
    bool rebuilt;

    (void)state;
    log_set_level(LOG_ERROR + 1);
    model_use(m);
    os_vfs_register();
    for (unsigned n = 0; n < FILES; n++) {
        char *id = proofs[n].artifact.object_id;

        proofs[n].artifact =
            (struct delivery_artifact){HEX32, CHAIN, "a\n\"b\"", HEX32 HEX32, 5, NOW};
        id[0] = (char)('0' + n);
        snprintf(receipt_paths[n], sizeof receipt_paths[n], DATA "/receipts/%.32s.json", id);
        snprintf(receipts[n], sizeof receipts[n],
                 "{\"id\":\"receipt:%.32s\",\"issuer\":\"http://a\",\"object_id\":\"%.32s\","
                 "\"checksum\":\"blake3:" HEX32 HEX32 "\",\"size_bytes\":5,\"accepted_at\":%d}",
                 id, id, NOW);
        model_put(m, receipt_paths[n], receipts[n], strlen(receipts[n]));
    }
    OK(db_open(DATA "/" STORE_FILE, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, 256, &store, &e));
    OK(schema_open(store, &version, &e));
    sqlite3_close(store);
    OK(proof_folder(DATA, &e));
    OK(delivery_index_open(DATA, &index, &rebuilt, &e));
    for (unsigned n = 0; n < FILES; n++) {
        add_purged_file(index, n);
    }
    delivery_index_close(index);
    initial = model_crash(m, &(struct model_choice){.how = MODEL_CUT_ALL});
    model_free(m);
    return 0;
}

static int release_all(struct ledger *l)
{
    int r = ledger_begin(l, &e);

    for (unsigned n = 0; r == 0 && n < FILES; n++) {
        struct delivery_view view = {.project = CHAIN};
        struct ledger_entry entry;

        strcpy(view.object_id, proofs[n].artifact.object_id);
        strcpy(view.package_id, proofs[n].plan.package_id);
        r = ledger_find(l, view.object_id, &entry, &e);
        r = r != 0 || entry.state != LEDGER_ABSENT ? r : ledger_release(l, &view, &e);
    }
    r = ledger_end(l, r, &e);
    outside.released = r == 0;
    return r;
}

static int deliver(struct ledger *l, const struct ledger_part *part)
{
    if (outside.delivered[0] != '\0') {
        assert_string_equal(outside.delivered, part->checksum);
    }
    strcpy(outside.delivered, part->checksum);
    outside.withdrawing = true;
    int r = ledger_begin(l, &e);
    r = ledger_end(l, r != 0 ? r : ledger_withdraw(l, proofs[WITHDRAWN].artifact.object_id, &e),
                   &e);
    outside.withdrawn = outside.withdrawn || r == 0;
    return r != 0 ? r : ledger_proof_write(DATA, CHAIN, part, &proofs[0].plan, &e);
}

/* Continues from any state, and stops at the first failure. */
static int run(void)
{
    struct archival_request request = {NULL, CHAIN, CHAIN, INT64_MAX, INT64_MAX, 0};
    struct delivery_index *index = NULL;
    struct ledger l = {.data = DATA};
    struct ledger_part part = {0};
    bool rebuilt;
    int r =
        uploads_open(&(struct uploads_options){.data = DATA, .issuer = ""}, &request.uploads, &e);

    r = r < 0 ? r : ledger_create(&l, &e);
    r = r < 0 || outside.released ? r : release_all(&l);
    model_clock_advance(model_in_use(), 1000000000);
    r = r < 0 ? r : archival_commit(&l, CHAIN, &e);
    r = r < 0 ? r : archival_prepare(&l, &request, &part, &e);
    r = r == ERR_NOT_FOUND ? 0 : r < 0 ? r : deliver(&l, &part);
    r = r < 0 ? r : archival_commit(&l, CHAIN, &e);
    r = r < 0 ? r : delivery_index_open(DATA, &index, &rebuilt, &e);
    r = r < 0 ? r : archival_remove(&l, index, &e);
    delivery_index_close(index);
    uploads_close(request.uploads);
    ledger_close(&l);
    buf_free(&part.bytes);
    return r < 0 ? r : 0;
}

/* Each record is in its receipt file or in the delivered part, and no response is taken back. */
static void check(bool finished)
{
    struct delivery_look *rows = NULL;
    struct ledger l = {.data = DATA};

    OK(ledger_open(&l, &e));
    OK(finished ? delivery_look_open(DATA, &rows, &e) : 0);
    for (unsigned n = 0; n < FILES; n++) {
        const char *id = proofs[n].artifact.object_id;
        struct delivery_view view;
        struct ledger_entry entry;
        struct buf gone = {0};
        struct proof proof;
        struct os_stat st;
        bool has_receipt = os_stat(receipt_paths[n], &st) == 0;
        bool has_proof = proof_read(DATA, proofs[n].plan.package_id, &proof, &e) == 0;

        OK(ledger_find(&l, id, &entry, &e));
        assert_true(has_proof ? has_receipt : entry.state == LEDGER_ARCHIVED);
        if (entry.state == LEDGER_ARCHIVED) {
            OK(ledger_put_archived(&l, id, &entry, false, &gone, &e));
            buf_put_char(&gone, '\0');
            assert_non_null(strstr(gone.ptr, receipts[n]));
            assert_true(outside.delivered[0] != '\0' &&
                        strstr(gone.ptr, outside.delivered) != NULL);
            buf_free(&gone);
        }
        if (n == WITHDRAWN && outside.withdrawing) {
            assert_true(!outside.withdrawn || entry.state == LEDGER_ABSENT);
        } else {
            assert_true(!outside.released || entry.state != LEDGER_ABSENT);
        }
        if (finished) {
            OK(delivery_look_at(rows, slice_cstr(id), &view, &e));
            /* A read error can get the index replaced, and only the deliverer refills it. */
            bool replaced = os_stat(DATA "/" DELIVERY_FILE ".damaged", &st) == 0;
            assert_int_equal(view.known, n == WITHDRAWN && !replaced);
            assert_int_equal(has_receipt, n == WITHDRAWN);
        }
    }
    delivery_look_close(rows);
    ledger_close(&l);
}

static void crash_and_recover(struct model *m, unsigned samples)
{
    struct outside before = outside;
    struct model_crashes crashes;

    model_crashes_begin(&crashes, m, samples / 2, samples, model_calls(m));
    for (struct model *after; (after = model_crashes_next(&crashes)) != NULL; crash_states++) {
        model_use(after);
        unsigned process = os_vfs_process_new();
        check(false);
        if (run() != 0) {
            fail_msg("call %lu, %s: %s", (unsigned long)model_calls(m), crashes.text, e.text);
        }
        check(true);
        model_free(after);
        os_vfs_process_set(process);
        outside = before;
    }
    model_use(m);
}

static struct model *fresh_disk(void)
{
    struct model *m = model_snapshot(initial);

    model_use(m);
    (void)os_vfs_process_new();
    outside = (struct outside){0};
    return m;
}

/* A cut just before a sync can leave any subset of the changes that are not synced yet. */
static void cut(void *ctx, struct model *m, const struct model_call *call)
{
    (void)ctx;
    if (call->call == OS_CALL_fsync || call->call == OS_CALL_fdatasync) {
        crash_and_recover(m, getenv("QUICK") != NULL ? 1 : 12);
    }
}

static void test_a_power_cut_at_any_step_loses_no_record(void **state)
{
    struct model *m = fresh_disk();

    (void)state;
    model_set_hook(m, cut, NULL);
    OK(run());
    model_set_hook(m, NULL, NULL);
    crash_and_recover(m, 2);
    model_free(m);
    print_message("%lu crash states\n", crash_states);
}

static void test_a_kill_or_failure_at_any_call_loses_no_record(void **state)
{
    const char *step = getenv("STEP");
    bool fired = true;

    (void)state;
    for (uint64_t at = 1; fired; at += step != NULL ? strtoull(step, NULL, 10) : 1) {
        for (int killed = 0; killed < 2; killed++) {
            struct model *m = fresh_disk();

            faults_install(NULL);
            faults_arm(at, EIO, killed, FAULT_ERROR);
            (void)run();
            fired = faults_fired() > 0;
            faults_uninstall();
            (void)os_vfs_process_new();
            check(false);
            OK(run());
            check(true);
            model_free(m);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_power_cut_at_any_step_loses_no_record),
        cmocka_unit_test(test_a_kill_or_failure_at_any_call_loses_no_record),
    };
    int failed = cmocka_run_group_tests(tests, setup, NULL);

    model_free(initial);
    return failed;
}
