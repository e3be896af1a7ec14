/* Filters become SQL in which every value is an escaped literal or a checked number. */
#include "api/reports/filter.h"

#include <math.h>
#include <stdlib.h>

#include "base/ensure.h"
#include "events/clickhouse/statement.h"
#include "events/schema/country_code.h"
#include "events/schema/sql.h"

#define VALUES_MAX       100
#define NUMBER_BYTES_MAX 40
#define LABEL_DIGITS     8 /* as in analysis.sql */
#define LABEL_BYTES_MIN  200
#define ELLIPSIS         "\xe2\x80\xa6"

enum comparison { EQUALS, CONTAINS, STARTS_WITH, ABOVE, BELOW };

static const struct filter_operator {
    const char *name;
    enum comparison comparison;
    bool negated;
    const char *sign; /* only for a comparison of numbers */
} operators[] = {{"is", EQUALS, false, NULL},
                 {"is_not", EQUALS, true, NULL},
                 {"contains", CONTAINS, false, NULL},
                 {"not_contains", CONTAINS, true, NULL},
                 {"starts_with", STARTS_WITH, false, NULL},
                 {"gt", ABOVE, false, ">"},
                 {"gte", ABOVE, false, ">="},
                 {"lt", BELOW, false, "<"},
                 {"lte", BELOW, false, "<="},
                 {0}};

const char *const exclusion_names[] = {"hosts", "paths", "persons", "countries", NULL};

struct values {
    const struct filter *filter;
    struct slice text[VALUES_MAX];
    size_t count;
    bool shortened; /* one of them may be the label of a long value */
};

static bool has_port(struct slice host)
{
    size_t end = host.len;

    while (end > 0 && host.ptr[end - 1] >= '0' && host.ptr[end - 1] <= '9') {
        end--;
    }
    return end > 0 && host.ptr[end - 1] == ':';
}

/* Whether `json` is that text, or has it among its values at any depth. */
static bool has_text(struct slice json, struct slice text)
{
    struct slice name, value;
    bool found = false;

    if (json_type_of(json) == JSON_ARRAY) {
        for (struct json_iter it = json_iter_array(json);
             !found && json_next_element(&it, &value);) {
            found = has_text(value, text);
        }
    } else if (json_type_of(json) == JSON_OBJECT) {
        for (struct json_iter it = json_iter_object(json);
             !found && json_next_member(&it, &name, &value);) {
            found = has_text(value, text);
        }
    } else {
        found = json_string_raw(json, &value) && json_string_is(value, text);
    }
    return found;
}

static bool excludes_path(struct slice rules, struct slice text)
{
    struct slice paths;

    return json_member(rules, SLICE("paths"), &paths) && has_text(paths, text);
}

static struct slice stored_exclusions(const struct call *call)
{
    const struct project *project = call_project(call);

    return slice_cstr(project != nullptr && project->exclude != nullptr ? project->exclude : "{}");
}

static bool is_country_code(struct slice text)
{
    char code[COUNTRY_CODE_SIZE];

    /* A reader could take UK for a code, and it would match nothing. */
    return country_parse(text, code) && slice_eq(text, slice_cstr(code)) && strcmp(code, "UK") != 0;
}

static int check_kind(const struct filter *f, enum comparison comparison, struct slice text,
                      struct err *e)
{
    static const char *const channels[] = {"direct", "search", "social", "email",
                                           "paid",   "ai",     "other",  NULL};
    const char *const *channel = channels;
    bool upper = false, starred = memchr(text.ptr, '*', text.len) != NULL;

    for (size_t i = 0; i < text.len; i++) {
        upper |= comparison != CONTAINS && text.ptr[i] >= 'A' && text.ptr[i] <= 'Z';
    }
    if (f->kind == FILTER_HOST &&
        (upper || starred || has_port(text) || memchr(text.ptr, '/', text.len) != NULL)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "write a host in lower case, without a scheme, a port or *, as in "
                       "\"localhost\" or {\"contains\":\".example.com\"}");
    }
    if (f->kind == FILTER_EXCLUDED_PATH && !has_text(f->groups, text) &&
        !excludes_path(f->stored_rules, text) &&
        (starred || memmem(text.ptr, text.len, "://", 3) != NULL)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "write a page group, or a path without a host or *, as in "
                       "{\"starts_with\":\"/admin/\"}");
    }
    if (f->kind == FILTER_EXCLUDED_COUNTRY && (comparison != EQUALS || !is_country_code(text))) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "write a country as its two-letter ISO code in upper case, as in \"GB\" for "
                       "the United Kingdom or {\"is_not\":[\"DE\",\"AT\"]}");
    }
    while (*channel != NULL && !slice_eq(text, slice_cstr(*channel))) {
        channel++;
    }
    if (f->kind == FILTER_CHANNEL && comparison == EQUALS && *channel == NULL) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "channel must be direct, search, social, email, paid, ai or other");
    }
    return 0;
}

