/* What webhooks add to the pipeline operations: settings, secrets, replays and dead letters. */
#include "api/operations/pipelines.h"

#include "base/base64.h"
#include "base/text.h"
#include "http/head.h"
#include "os/os.h"
#include "pipeline/webhook.h"

#define ROTATION_OVERLAP_MS (INT64_C(24) * 3600000)
#define HEADERS_MAX         16

/* ---- settings ---- */

/* Headers hold credentials that the caller cannot read, so they must stay with their origin. */
static int check_headers_stay(struct call *call, const char *origin, struct err *e)
{
    struct slice stored = slice_cstr(((struct pipeline_call *)call->state)->row.settings), value,
                 inner;

    if (!call_input(call, "headers")->given && json_member(stored, SLICE("header_names"), &value) &&
        !slice_eq(value, SLICE("[]")) &&
        !(json_member(stored, SLICE("origin"), &value) && json_string_raw(value, &inner) &&
          json_string_is(inner, slice_cstr(origin)))) {
        return err_set(
            e, ERR_INVALID_REQUEST,
            "the url has another origin; give headers again with it, or {} to remove them");
    }
    return 0;
}

static int store_url(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    struct slice text = call_input(call, "url")->text;
    bool has_nul = strlen(text.ptr) != text.len;
    struct guard_url url;
    int r = guard_check_url(&call->m->pipelines->guard, has_nul ? "" : text.ptr, &url, e);

    r = r != 0 ? r : check_headers_stay(call, url.origin, e);
    jw_cstr(&call->scratch, "origin", url.origin);
    return r != 0 ? r : secret_put(c->db, &c->key, &c->row, WEBHOOK_URL, text, 0, e);
}

static bool is_reserved_header(struct slice name)
{
    static const char *const reserved[] = {"host",
                                           "content-length",
                                           "content-type",
                                           "content-encoding",
                                           "transfer-encoding",
                                           "connection",
                                           "keep-alive",
                                           "expect",
                                           "te",
                                           "trailer",
                                           "upgrade",
                                           "proxy-authorization",
                                           "webhook-id",
                                           "webhook-timestamp",
                                           "webhook-signature"};

    for (size_t i = 0; i < sizeof reserved / sizeof *reserved; i++) {
        if (slice_eq_fold(name, slice_cstr(reserved[i]))) {
            return true;
        }
    }
    return false;
}

static int add_header(struct call *call, struct slice name, struct slice json, struct buf *lines,
                      struct err *e)
{
    struct slice value = {0};

    if (!http_is_token(name)) {
        return err_set(e, ERR_INVALID_REQUEST, "headers has a name that HTTP does not allow");
    }
    if (is_reserved_header(name)) {
        return err_set(e, ERR_INVALID_REQUEST, "the header %.*s cannot be set", (int)name.len,
                       name.ptr);
    }
    int r = json_type_of(json) == JSON_STRING ? call_unescape(call, json, &value, e) : 0;
    bool valid = value.len > 0 && slice_trim(value).len > 0;
    for (size_t i = 0; i < value.len; i++) {
        valid = valid && value.ptr[i] >= ' ' && value.ptr[i] <= '~';
    }
    if (r != 0 || !valid) {
        return r != 0 ? r
                      : err_set(e, ERR_INVALID_REQUEST,
                                "the header %.*s needs a string of printable ASCII characters",
                                (int)name.len, name.ptr);
    }
    buf_printf(lines, "%.*s: %.*s\n", (int)name.len, name.ptr, (int)value.len, value.ptr);
    jw_text(&call->scratch, NULL, name);
    return lines->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the headers") : 0;
}

static int store_headers(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    struct json_iter it = json_iter_object(call_input(call, "headers")->text);
    struct buf lines = {0};
    int count = 0, r = 0;

    jw_array(&call->scratch, "header_names");
    for (struct slice name, value; r == 0 && json_next_member(&it, &name, &value);) {
        r = ++count <= HEADERS_MAX
                ? add_header(call, name, value, &lines, e)
                : err_set(e, ERR_INVALID_REQUEST, "a webhook can have %d headers", HEADERS_MAX);
    }
    jw_end_array(&call->scratch);
    if (r == 0) {
        r = count > 0
                ? secret_put(c->db, &c->key, &c->row, WEBHOOK_HEADERS, buf_slice(&lines), 0, e)
                : secret_remove(c->db, &c->row, WEBHOOK_HEADERS, e);
    }
    buf_free(&lines);
    return r;
}

