/* Duplicates are counted as events, because finding them takes the server's receipts. */
#include "client/import/preview.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "base/timefmt.h"
#include "client/import/convert.h"
#include "events/ingest/identity.h"
#include "events/ingest/internal.h"
#include "term/output.h"
#include "json/tolerant.h"

static int count_event(struct import_preview *p, const struct queue_event *q, struct err *e)
{
    struct slice name = text_shorten(import_either(q->event, q->type), sizeof p->name[0].text);
    size_t i = 0;

    while (i < p->name_count && !slice_eq(slice_of(p->name[i].text, p->name[i].len), name)) {
        i++;
    }
    if (i == IMPORT_PREVIEW_NAMES) {
        p->other_events++;
    } else if (p->name[i].count++ == 0) {
        memcpy(p->name[i].text, name.ptr, name.len);
        p->name[p->name_count++].len = name.len;
    }
    bool first = p->events++ == 0;
    p->first_us = first || q->timestamp_us < p->first_us ? q->timestamp_us : p->first_us;
    p->last_us = first || q->timestamp_us > p->last_us ? q->timestamp_us : p->last_us;
    return first ? json_mend(q->text, &p->example, e) : 0;
}

/* The caller frees b->arena and b->event. */
static int parse(struct capture_batch *b, const struct project *project, struct slice line,
                 struct err *e)
{
    static struct capture limits = {.options = {.batch_events_max = 1}};

    *b = (struct capture_batch){
        .c = &limits, .project = project, .dialect = CAPTURE_NATIVE, .may_delete = true};
    arena_init(&b->arena, 4 * line.len + 65536);
    return import_parse(b, line, e);
}

bool import_preview_uuid(const char *project, const char *source, struct slice line,
                         struct uuid *out)
{
    struct project named = {0};
    struct capture_batch b;
    struct err e;

    (void)snprintf(named.name, sizeof named.name, "%s", project);
    int r = parse(&b, &named, line, &e);
    bool valid = r == 0 && b.count > 0 && b.event->outcome == CAPTURE_STORED;
    *out = valid ? b.event->ev.uuid : (struct uuid){0};
    if (valid && source != NULL && uuid_is_zero(out)) {
        identity_derive(slice_cstr(project), slice_cstr(source), b.event->ev.message_id, out);
    }
    arena_free(&b.arena);
    free(b.event);
    return r == 0;
}

int import_preview_add(struct import_preview *p, const char *format, struct slice line,
                       struct err *e)
{
    static const struct project project = {.name = "preview"};
    struct capture_batch b;
    size_t i = 0;

    while (i < p->format_count && strcmp(p->format[i], format) != 0) {
        i++;
    }
    if (i == p->format_count && i < IMPORT_COUNT(p->format)) {
        p->format[p->format_count++] = format;
    }
    int r = parse(&b, &project, line, e);
    if (r == 0 && b.count > 0) {
        r = b.event->outcome == CAPTURE_STORED
                ? count_event(p, &b.event->ev, e)
                : err_set(e, ERR_INVALID_EVENT, "%s", b.event->reason);
    }
    p->persons += b.persons.count;
    arena_free(&b.arena);
    free(b.event);
    return r;
}

static int most_frequent_first(const void *left, const void *right)
{
    const struct import_preview_name *a = left, *b = right;

    if (a->count != b->count) {
        return a->count > b->count ? -1 : 1;
    }
    return slice_cmp(slice_of(a->text, a->len), slice_of(b->text, b->len));
}

static void print_text(struct import_preview *p, const char *from, const char *to)
{
    for (size_t i = 0; i < p->format_count; i++) {
        output_printf("Format: %s\n", p->format[i]);
    }
    if (p->events == 0) {
        return;
    }
    output_printf("Period: %.19sZ to %.19sZ\nEvents, including duplicates:\n", from, to);
    for (struct import_preview_name *n = p->name; n < p->name + p->name_count; n++) {
        output_mask_controls(n->text, n->len);
        output_printf("%10" PRIu64 "  %.*s\n", n->count, (int)n->len, n->text);
    }
    if (p->other_events > 0) {
        output_printf("%10" PRIu64 "  (other names)\n", p->other_events);
    }
    output_mask_controls(p->example.ptr, p->example.len);
    output_put(SLICE("Example: "));
    output_put(buf_slice(&p->example));
    output_put(SLICE("\n"));
}

bool import_preview_print(struct import_preview *p, bool json, uint64_t invalid, bool complete,
                          const char *more)
{
    char from[TIMEFMT_US_LEN + 1], to[TIMEFMT_US_LEN + 1];
    struct buf b = {0};

    timefmt_us(from, p->first_us);
    timefmt_us(to, p->last_us);
    qsort(p->name, p->name_count, sizeof *p->name, most_frequent_first);
    if (!json) {
        print_text(p, from, to);
        output_printf("%" PRIu64 " events, %" PRIu64 " person rows, %" PRIu64
                      " invalid%s; nothing was stored\n",
                      p->events, p->persons, invalid, more);
        return true;
    }
    buf_put_cstr(&b, "{\"formats\":[");
    for (size_t i = 0; i < p->format_count; i++) {
        jw_cstr(&b, NULL, p->format[i]);
    }
    buf_put_cstr(&b, "],\"counts\":{");
    for (size_t i = 0; i < p->name_count; i++) {
        import_put_comma(&b);
        json_put_string(&b, slice_of(p->name[i].text, p->name[i].len));
        buf_printf(&b, ":%" PRIu64, p->name[i].count);
    }
    jw_end_object(&b);
    jw_cstr(&b, "from", p->events > 0 ? from : NULL);
    jw_cstr(&b, "to", p->events > 0 ? to : NULL);
    jw_raw(&b, "example", import_either(buf_slice(&p->example), SLICE("null")));
    jw_uint(&b, "events", p->events);
    jw_uint(&b, "person_rows", p->persons);
    jw_uint(&b, "invalid", invalid);
    jw_bool(&b, "complete", complete);
    buf_printf(&b, "%s}\n", more);
    bool whole = !b.failed;
    output_put(whole ? buf_slice(&b) : SLICE(""));
    buf_free(&b);
    return whole;
}