static bool may_be_label(struct slice text)
{
    return text.len > LABEL_BYTES_MIN &&
           slice_starts(slice_from(text, text.len - LABEL_DIGITS - strlen(ELLIPSIS)),
                        SLICE(ELLIPSIS));
}

static void append_value(struct values *v, struct slice text)
{
    ensure(v->count < VALUES_MAX);
    v->text[v->count++] = text;
    v->shortened |= may_be_label(text);
}

static int add_value(struct call *call, struct values *v, const struct filter_operator *op,
                     struct slice json, struct err *e)
{
    struct slice text;

    if (json_type_of(json) != JSON_STRING) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "a filter's value must be a string, such as \"pro\", \"42\" or \"true\"");
    }
    if (v->count == VALUES_MAX) {
        return err_set(e, ERR_INVALID_REQUEST, "a filter can have at most %d values", VALUES_MAX);
    }
    if (call_unescape(call, json, &text, e) != 0 ||
        check_kind(v->filter, op->comparison, text, e) != 0) {
        return e->code;
    }
    if (text.len == 0 && op->comparison != EQUALS) {
        return err_set(e, ERR_INVALID_REQUEST, "the value of %s must not be empty", op->name);
    }
    append_value(v, text);
    return 0;
}

static int read_values(struct call *call, struct values *v, const struct filter_operator *op,
                       struct slice json, struct err *e)
{
    if (json_type_of(json) != JSON_ARRAY) {
        return add_value(call, v, op, json, e);
    }
    struct json_iter elements = json_iter_array(json);
    while (json_next_element(&elements, &json)) {
        if (add_value(call, v, op, json, e) != 0) {
            return e->code;
        }
    }
    return v->count != 0 ? 0 : err_set(e, ERR_INVALID_REQUEST, "a filter's list must not be empty");
}

/* The subject's mentions do not grow with the list, because ClickHouse plans each of them. */
static void put_comparison(struct buf *sql, const char *subject, enum comparison comparison,
                           const struct values *v)
{
    if (comparison != EQUALS) {
        bool anywhere = comparison == CONTAINS;

        buf_printf(sql, "%s(%s, ",
                   anywhere ? "multiSearchAnyCaseInsensitiveUTF8" : "multiSearchFirstPosition",
                   subject);
        for (size_t i = 0; i < v->count; i++) {
            buf_put_cstr(sql, i == 0 ? "[" : ", ");
            statement_put_string(sql, v->text[i]);
        }
        buf_put_cstr(sql, anywhere ? "])" : "]) = 1");
        return;
    }
    if (v->shortened) {
        buf_printf(sql, "label(%s) IN ", subject);
        statement_put_strings(sql, v->text, v->count);
        buf_put_cstr(sql, " OR ");
    }
    buf_printf(sql, v->count == 1 ? "%s = " : "%s IN ", subject);
    statement_put_strings(sql, v->text, v->count);
}

static bool has_any_of(struct slice text, const char *bytes)
{
    return strpbrk(text.ptr, bytes) != nullptr; /* call_unescape adds a NUL */
}

/* The page that `text` names if it ends in an empty route, or in the beginning of one: / for /#/.
 * Otherwise it is empty. */
static struct slice before_empty_route(struct slice text)
{
    const char *route = memchr(text.ptr, '#', text.len);

    if (route == nullptr || (strcmp(route, "#") != 0 && strcmp(route, "#!") != 0 &&
                             strcmp(route, "#/") != 0 && strcmp(route, "#!/") != 0)) {
        return SLICE("");
    }
    return slice_of(text.ptr, (size_t)(route - text.ptr));
}

/* Appends "OR" and a comparison, unless there are no values. */
static void put_alternative(struct buf *sql, const char *subject, enum comparison comparison,
                            const struct values *v)
{
    if (v->count != 0) {
        buf_put_cstr(sql, " OR ");
        put_comparison(sql, subject, comparison, v);
    }
}