/* Appends the input if it was given, or else the stored setting, or else the default. */
static void put_setting(struct call *call, const char *name, const struct input *input,
                        const char *fallback)
{
    struct slice stored = slice_cstr(((struct pipeline_call *)call->state)->row.settings), value;

    if (input != NULL && input->given) {
        value = input->text;
    } else if (!json_member(stored, slice_cstr(name), &value)) {
        value = slice_cstr(fallback);
    }
    jw_raw(&call->scratch, name, value);
}

static int store_settings(struct call *call, const char *new_sources, struct err *e)
{
    const struct input *names = call_input(call, "names");
    int r = 0;

    if (source_find(((struct pipeline_call *)call->state)->row.source) == &artifacts_source &&
        names->number > 0) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "a webhook for delivered files cannot be limited to names");
    }
    jw_object(&call->scratch, NULL);
    webhook_put_sources(call, new_sources); /* first, so that readable names come with them */
    if (call_input(call, "url")->given) {
        r = store_url(call, e);
    } else {
        put_setting(call, "origin", NULL, "null");
    }
    put_setting(call, "names", names, "[]");
    put_setting(call, "batch_max", call_input(call, "batch_max"), "1");
    if (r == 0 && call_input(call, "headers")->given) {
        r = store_headers(call, e);
    } else {
        put_setting(call, "header_names", NULL, "[]");
    }
    jw_end_object(&call->scratch);
    r = r != 0 ? r : pipeline_call_keep_settings(call, e);
    return r != 0 || !names->given ? r : webhook_check_names(call, e);
}

static int issue_secret(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    char secret[32];

    if (os_random(secret, sizeof secret) < 0) {
        return err_set(e, ERR_INTERNAL_ERROR, "no random bytes for a secret");
    }
    jw_raw(call->out, "secret", SLICE("\"whsec_"));
    base64_put(call->out, slice_of(secret, sizeof secret), BASE64_STANDARD_PADDED);
    buf_put_char(call->out, '"');
    return secret_put(c->db, &c->key, &c->row, WEBHOOK_SECRET, slice_of(secret, sizeof secret), 0,
                      e);
}

static int find_start(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    const struct source *source = source_find(call_input(call, "source")->text.ptr);
    struct position head;

    if (!call_input(call, "url")->given) {
        return err_set(e, ERR_INVALID_REQUEST, "url is missing");
    }
    int r = source->head(call->m->pipelines, c->db, &head, e);
    c->start = arena_copy(call->arena, slice_cstr(head.text));
    return c->start != NULL ? r : err_set(e, ERR_NO_MEMORY, "out of memory for the request");
}

static int activate(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;

    return webhook_activate(c->db, c->row.id, e);
}

static int create_webhook(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    struct slice sources = {0};

    c->row.source = call_input(call, "source")->text.ptr;
    /* Events are held from this transaction on, so their cursor must not be older. */
    int r = source_find(c->row.source) == &events_source ? find_start(call, e) : 0;
    c->row.cursor = c->start;
    r = r != 0 ? r : webhook_choose_sources(call, &sources, e);
    r = r != 0 ? r : store_settings(call, sources.ptr, e);
    r = r != 0 ? r : issue_secret(call, e);
    return r != 0 ? r : activate(call, e);
}

static int update_webhook(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = store_settings(call, NULL, e);

    return r != 0 ? r : webhook_forget_failures(c->db, c->row.id, e);
}

static void put_range(struct buf *b, const struct webhook_cursor *range)
{
    jw_cstr(b, "after", range->after.text[0] != '\0' ? range->after.text : NULL);
    jw_cstr(b, "through", range->through.text);
}

