/* Entries are numbered within their project, so the oldest is found without counting. */
#include "store/persons/person_refusals.h"

#include "base/text.h"
#include "store/internal.h"

#define X(symbol, code, message) [REFUSAL_##symbol] = {code, message},
static const struct {
    const char *code, *message;
} reasons[] = {PERSON_REFUSALS(X)};
#undef X

/* Cuts between UTF-8 characters. */
static struct slice shortened(struct slice id)
{
    return text_shorten(id, PERSON_ID_BYTES_MAX);
}

int person_refusals_add(struct store *s, const struct person_event *event,
                        enum person_refusal reason, const struct person_id *id,
                        const struct person_id *other_id, bool refresh, struct err *e)
{
    const struct queue_event *ev = event->ev;
    int r = sql_each_prepared(
        s->st[ST_PERSON_REFUSAL_ADD],
        SQL_ARGS(SQL_INT(ev->project), SQL_INT(ev->received_ms), SQL_INT(event->event_id),
                 SQL_UUID(&ev->uuid), SQL_TEXT(slice_cstr(reasons[reason].code)),
                 SQL_UUID(&id->hash), SQL_UUID(&other_id->hash), SQL_TEXT(shortened(id->text)),
                 SQL_TEXT(shortened(other_id->text)), SQL_INT(refresh)),
        NULL, NULL, e);

    if (r != 0 || sqlite3_changes(s->db) == 0) {
        return r;
    }
    return sql_each_prepared(s->st[ST_PERSON_REFUSAL_TRIM],
                             SQL_ARGS(SQL_INT(ev->project), SQL_INT(PERSON_REFUSALS_MAX)), NULL,
                             NULL, e);
}

int person_refusals_forget(struct store *s, const struct uuid *hash, struct err *e)
{
    return sql_each_prepared(s->st[ST_PERSON_REFUSAL_FORGET], SQL_ARGS(SQL_UUID(hash)), NULL, NULL,
                             e);
}

const char *person_refusal_message(struct slice code)
{
    for (size_t i = REFUSAL_NONE + 1; i < sizeof reasons / sizeof *reasons; i++) {
        if (slice_eq(code, slice_cstr(reasons[i].code))) {
            return reasons[i].message;
        }
    }
    return "";
}
