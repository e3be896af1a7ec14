/* A scan accepts a blank anywhere, because a node that rebuilds its journal meets a blank before
 * its erasure event. Verification requires that event, so no payload can be blanked unnoticed. */
#include <stdio.h>

#include "history/journal/erasure.h"
#include "history/journal/verify/verify_internal.h"

static struct erasure_ids blanks_of(const struct verify *v)
{
    return (struct erasure_ids){(void *)v->blanks.ptr, v->blanks_named.len};
}

int verify_note_blank(struct verify *v, const struct line *l)
{
    struct uuid ids[ERASURE_IDS_MAX];
    struct erasure_ids named = {ids, 0};

    if (erasure_is_blank(l->payload)) {
        buf_put(&v->blanks, &l->id, sizeof l->id);
        buf_put_char(&v->blanks_named, 0);
        return v->blanks.failed || v->blanks_named.failed ? ERR_NO_MEMORY : 0;
    }
    if (!erasure_is_request(l) || !erasure_read_request(l, &named)) {
        return 0;
    }
    struct erasure_ids blanks = blanks_of(v);
    for (size_t i = 0; i < named.count; i++) {
        size_t at = erasure_find(&blanks, &ids[i]);
        if (at < blanks.count && uuid_cmp(&blanks.ids[at], &ids[i]) == 0) {
            v->blanks_named.ptr[at] = 1;
        }
    }
    return 0;
}

void verify_check_blanks(struct verify *v)
{
    struct erasure_ids blanks = blanks_of(v);
    char id[UUID_TEXT_LEN];
    char text[128];

    for (size_t i = 0; i < blanks.count && v->report->ok; i++) {
        if (v->blanks_named.ptr[i] == 0) {
            uuid_text(id, &blanks.ids[i]);
            (void)snprintf(text, sizeof text,
                           "the payload of event %.36s is blank, but no erasure names it", id);
            verify_fail(v, VERIFY_CONTENT, layout_relative(&v->layout, v->layout.journal), false, 0,
                        text);
        }
    }
}