static void put_blocked(struct buf *b, const struct pipeline *p, const struct webhook *webhook)
{
    static const char *const lanes[LANE_COUNT] = {"live", "replay", "retry"};

    jw_array(b, "blocked");
    for (enum lane lane = 0; lane < LANE_COUNT; lane++) {
        const struct webhook_failure *f = &webhook->failures[lane];
        bool alone = f->item[0] != '\0';

        if (f->attempts == 0) {
            continue;
        }
        jw_object(b, NULL);
        jw_cstr(b, "lane", lanes[lane]);
        jw_cstr(b, "position", alone ? f->position.text : NULL);
        jw_cstr(b, "item_id", alone ? f->item : NULL);
        jw_cstr(b, "uuid", f->uuid[0] != '\0' ? f->uuid : NULL);
        jw_cstr(b, "error", f->error);
        jw_uint(b, "attempts", (uint64_t)f->attempts);
        jw_time(b, "next_attempt_at",
                p->paused[0] != '\0' ? 0
                : lane == LANE_LIVE  ? p->next_attempt_ms
                                     : f->next_attempt_ms);
        jw_end_object(b);
    }
    jw_end_array(b);
}

static int describe_webhook(struct call *call, bool thorough, struct err *e)
{
    struct pipeline_call *c = call->state;
    struct webhook webhook;
    int r = webhook_load(c->db, c->row.id, &webhook, e);

    (void)thorough;
    jw_uint(call->out, "delivered", (uint64_t)webhook.delivered);
    jw_uint(call->out, "dead_letters", (uint64_t)webhook.dead_letters);
    put_blocked(call->out, &c->row, &webhook);
    if (webhook.cursors[LANE_REPLAY].through.text[0] != '\0') {
        jw_object(call->out, "replay");
        put_range(call->out, &webhook.cursors[LANE_REPLAY]);
        jw_end_object(call->out);
    }
    return r;
}

const struct pipeline_handlers webhook_handlers = {
    .inputs =
        (const char *const[]){"url", "source", "sources", "names", "batch_max", "headers", NULL},
    .before_create = find_start,
    .create = create_webhook,
    .update = update_webhook,
    .resume = activate,
    .describe = describe_webhook};

/* ---- operations of their own ---- */

static int check_kind(struct call *call, struct err *e)
{
    if (strcmp(((struct pipeline_call *)call->state)->row.kind, webhook_kind.name) != 0) {
        return err_set(e, ERR_CONFLICT, "this pipeline is not a webhook");
    }
    return 0;
}

static int edit_webhook(struct call *call, struct err *e)
{
    int r = pipeline_call_edit(call, e);

    return r != 0 ? r : check_kind(call, e);
}

static int send_test(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    unsigned status = 0;
    int r = pipeline_call_read(call, e);

    r = r != 0 ? r : check_kind(call, e);
    if (r == 0 && strcmp(c->row.paused, PAUSED_RESTORED) == 0) {
        return err_set(e, ERR_CONFLICT,
                       "a restored pipeline sends nothing until it is resumed with --reviewed");
    }
    r = r != 0 ? r : webhook_test(call->m->pipelines, c->db, &c->row, &call->m->cancel, &status, e);
    if (r != 0 && r != ERR_CONNECT) {
        return r;
    }
    jw_bool(call->out, "delivered", status / 100 == 2);
    if (r == 0) {
        jw_uint(call->out, "status", status);
    } else {
        jw_cstr(call->out, "error", e->text);
    }
    *e = (struct err){0};
    return 0;
}

static int rotate_secret(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int64_t expires_ms = (int64_t)os_clock_real_ms() + ROTATION_OVERLAP_MS;
    struct slice previous;
    int r = edit_webhook(call, e);

    if (r != 0) {
        return r;
    }
    r = secret_get(c->db, &c->key, &c->row, WEBHOOK_SECRET, call->arena, &previous, e);
    if (r == 0 || r == ERR_CONFLICT) { /* under a new key, the previous secret is lost */
        r = secret_put(c->db, &c->key, &c->row, WEBHOOK_PREVIOUS_SECRET, previous, expires_ms, e);
    }
    r = r != 0 ? r : issue_secret(call, e);
    jw_time(call->out, "previous_expires_at", previous.len > 0 ? expires_ms : 0);
    return r != 0 ? r : pipeline_call_take_over(call, e);
}

static int read_position(struct call *call, const char *name, struct position *out, struct err *e)
{
    const struct pipeline *p = &((struct pipeline_call *)call->state)->row;
    const struct input *input = call_input(call, name);

    if (input->given) {
        *out = position_of(input->text);
        if (!source_find(p->source)->is_position(out->text)) {
            return err_set(e, ERR_INVALID_REQUEST,
                           "%s must be a position in the source %s, like the pipeline's cursor",
                           name, p->source);
        }
    }
    return 0;
}