/* So / also matches /?p=12, and "p" is not found in it. The value /? matches only / itself. */
static void put_page_comparison(struct buf *sql, const char *subject, enum comparison comparison,
                                const struct values *v)
{
    struct values whole = {}, without_query = {}, only_bare = {}, without_route = {};
    struct buf path = {};

    for (const struct slice *text = v->text; text < v->text + v->count; text++) {
        /* Such a beginning ends before the query, which therefore need not be cut. */
        bool is_short_prefix = comparison == STARTS_WITH && !has_any_of(*text, "#");
        bool is_whole = has_any_of(*text, "?=") || is_short_prefix;

        append_value(is_whole ? &whole : &without_query, *text);
        if (!is_whole && may_be_label(*text)) { /* its query may have been cut off */
            append_value(&whole, *text);
        }
        if (comparison == EQUALS && text->len > 1 && text->ptr[text->len - 1] == '?') {
            append_value(&only_bare, slice_of(text->ptr, text->len - 1));
        }
        if (before_empty_route(*text).len != 0) {
            append_value(&without_route, before_empty_route(*text));
        }
    }
    buf_printf(&path, "replaceRegexpOne(toLowCardinality(%s), '[?][^ #]+', '')%c", subject, '\0');
    sql->failed |= path.failed;
    const char *bare = path.failed ? "" : path.ptr;

    put_comparison(sql, whole.count != 0 ? subject : bare, comparison,
                   whole.count != 0 ? &whole : &without_query);
    if (whole.count != 0) {
        put_alternative(sql, bare, comparison, &without_query);
    }
    put_alternative(sql, subject, EQUALS, &only_bare);
    put_alternative(sql, bare, EQUALS, &without_route);
    buf_free(&path);
}

static int put_operator(struct call *call, struct buf *sql, struct filter *f,
                        const struct filter_operator *op, struct slice json, struct err *e)
{
    struct values v = {.filter = f};

    if (read_values(call, &v, op, json, e) != 0) {
        return e->code;
    }
    f->negated = op->negated;
    buf_put_cstr(sql, op->negated && f->mode != FILTER_ONE ? "NOT (" : "(");
    auto compare = f->of_pages ? put_page_comparison : put_comparison;

    compare(sql, f->subject, op->comparison, &v);
    for (size_t i = 0; i < sizeof f->others / sizeof *f->others && f->others[i] != NULL; i++) {
        buf_put_cstr(sql, " OR ");
        compare(sql, f->others[i], op->comparison, &v);
    }
    buf_put_char(sql, ')');
    return 0;
}

/* The lowest number of a test's gt and gte, and the highest of its lt and lte. */
struct bounds {
    double lower, upper;
};

/* Takes a JSON number, or a string that holds one. */
static bool read_number(struct slice json, char text[NUMBER_BYTES_MAX + 1], double *number)
{
    struct slice inner, digits = json_string_raw(json, &inner) ? inner : json;
    char *end;

    if (digits.len == 0 || digits.len > NUMBER_BYTES_MAX) {
        return false;
    }
    memcpy(text, digits.ptr, digits.len);
    text[digits.len] = '\0';
    *number = strtod(text, &end);
    return *end == '\0' && strspn(text, "0123456789+-.eE") == digits.len && isfinite(*number);
}

/* Reads the subject as number_in of analyses.sql does. ClickHouse may round a text unlike a
 * literal, so the bound is a text too. The result is never NULL, which would also hide the event
 * from a funnel's other steps, and make an exclusion drop it. */
static int put_bound(struct buf *sql, const struct filter *f, const struct filter_operator *op,
                     struct slice json, struct bounds *bounds, struct err *e)
{
    char text[NUMBER_BYTES_MAX + 1];
    double number;

    if (f->kind != FILTER_TEXT) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "%s compares numbers, so it cannot test a host, a path or a channel, nor "
                       "exclude a country",
                       op->name);
    }
    if (!read_number(json, text, &number)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "the value of %s must be one number, such as 100 or 49.9", op->name);
    }
    if (op->comparison == ABOVE && number < bounds->lower) {
        bounds->lower = number;
    } else if (op->comparison == BELOW && number > bounds->upper) {
        bounds->upper = number;
    }
    if (f->mode == FILTER_ANY && bounds->lower <= bounds->upper) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "an exclusion cannot be a range: each operator is a rule of its own, so "
                       "these two would leave out every number");
    }
    buf_printf(sql, "ifNull(ifNotFinite(toFloat64OrNull(%s), NULL) %s toFloat64('%s'), 0)",
               f->subject, op->sign, text);
    return 0;
}

/* An unknown operator gets the entry without a name. */
static const struct filter_operator *find_operator(struct slice name)
{
    const struct filter_operator *op = operators;

    while (op->name != NULL && !json_string_is(name, slice_cstr(op->name))) {
        op++;
    }
    return op;
}

