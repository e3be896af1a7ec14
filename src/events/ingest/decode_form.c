/* decode_form: form bodies (spec/capture.md A2 steps 2 and 3, cases C04, C05, C53).
 *
 * data=<percent-encoded base64 or JSON>, beside it _, ip, ver, compression. Whether a body is a
 * form is told by its content: Rudder's node library declares JSON as a form, beacons declare forms
 * as text (spec/client-wire.md 1.9). JSON that holds "&ip=" is no form: JSON begins with a bracket.
 *
 * Of a repeated field the first counts. A broken percent escape stays as it is, as browsers decode
 * it; whether the text then means anything is for the JSON reader to say. Answers: ERR_NO_MEMORY.
 * */
#include "base/text.h"
#include "events/ingest/decode_internal.h"

#define SNIFF_BYTES 128

static const char *const form_names[] = {"data=", "_=", "ip=", "compression="};

static bool field_begins(struct slice in)
{
    for (size_t i = 0; i < sizeof form_names / sizeof *form_names; i++) {
        if (slice_starts(in, slice_cstr(form_names[i]))) {
            return true;
        }
    }
    return false;
}

bool decode_looks_form(struct slice in, bool declared)
{
    size_t end = declared || in.len < SNIFF_BYTES ? in.len : SNIFF_BYTES;
    if (field_begins(in)) {
        return true;
    }
    for (size_t i = 0; i < end; i++) {
        const char *next = memchr(in.ptr + i, '&', end - i);
        if (next == NULL) {
            return false;
        }
        i = (size_t)(next - in.ptr);
        if (field_begins(slice_from(in, i + 1))) {
            return true;
        }
    }
    return false;
}

void decode_form_fields(struct slice in, struct decode_form *out)
{
    struct slice name, value;
    *out = (struct decode_form){0};
    while (text_take_pair(&in, &name, &value)) {
        if (value.ptr == NULL) {
            continue;
        }
        if (!out->has_data && slice_eq(name, SLICE("data"))) {
            out->has_data = true;
            out->data = value;
        } else if (!out->has_compression && slice_eq(name, SLICE("compression"))) {
            out->has_compression = true;
            out->compression = value;
        }
    }
}

int decode_percent(struct slice in, struct buf *out, struct err *e)
{
    size_t len = 0;
    if (!buf_reserve(out, in.len)) {
        return err_set(e, ERR_NO_MEMORY, "form: out of memory for the body");
    }
    if (in.len != 0) {
        (void)text_percent_decode(in, out->ptr + out->len, &len);
    }
    out->len += len;
    return 0;
}
