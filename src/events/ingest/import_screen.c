/* Decides inside an import's job which of its lines are not stored: those of erased users, and in a
 * dry run all of them.
 *
 * An export has no event IDs of this server, so an event's own time says whether it came before an
 * erasure. Its UUID plays no part, and new IDs therefore bring nothing back.
 *
 * An export may put further IDs in an erased ID's person. That ID may be a shared device, so their
 * events are kept, but without the profile that they state. */
#include "events/ingest/internal.h"
#include "events/persons/person_rules.h"
#include "store/mutations/suppression.h"
#include "store/queue/receipts.h"
#include "json/read.h"

struct import_screen {
    struct capture_batch *batch;
    struct store *store;
    struct erased_ids erased;
    struct capture_event *event;   /* the current one */
    struct exported_person stated; /* by that event, or zeroed */
    struct buf memory;
};

static struct uuid hash_of(const struct import_screen *screen, struct slice id)
{
    return person_id_hash(slice_cstr(screen->batch->project->name), id);
}

int import_screen_person(struct import_screen *screen, struct slice person, int64_t time_us,
                         bool *erased, struct err *e)
{
    const struct uuid origin = hash_of(screen, person);
    int64_t erased_ms = 0;
    int r = erased_ids_find_origin(&screen->erased, &origin, time_us, &erased_ms, e);

    *erased |= erased_ms != 0;
    return r;
}

/* Records the erasure where the rules for persons look, so that it also holds in a rebuild. */
int import_screen_id(struct import_screen *screen, struct slice id, struct slice person,
                     int64_t time_us, bool *erased, struct err *e)
{
    const struct capture_batch *b = screen->batch;
    struct person_id found = {.hash = hash_of(screen, id)};
    int64_t erased_ms = 0;
    bool is_known = false;
    int r = erased_ids_find(&screen->erased, &found.hash, time_us, &erased_ms, e);

    *erased |= erased_ms != 0;
    if (r != 0 || erased_ms == 0 || b->dry_run) {
        return r;
    }
    r = person_find_id(screen->store, b->project->id, &found, e);
    if (r == 0 && found.deleted_us < erased_ms * 1000) {
        r = person_note_erasure(screen->store, b->project->id, &found, erased_ms, e);
        found.version = 0; /* it is no person's former device */
    }
    r = r != 0 || person.len == 0 ? r : import_screen_person(screen, person, time_us, &is_known, e);
    if (r != 0 || person.len == 0 || is_known) {
        return r;
    }
    const struct uuid origin = hash_of(screen, person);
    found.text = id;
    return person_rules_disown(screen->store, b->project->id, b->project->name, &origin, &found, e);
}

/* ---- events ---- */

static int start_event(struct import_screen *screen, struct capture_event *ev, struct err *e)
{
    screen->event = ev;
    buf_clear(&screen->memory);
    if (!exported_person_may_be_in(ev->ev.text) ||
        !exported_person_read(ev->ev.text, &screen->stated, &screen->memory)) {
        screen->stated = (struct exported_person){0};
    }
    return screen->memory.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for a person") : 0;
}

static int screen_event_id(void *ctx, struct slice id, enum person_id_role role, struct err *e)
{
    struct import_screen *screen = ctx;
    struct capture_event *ev = screen->event;
    bool is_stated = role == PERSON_ID_OWN || role == PERSON_ID_LISTED, erased = false;
    int r = id.len == 0 ? 0
                        : import_screen_id(screen, id, is_stated ? screen->stated.id : SLICE(""),
                                           ev->ev.timestamp_us, &erased, e);

    if (erased && (role == PERSON_ID_OWN || role == PERSON_ID_ALIAS)) {
        ev->outcome = CAPTURE_ERASED;
    }
    return r;
}

