/* Damage to a table that is only a copy is a violation too, with another remedy. */
#include "cli/verify_engine.h"

#include "term/output.h"
#include "json/write.h"

int verify_engine(struct engine_report *report, const char *data, bool live, struct err *e)
{
    struct part_inventory *v = &report->inventory;
    int r = inventory_load(v, data, e);

    r = r < 0 ? r : inventory_check_all(v, !live, NULL, e);
    if (v->losses.len == 0) {
        delivered_read_loss(data, report->missing);
    }
    return r;
}

void verify_engine_put_json(struct buf *b, const struct engine_report *report)
{
    const struct part_inventory *v = &report->inventory;
    char text[LOSS_TEXT_BYTES];

    buf_printf(b, ",\"engine\":{\"ok\":%s,\"parts\":%zu,\"violations\":[",
               v->losses.len == 0 && report->missing[0] == '\0' ? "true" : "false",
               parts_count(&v->parts));
    FOR_EACH_PART (loss, &v->losses) {
        loss_describe(loss, text);
        buf_put_cstr(b, loss == parts_begin(&v->losses) ? "" : ",");
        json_put_string(b, slice_cstr(text));
    }
    if (report->missing[0] != '\0') {
        json_put_string(b, slice_cstr(report->missing));
    }
    buf_put_cstr(b, "]}");
}

void verify_engine_print(const struct engine_report *report)
{
    const struct part_inventory *v = &report->inventory;
    char text[LOSS_TEXT_BYTES];
    size_t lost = inventory_count_losses(v, ENGINE_EVENTS);

    if (v->parts.len != 0) {
        output_printf("engine: %zu parts\n", parts_count(&v->parts));
    }
    FOR_EACH_PART (loss, &v->losses) {
        loss_describe(loss, text);
        output_printf("violation: engine: %s\n", text);
    }
    if (report->missing[0] != '\0') {
        output_printf("violation: engine: %s\n" MISSING_REMEDY "\n", report->missing);
    }
    if (lost != 0) {
        output_printf(LOSS_REMEDY "\n");
    }
    if (parts_count(&v->losses) > lost) {
        output_printf(
            "The server fills the session table and the person tables again once it finds "
            "the damage. `tallyman engine check` makes it look now.\n");
    }
}
