/* Umami's website_event.csv. What Umami calls a session is a visitor, and its visit a session. */
#include "base/text.h"
#include "client/import/table.h"
#include "client/import/url.h"

/* X(symbol, Umami's column, the property that it becomes). Other columns keep their names. */
#define COLUMNS(X)                                      \
    X(EVENT_ID, "event_id", NULL)                       \
    X(VISITOR, "session_id", NULL)                      \
    X(TIME, "created_at", NULL)                         \
    X(TYPE, "event_type", NULL)                         \
    X(NAME, "event_name", NULL)                         \
    X(QUERY, "url_query", NULL)                         \
    X(REFERRER_PATH, "referrer_path", NULL)             \
    X(REFERRER_QUERY, "referrer_query", NULL)           \
    X(BROWSER, "browser", NULL)                         \
    X(SYSTEM, "os", NULL)                               \
    X(DEVICE, "device", NULL)                           \
    X(VISIT, "visit_id", NULL)                          \
    X(HOST, "hostname", "$host")                        \
    X(PATH, "url_path", NULL)                           \
    X(REFERRER, "referrer_domain", "$referring_domain") \
    X(TITLE, "page_title", "title")                     \
    X(COUNTRY, "country", "$geoip_country_code")        \
    X(CITY, "city", "$geoip_city_name")                 \
    X(LANGUAGE, "language", "$browser_language")        \
    X(USER, "distinct_id", NULL)                        \
    X(SCREEN, "screen", "screen")                       \
    X(UTM_SOURCE, "utm_source", "utm_source")           \
    X(UTM_MEDIUM, "utm_medium", "utm_medium")           \
    X(UTM_CAMPAIGN, "utm_campaign", "utm_campaign")

enum { COLUMNS(IMPORT_SYMBOL) OTHER };
static const struct slice names[] = {COLUMNS(IMPORT_NAME)};
static const char *const copies[] = {COLUMNS(IMPORT_COPY)};

static void put_url(struct import_line *out, const char *name, struct slice host, struct slice path,
                    struct slice query)
{
    struct slice before_fragment = text_take_until(&path, '#');
    struct buf *url = &out->scratch;

    url->len = 0;
    buf_put_cstr(url, host.len > 0 ? "https://" : "");
    buf_put_slice(url, host);
    buf_put_slice(url, before_fragment);
    buf_put_cstr(url, query.len > 0 ? "?" : "");
    buf_put_slice(url, query);
    buf_put_cstr(url, path.len > 0 ? "#" : "");
    buf_put_slice(url, path);
    import_url_put(&out->text, name, buf_slice(url));
}

/* Older versions of Umami keep campaigns only in the query string. */
static void put_parameter(struct import_line *out, const char *name, struct slice query)
{
    struct buf *decoded = &out->scratch;
    struct slice key, value;

    decoded->len = 0;
    while (text_take_pair(&query, &key, &value)) {
        if (value.len > 0 && slice_eq(key, slice_cstr(name)) && buf_reserve(decoded, value.len)) {
            (void)text_percent_decode(value, decoded->ptr, &decoded->len);
            jw_text(&out->text, name, buf_slice(decoded));
            return;
        }
    }
}

static struct slice event_name(const struct slice *cells)
{
    static const char *const by_type[] = {"", "$pageview", "", "link", "pixel", "performance"};
    struct slice digits = cells[TYPE];
    uint64_t type = 0;

    (void)text_take_number(&digits, 3, &type);
    return import_either(slice_cstr(type < IMPORT_COUNT(by_type) ? by_type[type] : ""),
                         cells[NAME]);
}

/* Fills `v` with the escaped text of each known column. False without memory. */
static bool escape_cells(struct import_table *t, const struct slice *cells, struct slice *v)
{
    size_t at[OTHER + 1] = {0};

    buf_clear(&t->escaped);
    for (size_t i = 0; i < OTHER; i++) {
        json_put_string(&t->escaped, import_either(cells[i], SLICE("")));
        at[i + 1] = t->escaped.len;
    }
    for (size_t i = 0; i < OTHER && !t->escaped.failed; i++) {
        v[i] = slice_of(t->escaped.ptr + at[i] + 1, at[i + 1] - at[i] - 2);
    }
    return !t->escaped.failed;
}