static int start_replay(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = edit_webhook(call, e);

    if (r != 0) {
        return r;
    }
    const struct position cursor = position_of(slice_cstr(c->row.cursor));
    struct webhook_cursor range = {.through = cursor};
    r = pipeline_call_take_over(call, e);
    r = r != 0 ? r : read_position(call, "after", &range.after, e);
    r = r != 0 ? r : read_position(call, "through", &range.through, e);
    if (r == 0 && (position_compare(&range.after, &range.through) >= 0 ||
                   position_compare(&range.through, &cursor) > 0)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "after must be before through, and through at or before the cursor \"%s\"",
                       cursor.text);
    }
    put_range(call->out, &range);
    return r != 0 ? r : webhook_start_replay(c->db, c->row.id, &range, e);
}

static int cancel_replay(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int r = edit_webhook(call, e);

    r = r != 0 ? r : webhook_cancel_replay(c->db, c->row.id, e);
    jw_bool(call->out, "cancelled", r > 0);
    return r <= 0 ? r
                  : pipeline_save(c->db, &c->row, e); /* a new version stops the sender's turn */
}

static int skip_item(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    struct position position = {0};
    int r = edit_webhook(call, e);

    r = r != 0 ? r : read_position(call, "position", &position, e);
    r = r != 0 ? r : webhook_skip(c->db, c->row.id, &position, e);
    if (r < 0) {
        return r;
    }
    c->row.cursor = r == LANE_LIVE ? call_input(call, "position")->text.ptr : c->row.cursor;
    jw_cstr(call->out, "skipped", position.text);
    return pipeline_save(c->db, &c->row, e);
}

static bool add_dead_letter(void *ctx, const struct dead_letter *letter)
{
    struct call *call = ctx;

    if (!call_page_add(call, letter->id)) {
        return false;
    }
    jw_object(call->out, NULL);
    jw_id(call->out, "id", letter->id);
    jw_text(call->out, "item_id", letter->item);
    jw_text(call->out, "position", letter->position);
    jw_uint(call->out, "status", (uint64_t)letter->status);
    jw_time(call->out, "failed_at", letter->failed_ms);
    jw_bool(call->out, "retrying", letter->retrying);
    jw_end_object(call->out);
    return true;
}

static int list_dead_letters(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    int64_t after = call_input(call, "after")->number;
    int r = pipeline_call_read(call, e);

    jw_array(call->out, "dead_letters");
    r = r != 0 ? r : dead_letters_list(c->db, c->row.id, after, add_dead_letter, call, e);
    call_page_end(call);
    return r;
}

static int change_dead_letters(struct call *call, struct err *e)
{
    struct pipeline_call *c = call->state;
    bool discard = call->op->method == HTTP_DELETE;
    int64_t id = call_input(call, "dead_letter")->number;
    int r = edit_webhook(call, e);

    r = r != 0 ? r : (discard ? dead_letters_discard : dead_letters_retry)(c->db, c->row.id, id, e);
    if (r == 0 && id != 0) {
        return err_set(e, ERR_NOT_FOUND, "there is no such dead letter");
    }
    jw_uint(call->out, discard ? "discarded" : "requeued", (uint64_t)r);
    return r < 0 ? r : 0;
}

static const struct field dead_letter[] = {
    FIELD(ID, "id", "The dead letter's id"),
    FIELD(TEXT, "item_id", "The id that the receiver saw"),
    FIELD(TEXT, "position", "The item's position in the source"),
    FIELD(INT, "status", "The receiver's last HTTP status; 0 if it did not respond"),
    FIELD(TIME, "failed_at", "When it was last refused"),
    FIELD(BOOL, "retrying", "Whether a retry is queued"),
    {0}};

#define DEAD_LETTER_FIELD(place)                                                              \
    FIELD(ID, "dead_letter", "Only the dead letter with this id", .optional = true, .min = 1, \
          .in = (place))

