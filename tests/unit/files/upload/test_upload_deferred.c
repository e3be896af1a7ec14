/* Uploads with a deferred size, on the model disk: a power cut or an I/O error at every call. */
#include "tests/lib/modeldisk.h"
#include "tests/unit/files/upload/upload_kit.h"

#define SIZE 900

/* What the client sends, and what it has been told. */
struct client {
    unsigned char bytes[SIZE];
    char digest[BLAKE3_HEX_LEN + 1];
    struct upload_info info;
    uint64_t acknowledged;
    bool size_set, accepted;
};

static const struct uploads_options options = {.data = "/m", .issuer = KIT_ISSUER};

/* Odd variants declare no checksum. Variants 2 and 3 send every byte before the size. */
static struct model *begin(struct client *c, unsigned variant)
{
    struct model *m = model_new(NULL);
    model_use(m);
    *c = (struct client){.acknowledged = variant < 2 ? SIZE / 2 : SIZE};
    kit_fill(c->bytes, SIZE, variant);
    kit_declare(&c->info, c->bytes, SIZE);
    memcpy(c->digest, c->info.checksum, sizeof c->digest);
    if (variant % 2 == 1) {
        c->info.checksum[0] = '\0';
    }
    c->info.size = UPLOAD_SIZE_DEFERRED;
    assert_int_equal(uploads_open(&options, &kit_us, &kit_err), 0);
    assert_int_equal(upload_create(kit_us, &c->info, true, &kit_err), 0);
    kit_send(c->info.id, c->bytes, 100);
    kit_send(c->info.id, c->bytes, c->acknowledged);
    return m;
}

static int last_request(struct uploads *us, struct client *c)
{
    struct upload *u;
    struct receipt receipt;
    int r = upload_open(us, slice_cstr(c->info.id), &u, &kit_err);
    if (r != 0) {
        return r;
    }
    uint64_t offset = atomic_load(&u->synced);
    assert_in_range(offset, c->acknowledged, SIZE);
    if (u->info.size == UPLOAD_SIZE_DEFERRED) {
        assert_false(c->size_set);
        r = upload_set_size(u, SIZE, &kit_err);
        c->size_set = r == 0;
    }
    r = r != 0 ? r : upload_write(u, c->bytes + offset, SIZE - offset, NULL, &kit_err);
    r = r != 0 ? r : upload_accept(u, &receipt, NULL, &kit_err);
    assert_true(upload_promised(u) < SIZE);
    if (r == 0) {
        c->accepted = true;
        assert_int_equal(receipt.size_bytes, SIZE);
        assert_string_equal(receipt.checksum, c->digest);
    }
    upload_close(u);
    return r;
}

static void cut_power(void *ctx, struct model *m, const struct model_call *call)
{
    struct model_crashes crashes;
    char temp[80];
    (void)call;
    model_crashes_begin(&crashes, m, 3, 6, model_calls(m));
    for (struct model *after; (after = model_crashes_next(&crashes)) != NULL; model_free(after)) {
        struct client c = *(struct client *)ctx;
        struct uploads *us;
        struct receipt receipt;
        unsigned removed;
        model_use(after);
        assert_int_equal(uploads_open(&options, &us, &kit_err), 0);
        assert_int_equal(uploads_clean(us, &removed, &kit_err), 0);
        (void)snprintf(temp, sizeof temp, "/m/uploads/.info-%s", c.info.id);
        assert_true(model_get(after, temp, NULL, 0) < 0);
        if (receipt_load(us, slice_cstr(c.info.id), &receipt, &kit_err) == 0) {
            c.size_set = true;
        } else {
            assert_false(c.accepted);
        }
        assert_int_equal(last_request(us, &c), 0);
        uploads_close(us);
    }
    model_use(m);
}

static void test_a_power_cut_loses_neither_bytes_nor_the_size(void **state)
{
    (void)state;
    for (unsigned variant = 0; variant < 4; variant++) {
        struct client c;
        struct model *m = begin(&c, variant);
        model_set_hook(m, cut_power, &c);
        assert_int_equal(last_request(kit_us, &c), 0);
        cut_power(&c, m, NULL);
        uploads_close(kit_us);
        model_free(m);
    }
}

static void test_a_retry_succeeds_after_any_failed_call(void **state)
{
    (void)state;
    for (unsigned variant = 0; variant < 4; variant++) {
        for (uint64_t at = 1, fired = 1; fired > 0; at++) {
            struct client c;
            struct model *m = begin(&c, variant);
            model_fault_arm(m, &(struct fault){.error = at % 2 ? EIO : ENOSPC, .at = at});
            int r = last_request(kit_us, &c);
            fired = model_fault_fired(m);
            assert_true(fired > 0 || (r == 0 && at > 10));
            model_fault_arm(m, NULL);
            cut_power(&c, m, NULL);
            assert_int_equal(last_request(kit_us, &c), 0);
            cut_power(&c, m, NULL);
            uploads_close(kit_us);
            model_free(m);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_power_cut_loses_neither_bytes_nor_the_size),
        cmocka_unit_test(test_a_retry_succeeds_after_any_failed_call)};
    log_set_level(LOG_ERROR + 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
