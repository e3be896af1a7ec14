/* Umami's website_event.csv. What Umami calls a session is a visitor, and its visit a session. */
#include "base/text.h"
#include "client/import_table.h"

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
    X(VISIT, "visit_id", "$session_id")                 \
    X(HOST, "hostname", "$host")                        \
    X(PATH, "url_path", "$pathname")                    \
    X(REFERRER, "referrer_domain", "$referring_domain") \
    X(TITLE, "page_title", "title")                     \
    X(COUNTRY, "country", "$geoip_country_code")        \
    X(CITY, "city", "$geoip_city_name")                 \
    X(LANGUAGE, "language", "$browser_language")        \
    X(USER, "distinct_id", "$user_id")                  \
    X(UTM_SOURCE, "utm_source", "utm_source")           \
    X(UTM_MEDIUM, "utm_medium", "utm_medium")           \
    X(UTM_CAMPAIGN, "utm_campaign", "utm_campaign")

#define X(symbol, name, property) symbol,
enum { COLUMNS(X) OTHER };
#undef X
#define X(symbol, name, property) {name, property},
static const struct {
    const char *name, *property;
} columns[] = {COLUMNS(X)};
#undef X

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
    jw_text(&out->text, name, buf_slice(url));
}

/* Older versions of Umami keep campaigns only in the query string. */
static void put_parameter(struct import_line *out, const char *name, struct slice query)
{
    struct slice v = {0};

    while (query.len > 0 && v.len == 0) {
        v = text_take_until(&query, '&');
        if (!slice_eq(text_take_until(&v, '='), slice_cstr(name))) {
            v.len = 0;
        }
    }
    out->scratch.len = 0;
    for (size_t i = 0; i < v.len; i++) {
        int c = v.ptr[i] == '+' ? ' ' : v.ptr[i];

        if (c == '%' && i + 2 < v.len && (hex_digit(v.ptr[i + 1]) | hex_digit(v.ptr[i + 2])) >= 0) {
            c = hex_digit(v.ptr[i + 1]) * 16 + hex_digit(v.ptr[i + 2]);
            i += 2;
        }
        buf_put_char(&out->scratch, (char)c);
    }
    if (v.len > 0) {
        jw_text(&out->text, name, buf_slice(&out->scratch));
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

static const char *convert(struct import_table *t, const struct import_row *row,
                           struct import_line *out)
{
    struct slice v[OTHER + 1] = {0};
    struct buf *b = &out->text;

    for (size_t i = 0; i < t->count; i++) {
        v[t->column[i].role] = row->cell[i];
    }
    if (v[EVENT_ID].len == 0 || v[VISITOR].len == 0) {
        return "event_id or session_id is empty";
    }
    if (event_name(v).len == 0) {
        return "event_name is empty, and event_type is not that of a page view";
    }
    buf_put_char(b, '{');
    jw_text(b, "event", event_name(v));
    jw_text(b, "distinct_id", v[VISITOR]);
    json_put_name(b, "timestamp");
    import_put_time(b, t->time_us);
    jw_text(b, "uuid", v[EVENT_ID]);
    jw_object(b, "properties");
    for (size_t i = 0; i < t->count; i++) {
        const struct import_column *c = &t->column[i];
        const char *name = c->role == OTHER ? c->name.ptr : columns[c->role].property;

        if (name != NULL && name[0] != '\0' && row->cell[i].len > 0) {
            import_put_comma(b);
            json_put_string(b, slice_cstr(name));
            buf_put_char(b, ':');
            json_put_string(b, row->cell[i]);
        }
    }
    for (int i = UTM_SOURCE; i <= UTM_CAMPAIGN; i++) {
        put_parameter(out, columns[i].name, v[i].len == 0 ? v[QUERY] : SLICE(""));
    }
    put_url(out, "$current_url", v[HOST], v[PATH], v[QUERY]);
    if (v[REFERRER].len > 0) {
        put_url(out, "$referrer", v[REFERRER], v[REFERRER_PATH], v[REFERRER_QUERY]);
    } else {
        jw_cstr(b, "$referrer", "$direct");
    }
    out->scratch.len = 0;
    json_put_string(&out->scratch, v[BROWSER]);
    size_t split = out->scratch.len;
    json_put_string(&out->scratch, v[SYSTEM]);
    import_put_device(b, import_text(slice_of(out->scratch.ptr, split)),
                      import_text(slice_from(buf_slice(&out->scratch), split)), v[DEVICE]);
    buf_put_cstr(b, "}}");
    return NULL;
}

void import_umami_start(struct import_table *t)
{
    bool has[OTHER + 1] = {0};

    for (struct import_column *c = t->column; c < t->column + t->count; c++) {
        while (c->role < OTHER && !import_table_is(c->name, columns[c->role].name)) {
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
        t->warning = has[COUNTRY] ? NULL
                                  : "countries and devices are missing; export Umami's "
                                    "table website_event joined with session";
        for (size_t i = 0; i < t->names.len; i++) {
            t->names.ptr[i] = (char)(t->names.ptr[i] == ' ' ? '_' : ascii_lower(t->names.ptr[i]));
        }
    }
}