static int screen_event_ids(struct import_screen *screen, struct capture_event *ev, struct err *e)
{
    const struct person_event event = {.ev = &ev->ev, .properties = ev->for_person};
    int r = start_event(screen, ev, e);

    return r != 0 ? r : person_rules_each_id(&event, &screen->stated, screen_event_id, screen, e);
}

static bool holds_profile(struct slice name, bool is_property)
{
    return json_string_is(name, SLICE("$set")) || json_string_is(name, SLICE("$set_once")) ||
           (!is_property &&
            (json_string_is(name, SLICE("set")) || json_string_is(name, SLICE("set_once")) ||
             json_string_is(name, SLICE("person")) ||
             json_string_is(name, SLICE("person_properties"))));
}

static void put_without_profile(struct buf *out, struct slice object, bool is_properties)
{
    struct json_iter it = json_iter_object(object);
    const char *comma = "";

    buf_put_char(out, '{');
    for (struct slice name, value; json_next_member(&it, &name, &value);) {
        if (holds_profile(name, is_properties)) {
            continue;
        }
        buf_printf(out, "%s\"", comma);
        buf_put_slice(out, name);
        buf_put_cstr(out, "\":");
        if (!is_properties && json_string_is(name, SLICE("properties")) &&
            json_type_of(value) == JSON_OBJECT) {
            put_without_profile(out, value, true);
        } else {
            buf_put_slice(out, value);
        }
        comma = ",";
    }
    buf_put_char(out, '}');
}

static int remove_erased_profile(struct import_screen *screen, struct capture_event *ev,
                                 struct err *e)
{
    struct buf *text = &screen->memory;
    bool erased = false;
    int r = start_event(screen, ev, e);

    if (r == 0 && screen->stated.id.len != 0) {
        r = import_screen_person(screen, screen->stated.id, ev->ev.timestamp_us, &erased, e);
    }
    if (r != 0 || !erased) {
        return r;
    }
    buf_clear(text);
    put_without_profile(text, ev->ev.text, false);
    const char *copy = text->failed ? NULL : arena_copy(&screen->batch->arena, buf_slice(text));
    if (copy == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for an event");
    }
    ev->ev.text = slice_of(copy, text->len);
    return capture_prepare_event(screen->batch, ev, e);
}

/* All IDs come first, because any line may show whose person an earlier one states. */
static int screen_lines(struct import_screen *screen, struct err *e)
{
    struct capture_batch *b = screen->batch;
    int r = import_screen_person_ids(b, screen, e);

    for (size_t i = 0; r == 0 && i < b->count; i++) {
        struct capture_event *ev = &b->event[i];

        r = ev->outcome == CAPTURE_STORED ? screen_event_ids(screen, ev, e) : 0;
    }
    for (size_t i = 0; r == 0 && i < b->count; i++) {
        struct capture_event *ev = &b->event[i];

        r = ev->outcome == CAPTURE_STORED ? remove_erased_profile(screen, ev, e) : 0;
    }
    return r != 0 ? r : import_mark_erased_persons(b, screen, e);
}

int import_mark_erased(struct capture_batch *b, struct store *s, struct err *e)
{
    struct import_screen screen = {.batch = b, .store = s};
    int r = erased_ids_open(&screen.erased, store_db(s), b->project->id, b->project->name, e);

    r = r != 0 || screen.erased.find == NULL ? r : screen_lines(&screen, e);
    erased_ids_close(&screen.erased);
    buf_free(&screen.memory);
    return r;
}

int import_find_duplicates(struct capture_batch *b, struct store *s, struct err *e)
{
    for (size_t i = 0; i < b->count; i++) {
        struct capture_event *ev = &b->event[i];

        if (ev->outcome != CAPTURE_STORED || ev->receipt.repeat || ev->lost_id != 0) {
            continue;
        }
        int r = receipts_find(s, b->project->id, &ev->ev.uuid, &ev->receipt.event_id, e);
        if (r < 0) {
            return r;
        }
        ev->receipt.repeat = r > 0;
    }
    return 0;
}
