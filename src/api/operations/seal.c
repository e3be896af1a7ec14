/* POST and GET /api/v1/seal: sealing closed generations.
 *
 * POST asks for it and is answered at once (202); the journal's own thread does it. GET tells how
 * far that is, and what was sealed since a number, which a client that follows takes from the last
 * answer. The journal keeps the last SEAL_RECENT results. */
#include "api/api.h"

#include "history/journal/seal/seal.h"

/* sealed: which of the results are told already. */
static void put_status(struct buf *b, struct journal *j, const uint64_t *sealed)
{
    struct journal_seal_status st;

    journal_get_seal_status(j, &st);
    jw_bool(b, "active", st.active);
    jw_uint(b, "sealed", sealed != NULL ? *sealed : st.sealed);
    jw_uint(b, "wanted", st.wanted);
    jw_uint(b, "possible", st.possible);
    jw_bool(b, "stopped", st.stopped);
    jw_cstr(b, "failure", st.code != 0 ? st.cause : "");
}

static int request_seal(struct call *call, struct err *e)
{
    struct journal_seal_status before;

    /* What is sealed before the answer is made is this request's, too. */
    journal_get_seal_status(call->m->journal, &before);
    int r = journal_seal_request(call->m->journal, (uint32_t)call_input(call, "keep")->number,
                                 call_input(call, "tail")->number != 0, e);
    put_status(call->out, call->m->journal, &before.sealed);
    return r;
}

static int show_seal(struct call *call, struct err *e)
{
    uint64_t after = (uint64_t)call_input(call, "after")->number;
    struct journal_sealed *rows = call->state;
    struct buf *b = call->out;
    char hex[SHA256_HEX_LEN];

    (void)e;
    /* The status first: what it counts is among the results. */
    put_status(b, call->m->journal, NULL);
    uint32_t count = journal_seal_results(call->m->journal, after, rows, SEAL_RECENT);
    jw_array(b, "segments");
    for (uint32_t i = 0; i < count; i++) {
        hex_encode(hex, rows[i].head, SHA256_LEN);
        buf_put_cstr(b, i > 0 ? ",{" : "{");
        jw_uint(b, "number", rows[i].number);
        jw_cstr(b, "name", rows[i].name);
        jw_uint(b, "events", rows[i].events);
        jw_uint(b, "bytes", rows[i].bytes);
        jw_uint(b, "stored_bytes", rows[i].stored_bytes);
        jw_text(b, "head", slice_of(hex, sizeof hex));
        jw_end_object(b);
    }
    jw_end_array(b);
    return 0;
}

static const struct field seal_input[] = {
    QUERY_FIELD(INT, "keep", "Closed generations to leave", .max = UINT32_MAX, .fallback = "0"),
    QUERY_FIELD(BOOL, "tail", "Also close and seal the active generation", .fallback = "true"),
    {0}};

static const struct field output[] = {
    FIELD(BOOL, "active", "Sealing is in progress"),
    FIELD(INT, "sealed", "Segments sealed since the server started"),
    FIELD(INT, "wanted", "Generations waiting to be sealed"),
    FIELD(INT, "possible", "Generations that could be sealed"),
    FIELD(BOOL, "stopped", "Nothing more is sealed until a restart"),
    FIELD(TEXT, "failure", "The last failure, or empty"),
    FIELD(OBJECTS, "segments", "Recently sealed segments", .optional = true),
    {0}};

const struct operation seal_operations[] = {
    // clang-format off
    {.id = "seal-history", .summary = "Start compressing closed generations of the history",
     .method = HTTP_POST, .path = "/api/v1/seal", .status = 202,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_HIDDEN | OPERATION_WITHOUT_STORE | OPERATION_IGNORES_BODY,
     .input = seal_input, .output = output, .reply = request_seal},
    {.id = "get-seal-status", .summary = "Show the progress of sealing",
     .method = HTTP_GET, .path = "/api/v1/seal", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .flags = OPERATION_HIDDEN | OPERATION_WITHOUT_STORE, .output = output,
     .input = FIELDS(QUERY_FIELD(INT, "after", "List segments after this number", .fallback = "0")),
     .state_size = SEAL_RECENT * sizeof(struct journal_sealed), .reply = show_seal},
    // clang-format on
    {0}};