static const char *convert(struct import_table *t, const struct import_row *row,
                           struct import_line *out)
{
    struct slice cells[OTHER + 1] = {0}, v[OTHER] = {0};
    struct buf *b = &out->text;

    for (size_t i = 0; i < t->count; i++) {
        cells[t->column[i].role] = row->cell[i];
    }
    if (cells[EVENT_ID].len == 0 || cells[VISITOR].len == 0) {
        return "event_id or session_id is empty";
    }
    bool escaped = escape_cells(t, cells, v);
    struct import_call call = {SLICE("track"), event_name(v), v[USER], v[VISITOR], t->time_us};
    if (escaped && call.event.len == 0) {
        return slice_eq(cells[TYPE], SLICE("2"))
                   ? "event_name is empty"
                   : "event_type is not a number from 1 to 5, and event_name is empty";
    }
    const char *invalid = escaped ? import_open_call(b, &call) : "out of memory";
    if (invalid != NULL) {
        return invalid;
    }
    if (out->clock == IMPORT_CLOCK_UNKNOWN) {
        out->clock = IMPORT_CLOCK_UMAMI;
    }
    import_put_text(b, "uuid", v[EVENT_ID]);
    import_put_text(b, "session_id", v[VISIT]);
    jw_object(b, "properties");
    import_put_copies(b, copies, v, OTHER);
    for (size_t i = 0; i < t->count; i++) {
        if (t->column[i].role == OTHER && t->column[i].name.len > 0 && row->cell[i].len > 0) {
            jw_text(b, t->column[i].name.ptr, row->cell[i]);
        }
    }
    for (int i = UTM_SOURCE; i <= UTM_CAMPAIGN; i++) {
        put_parameter(out, copies[i], v[i].len == 0 ? cells[QUERY] : SLICE(""));
    }
    put_url(out, "$current_url", v[HOST], v[PATH], v[QUERY]);
    /* A server has no screen, and its path can be a secret. */
    if (slice_eq(call.event, SLICE("$pageview")) || v[SCREEN].len > 0) {
        import_url_put(b, "$pathname", text_take_until(&v[PATH], '#'));
    }
    if (v[REFERRER].len > 0) {
        put_url(out, "$referrer", v[REFERRER], v[REFERRER_PATH], v[REFERRER_QUERY]);
    } else {
        jw_cstr(b, "$referrer", "$direct");
    }
    import_put_device(b, v[BROWSER], v[SYSTEM], v[DEVICE]);
    buf_put_cstr(b, "}}");
    return NULL;
}

void import_umami_start(struct import_table *t)
{
    bool has[OTHER + 1] = {0};

    for (struct import_column *c = t->column; c < t->column + t->count; c++) {
        while (c->role < OTHER && !import_table_is(c->name, names[c->role].ptr)) {
            c->role++;
        }
        has[c->role] = true;
        t->time_index = c->role == TIME ? c->index : t->time_index;
    }
    if (import_table_find(t, "data_key") != NULL) {
        t->format = "Umami's event or session data";
    } else if (has[EVENT_ID] && has[VISITOR] && has[TIME] && has[TYPE] && has[PATH]) {
        t->format = "Umami";
        t->convert = convert;
        if (!has[COUNTRY]) {
            t->warning = "countries and devices are missing; export Umami's table website_event "
                         "joined with session";
        } else if (!has[HOST]) {
            t->warning = "the column hostname is missing, so the site counts as its own referrer; "
                         "add s.hostname to the query";
        }
        for (size_t i = 0; i < t->names.len; i++) {
            t->names.ptr[i] = (char)(t->names.ptr[i] == ' ' ? '_' : ascii_lower(t->names.ptr[i]));
        }
    }
}