unsigned filter_test_kinds(struct slice test)
{
    if (json_type_of(test) != JSON_OBJECT) {
        return TEST_EXACT;
    }
    struct json_iter members = json_iter_object(test);
    unsigned kinds = 0;

    for (struct slice name, value; json_next_member(&members, &name, &value);) {
        const struct filter_operator *op = find_operator(name);

        if (op->sign != NULL) {
            kinds |= TEST_NUMERIC;
        } else {
            kinds |= op->comparison == EQUALS ? TEST_EXACT : TEST_PARTIAL;
        }
    }
    return kinds;
}

static int put_operators(struct call *call, struct buf *sql, struct filter *f, struct slice test,
                         struct err *e)
{
    struct json_iter members = json_iter_object(test);
    struct bounds bounds = {HUGE_VAL, -HUGE_VAL};
    size_t count = 0;

    for (struct slice name, value; json_next_member(&members, &name, &value); count++) {
        const struct filter_operator *op = find_operator(name);

        if (op->name == NULL) {
            count = 0;
            break;
        }
        if (count != 0 && f->mode == FILTER_ONE) {
            return err_set(e, ERR_INVALID_REQUEST,
                           "the filters event, goal_page, outbound_link and download can have only "
                           "one operator");
        }
        if (count != 0) {
            buf_put_cstr(sql, f->mode == FILTER_ANY ? " OR " : " AND ");
        }
        int r = op->sign != NULL ? put_bound(sql, f, op, value, &bounds, e)
                                 : put_operator(call, sql, f, op, value, e);
        if (r != 0) {
            return r;
        }
    }
    return count != 0
               ? 0
               : err_set(e, ERR_INVALID_REQUEST,
                         "a filter's operator must be is, is_not, contains, not_contains, "
                         "starts_with, gt, gte, lt or lte, as in {\"is_not\":\"localhost\"}");
}

int filter_put(struct call *call, struct buf *sql, struct filter *f, struct slice test,
               struct err *e)
{
    buf_put_char(sql, '(');
    if (f->mode == FILTER_ANY) {
        buf_printf(sql, "%s != '' AND ", f->subject);
    }
    buf_put_char(sql, '(');
    int r = json_type_of(test) == JSON_OBJECT ? put_operators(call, sql, f, test, e)
                                              : put_operator(call, sql, f, operators, test, e);
    buf_put_cstr(sql, "))");
    return r == 0 && sql->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the query") : r;
}

int filter_read_name(struct call *call, struct slice *name, struct err *e)
{
    return call_unescape(call, slice_of(name->ptr - 1, name->len + 2), name, e);
}

void filter_put_property(struct buf *sql, const char *json, struct slice key)
{
    buf_printf(sql, "JSONExtractString(%s, ", json);
    sql_put_string(sql, key);
    buf_put_char(sql, ')');
}

int filter_put_profile(struct call *call, struct buf *sql, enum filter_mode mode,
                       struct slice tests, struct err *e)
{
    struct json_iter members = json_iter_object(tests);
    struct buf subject = {0};
    int r = 0;

    for (struct slice name, test; r == 0 && json_next_member(&members, &name, &test);) {
        if (subject.len != 0) {
            buf_put_cstr(sql, mode == FILTER_ANY ? " OR " : " AND ");
        }
        r = filter_read_name(call, &name, e);
        buf_clear(&subject);
        filter_put_property(&subject, "profile", name);
        buf_put_char(&subject, '\0');
        sql->failed |= subject.failed;
        struct filter f = {.subject = subject.failed ? "" : subject.ptr, .mode = mode};
        r = r != 0 ? r : filter_put(call, sql, &f, test, e);
    }
    buf_free(&subject);
    return r;
}

static int put_excluded_paths(struct call *call, struct buf *sql, struct slice test,
                              const struct slice *groups, struct err *e)
{
    /* A missing slash cannot be refused, because a screen's name has none. */
    struct filter f = {.subject = "text",
                       .others = {"substring(text, 1 + startsWith(text, '/'))"},
                       .mode = FILTER_ANY,
                       .of_pages = true};

    if (groups != NULL) {
        f.kind = FILTER_EXCLUDED_PATH;
        f.groups = *groups;
        f.stored_rules = stored_exclusions(call);
    } else if (call_project(call)->page_groups != NULL) {
        f.others[1] = "excluded_as(toLowCardinality(text))"; /* once for each distinct page */
    }
    return filter_put(call, sql, &f, test, e);
}

int filter_read_exclusions(struct call *call, struct slice rules, const struct slice *groups,
                           struct buf conditions[EXCLUSION_COUNT], struct err *e)
{
    struct json_iter members = json_iter_object(rules);
    int r = 0;

