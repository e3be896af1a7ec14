/* filter: a report's test of one value, from JSON to SQL.
 *
 * A test is a text, a list of texts, or an object whose members are operators with either.
 * The operators gt, gte, lt and lte take one number. */
#ifndef API_OPERATIONS_FILTER_H
#define API_OPERATIONS_FILTER_H

#include "api/call.h"

#define FILTER_FORMS \
    "Or a list, or {\"is_not\":...}, also with contains, starts_with, gt, gte, lt and lte"

enum filter_mode {
    FILTER_ALL, /* all operators must hold */
    FILTER_ANY, /* one must hold, and an empty subject never matches */
    FILTER_ONE  /* there must be one operator. Its negation is left to the caller. */
};

/* Values that the subject can never have are refused. */
enum filter_kind {
    FILTER_TEXT,
    FILTER_HOST,
    FILTER_CHANNEL,
    FILTER_EXCLUDED_PATH,
    FILTER_EXCLUDED_COUNTRY
};

struct filter {
    const char *subject;
    const char *others[2];     /* optional: it is enough that one of these has the value */
    struct slice groups;       /* for FILTER_EXCLUDED_PATH: the page groups, as a JSON array */
    struct slice stored_rules; /* likewise: the exclusions so far, whose paths can stay */
    enum filter_mode mode;
    enum filter_kind kind;
    bool of_pages; /* only a value with ? or = is compared with a page's query */
    bool negated;  /* the result of FILTER_ONE */
};

/* Appends a condition in parentheses. The subjects are copied as they are. */
int filter_put(struct call *call, struct buf *sql, struct filter *f, struct slice test,
               struct err *e) MUST_CHECK;
/* The kinds of comparison in a test that filter_put has accepted, as a set that is never empty. */
enum { TEST_EXACT = 1, TEST_PARTIAL = 2, TEST_NUMERIC = 4 };
unsigned filter_test_kinds(struct slice test);
/* Unescapes a name from json_next_member. */
int filter_read_name(struct call *call, struct slice *name, struct err *e) MUST_CHECK;
/* Appends the value of `key` in the JSON column `json`, as text. */
void filter_put_property(struct buf *sql, const char *json, struct slice key);
/* Appends a condition on the JSON text `profile`, from an object of tests by name. */
int filter_put_profile(struct call *call, struct buf *sql, enum filter_mode mode,
                       struct slice tests, struct err *e) MUST_CHECK;

/* What a project leaves out of its reports, as conditions on `text` or `profile`. */
enum exclusion {
    EXCLUDED_HOSTS,
    EXCLUDED_PATHS,
    EXCLUDED_PERSONS,
    EXCLUDED_COUNTRIES,
    EXCLUSION_COUNT
};
extern const char *const exclusion_names[];
/* A condition stays empty if `rules` has none of its kind. The caller frees them in any case.
 * New rules are checked against `groups`, a JSON array of page groups. Pass NULL for stored rules,
 * which may name a group that no longer exists. */
int filter_read_exclusions(struct call *call, struct slice rules, const struct slice *groups,
                           struct buf conditions[EXCLUSION_COUNT], struct err *e) MUST_CHECK;
/* Refuses new page `groups` that lack one which an exclusion names: the request's `exclude`, or
 * else the project's. */
int filter_refuse_orphans(struct call *call, struct slice groups, struct err *e) MUST_CHECK;
/* Refuses a blank text or name in `rules`, which filter_read_exclusions has accepted, unless the
 * project's `stored` rules have one in the same place. So those can be edited around it. */
int filter_refuse_blank(struct call *call, struct slice rules, struct slice stored,
                        struct err *e) MUST_CHECK;

#endif