const struct operation webhooks_operations[] = {
    // clang-format off
    {.id = "rotate-pipeline-secret", .summary = "Give a webhook a new signing secret",
     .method = HTTP_POST, .path = PIPELINE_PATH "/secret", .status = 200,
     .command = "pipeline rotate-secret", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_NO_MCP, .input = FIELDS(PIPELINE_FIELD),
     .output = FIELDS(FIELD(TEXT, "secret", "The new secret, shown only once"),
                      FIELD(TIME, "previous_expires_at", "Until then both secrets sign",
                            .nullable = true)),
     .work = pipeline_call_load_key, .write = rotate_secret, .reply = pipeline_call_wake},
    {.id = "replay-pipeline", .summary = "Send a range of a webhook's source again",
     .method = HTTP_POST, .path = PIPELINE_PATH "/replay", .status = 202,
     .command = "pipeline replay", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .input = FIELDS(PIPELINE_FIELD,
                     FIELD(TEXT, "after", "Start after this position, not at the beginning",
                           .optional = true),
                     FIELD(TEXT, "through", "End at this position, not at the cursor",
                           .optional = true)),
     .output = FIELDS(FIELD(TEXT, "after", "The start of the range", .nullable = true),
                      FIELD(TEXT, "through", "Its end")),
     .write = start_replay, .reply = pipeline_call_wake},
    {.id = "cancel-replay", .summary = "Stop a webhook's replay",
     .method = HTTP_DELETE, .path = PIPELINE_PATH "/replay", .status = 200,
     .command = "pipeline cancel-replay", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT, .input = FIELDS(PIPELINE_FIELD),
     .output = FIELDS(FIELD(BOOL, "cancelled", "False if no replay was running")),
     .write = cancel_replay, .reply = pipeline_call_wake},
    {.id = "skip-pipeline-item", .summary = "Make the item that blocks a webhook a dead letter",
     .method = HTTP_POST, .path = PIPELINE_PATH "/skip", .status = 200,
     .command = "pipeline skip", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .input = FIELDS(PIPELINE_FIELD,
                     FIELD(TEXT, "position", "From the pipeline's blocked list", .operand = true)),
     .output = FIELDS(FIELD(TEXT, "skipped", "The item's position")),
     .write = skip_item, .reply = pipeline_call_wake},
    {.id = "test-pipeline", .summary = "Send a signed test item to a webhook's receiver",
     .method = HTTP_POST, .path = PIPELINE_PATH "/test", .status = 200,
     .command = "pipeline test", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK, .input = FIELDS(PIPELINE_FIELD),
     .output = FIELDS(FIELD(BOOL, "delivered", "Whether the receiver responded with 2xx"),
                      FIELD(INT, "status", "The receiver's HTTP status", .optional = true),
                      FIELD(TEXT, "error", "Why there was no response", .optional = true)),
     .work = send_test},
    {.id = "list-dead-letters", .summary = "List the items that a webhook's receiver refused",
     .method = HTTP_GET, .path = PIPELINE_PATH "/dead-letters", .status = 200,
     .command = "dead-letters list", PIPELINE_OPERATION, .effect = EFFECT_READ,
     .input = FIELDS(PIPELINE_FIELD, LIMIT_FIELD,
                     QUERY_FIELD(ID, "after", "next_after of the previous page", .fallback = "0")),
     .output = FIELDS(FIELD(OBJECTS, "dead_letters", "Oldest first", .members = dead_letter),
                      FIELD(ID, "next_after", "Null on the last page", .nullable = true)),
     .cursor = "after", .work = list_dead_letters},
    {.id = "retry-dead-letters", .summary = "Send a webhook's dead letters again",
     .method = HTTP_POST, .path = PIPELINE_PATH "/dead-letters/retry", .status = 202,
     .command = "dead-letters retry", PIPELINE_OPERATION, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT, .input = FIELDS(PIPELINE_FIELD, DEAD_LETTER_FIELD(IN_BODY)),
     .output = FIELDS(FIELD(INT, "requeued", "How many were queued")),
     .write = change_dead_letters, .reply = pipeline_call_wake},
    {.id = "discard-dead-letters", .summary = "Discard a webhook's dead letters",
     .method = HTTP_DELETE, .path = PIPELINE_PATH "/dead-letters", .status = 200,
     .command = "dead-letters discard", PIPELINE_OPERATION, .effect = EFFECT_DESTRUCTIVE,
     .input = FIELDS(PIPELINE_FIELD, DEAD_LETTER_FIELD(IN_QUERY)),
     .output = FIELDS(FIELD(INT, "discarded", "How many were discarded")),
     .write = change_dead_letters},
    // clang-format on
    {0}};