    for (struct slice name, test; r == 0 && json_next_member(&members, &name, &test);) {
        size_t i = 0;

        while (i < EXCLUSION_COUNT && !json_string_is(name, slice_cstr(exclusion_names[i]))) {
            i++;
        }
        if (i == EXCLUSION_COUNT || conditions[i].len != 0) {
            r = err_set(e, ERR_INVALID_REQUEST,
                        "exclude can have only hosts, paths, countries and persons");
        } else if (i == EXCLUDED_HOSTS) {
            struct filter f = {.subject = "lower(text)", .mode = FILTER_ANY, .kind = FILTER_HOST};

            r = filter_put(call, &conditions[i], &f, test, e);
        } else if (i == EXCLUDED_COUNTRIES) {
            struct filter f = {
                .subject = "text", .mode = FILTER_ANY, .kind = FILTER_EXCLUDED_COUNTRY};

            r = filter_put(call, &conditions[i], &f, test, e);
        } else if (i == EXCLUDED_PATHS) {
            r = put_excluded_paths(call, &conditions[i], test, groups, e);
        } else if (json_type_of(test) == JSON_OBJECT) {
            r = filter_put_profile(call, &conditions[i], FILTER_ANY, test, e);
        } else {
            r = err_set(e, ERR_INVALID_REQUEST,
                        "persons in exclude must be an object of profile values, as in "
                        "{\"email\":{\"contains\":\"@example.com\"}}");
        }
    }
    return r;
}

int filter_refuse_orphans(struct call *call, struct slice groups, struct err *e)
{
    const struct project *project = call_project(call);
    const struct input *exclude = call_input(call, "exclude");

    if (project == nullptr || project->page_groups == nullptr) {
        return 0;
    }
    struct json_iter patterns = json_iter_array(slice_cstr(project->page_groups));
    struct slice rules = exclude->given ? exclude->text : stored_exclusions(call);

    for (struct slice pattern; json_next_element(&patterns, &pattern);) {
        if (call_unescape(call, pattern, &pattern, e) != 0) {
            return e->code;
        }
        /* A pattern without a placeholder is a path too. */
        bool is_path = strstr(pattern.ptr, "/*") == nullptr && strstr(pattern.ptr, "/:") == nullptr;
        if (!is_path && excludes_path(rules, pattern) && !has_text(groups, pattern)) {
            return err_set(e, ERR_CONFLICT,
                           "an exclusion names the page group %s, and would exclude nothing "
                           "without it; remove that exclusion first, or keep the group",
                           pattern.ptr);
        }
    }
    return 0;
}

static bool is_blank(struct call *call, struct slice json)
{
    struct slice text;

    return json_type_of(json) == JSON_STRING &&
           call_unescape(call, json, &text, &(struct err){0}) == 0 && slice_trim(text).len == 0;
}

/* `values` is a text, a list or a number. */
static bool has_blank(struct call *call, struct slice values)
{
    if (json_type_of(values) != JSON_ARRAY) {
        return is_blank(call, values);
    }
    struct json_iter elements = json_iter_array(values);
    bool found = false;

    for (struct slice value; !found && json_next_element(&elements, &value);) {
        found = is_blank(call, value);
    }
    return found;
}

/* A test without operators is the same as its operator `is`. Returns false if there is none. */
static bool find_rule(struct slice rules, struct slice name, struct slice *out)
{
    if (json_type_of(rules) == JSON_OBJECT) {
        return json_member(rules, name, out);
    }
    *out = rules;
    return slice_eq(name, SLICE("is"));
}

int filter_refuse_blank(struct call *call, struct slice rules, struct slice stored, struct err *e)
{
    static const char cause[] = "an exclusion cannot have a blank text or name";
    struct slice known;

    if (json_type_of(rules) != JSON_OBJECT) {
        bool is_stored = find_rule(stored, SLICE("is"), &known) && has_blank(call, known);

        return has_blank(call, rules) && !is_stored ? err_set(e, ERR_INVALID_REQUEST, "%s", cause)
                                                    : 0;
    }
    struct json_iter members = json_iter_object(rules);
    int r = 0;

    for (struct slice name, rule; r == 0 && json_next_member(&members, &name, &rule);) {
        if (filter_read_name(call, &name, e) != 0) {
            return e->code;
        }
        if (find_rule(stored, name, &known)) {
            r = filter_refuse_blank(call, rule, known, e);
        } else if (slice_trim(name).len != 0) {
            r = filter_refuse_blank(call, rule, SLICE("{}"), e);
        } else {
            r = err_set(e, ERR_INVALID_REQUEST, "%s", cause);
        }
    }
    return r;
}
