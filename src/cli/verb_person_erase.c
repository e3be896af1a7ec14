/* tallyman person erase and event erase: request erasures, and follow them to their reports. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/text.h"
#include "cli/command.h"
#include "cli/missed_users.h"
#include "cli/verbs.h"
#include "os/os.h"
#include "os/text_file.h"
#include "term/pause.h"
#include "json/write.h"

#define POLL_MS        100
#define LIST_BYTES_MAX (16u << 20)
#define UNHIDDEN_MAX   500 /* half of what the server takes for a project */

struct erasure {
    const char *user;
    char id[32];
    bool matched, had_events; /* known once it is hidden */
};

/* The erasures of one command. Those before each position have got that far. */
struct batch {
    struct command *c;
    struct erasure *erasures;
    size_t count, requested, hidden;
    size_t matched;                /* of those that are hidden */
    struct client_answer accepted; /* the response to the latest request */
    struct buf left;               /* the distinct places that the reports leave, as JSON objects */
    char step[32], waiting_for[200]; /* as last seen, so that shared news is printed once */
    bool printed_note;
};

static uint64_t number(struct slice object, const char *name)
{
    uint64_t value;

    return json_u64(api_text(object, name), &value) ? value : 0;
}

static bool has_state(struct slice body, const char *state)
{
    return slice_eq(api_text(body, "state"), slice_cstr(state));
}

static bool is_true(struct slice body, const char *name)
{
    return slice_eq(api_text(body, name), SLICE("true"));
}

/* Prints what has changed since *deleted was counted, and returns whether that is progress.
 * Removing the bytes may take any time. */
static bool note_progress(struct batch *b, struct slice body, uint64_t *deleted)
{
    const char *verb = b->c->target.verb;
    char step[sizeof b->step] = "", waiting_for[sizeof b->waiting_for] = "";

    (void)json_member_text(body, SLICE("step"), step, sizeof step);
    if (!json_member_text(body, SLICE("waiting_for"), waiting_for, sizeof waiting_for)) {
        waiting_for[0] = '\0';
    }
    bool moved = strcmp(step, b->step) != 0, grew = number(body, "deleted") != *deleted;
    *deleted = number(body, "deleted");
    if (grew && b->count == 1 && b->hidden == 0) {
        output_error(verb, "deletions accepted so far: %llu", (unsigned long long)*deleted);
    }
    if (waiting_for[0] != '\0' && strcmp(waiting_for, b->waiting_for) != 0) {
        output_error(verb, "waiting: %s", waiting_for);
    }
    struct slice note = api_text(body, "note");
    if (note.len != 0 && !b->printed_note && b->hidden == b->count) {
        output_error(verb, "%.*s", (int)note.len, note.ptr);
        b->printed_note = true;
    }
    memcpy(b->step, step, sizeof step);
    memcpy(b->waiting_for, waiting_for, sizeof waiting_for);
    return moved || grew || (is_true(body, "hidden") && waiting_for[0] == '\0');
}

/* Waits until the erasure is done or, if it is the next to be hidden, until then. After EXIT_DONE,
 * *report is the erasure, and must be freed. Erasures take turns, so each gets a second more. */
static int follow(struct batch *b, size_t index, struct client_answer *report)
{
    struct command *c = b->c;
    struct command get = {.op = operation_find("get-user-erasure"), .target = c->target};
    const char *id = b->erasures[index].id;
    bool hiding = index == b->hidden;
    uint64_t patience_ns = (c->target.timeout_s + MIN(b->count - 1, UNHIDDEN_MAX)) * NS_PER_S;
    uint64_t deadline_ns = os_clock_mono_ns() + patience_ns, deleted = 0;
    const char *state = b->erasures[index].matched ? "the user is hidden, but the bytes remain"
                                                   : "the erasure is incomplete";
    int code;

    *command_value(&get, "id") = *command_value(c, "id");
    *command_value(&get, "erasure_id") = id;
    while ((code = command_send(&get, report)) == EXIT_DONE) {
        struct slice body = buf_slice(&report->body);
        bool blocked = has_state(body, "blocked");

        if (note_progress(b, body, &deleted)) {
            deadline_ns = os_clock_mono_ns() + patience_ns;
        }
        if (hiding ? is_true(body, "hidden") : has_state(body, "done")) {
            return EXIT_DONE;
        }
        client_answer_free(report);
        if (blocked) {
            return command_fail(c, EXIT_FAILED, "%s; fix the cause and run it again", state);
        }
        if (os_clock_mono_ns() >= deadline_ns) {
            code = EXIT_FAILED;
            break;
        }
        pause_ms(POLL_MS);
    }
    return command_fail(c, code,
                        "%s, and the server continues it; see `tallyman status` and `tallyman "
                        "person erasure %s %s`",
                        state, *command_value(c, "id"), id);
}

static bool print_places(struct slice rows)
{
    const struct field *places = operation_find("get-user-erasure")->output;

    while (strcmp(places->name, "places") != 0) {
        places++;
    }
    return command_print_table(places->members, rows);
}

static void print_counts(struct slice body)
{
    struct slice id = api_text(body, "erasure_id");

    output_printf("events deleted: %llu, rejected events removed: %llu\n",
                  (unsigned long long)number(body, "deleted"),
                  (unsigned long long)number(body, "rejected_removed"));
    output_printf("erasure %.*s is done; ids searched: %llu\n", (int)id.len, id.ptr,
                  (unsigned long long)number(body, "ids"));
}

/* As a JSON string, which shows the quotes and spaces that a list may have added to an ID. */
static const char *quote_user(struct buf *out, const char *user)
{
    json_put_string(out, slice_cstr(user));
    buf_put_char(out, '\0');
    if (out->failed) {
        return "?";
    }
    output_mask_controls(out->ptr, out->len - 1);
    return out->ptr;
}

static void print_result_line(const struct erasure *x, struct slice body)
{
    struct buf user = {0};

    output_printf("%s: ", quote_user(&user, x->user));
    if (x->matched) {
        output_printf("events deleted: %llu, rejected events removed: %llu",
                      (unsigned long long)number(body, "deleted"),
                      (unsigned long long)number(body, "rejected_removed"));
    } else {
        output_printf("matched nothing");
    }
    output_printf(" (erasure %s)\n", x->id);
    buf_free(&user);
}

static void name_unmatched(const struct batch *b)
{
    for (size_t i = 0; i < b->count; i++) {
        if (!b->erasures[i].matched) {
            struct buf user = {0};

            output_error(b->c->target.verb,
                         "nothing matches %s: no events have this ID, and no profile",
                         quote_user(&user, b->erasures[i].user));
            buf_free(&user);
        }
    }
}

/* An ID that matches nothing may be right: an erasure may be repeated, or precede an import. */
static void announce_hidden(const struct batch *b, bool physical)
{
    const char *verb = b->c->target.verb;
    char subject[80] = "the user is";

    if (b->matched < b->count) {
        name_unmatched(b);
        output_error(verb,
                     "such an ID hides nobody. Unless the user is already erased, find their "
                     "distinct ID with `tallyman person search %s TEXT`. Quotes, spaces and commas "
                     "count as part of an ID",
                     *command_value(b->c, "id"));
    }
    if (!physical) {
        return;
    }
    if (b->matched == 0) {
        output_error(verb, "the server still removes the bytes of earlier deletions. That can take "
                           "minutes, and goes on if you stop this command");
        return;
    }
    if (b->count > 1) {
        (void)snprintf(subject, sizeof subject, "%zu of %zu users %s", b->matched, b->count,
                       b->matched == 1 ? "is" : "are");
    }
    output_error(verb,
                 "%s hidden from all queries. Removing the bytes can take minutes, and goes on if "
                 "you stop this command. A backup that starts before the erasure is done can still "
                 "hold their data",
                 subject);
}

/* The reports of many erasures are nearly the same, so only what they leave is printed, once.
 * The same goes for one that matched nothing, and so has removed nothing of its user. */
static void collect_places(struct batch *b, struct slice report)
{
    struct json_iter it = json_iter_array(api_text(report, "places"));

    for (struct slice place; json_next_element(&it, &place);) {
        struct slice state = api_text(place, "state");
        bool leaves = slice_eq(state, SLICE("kept")) || slice_eq(state, SLICE("pending"));

        if (leaves &&
            (b->left.len == 0 || memmem(b->left.ptr, b->left.len, place.ptr, place.len) == NULL)) {
            buf_put_char(&b->left, b->left.len == 0 ? '[' : ',');
            buf_put_slice(&b->left, place);
        }
    }
}

static void name_other_ids(struct command *c, struct slice report, struct slice names)
{
    struct json_iter it = json_iter_array(api_text(report, "places"));

    for (struct slice place; json_next_element(&it, &place);) {
        if (slice_eq(api_text(place, "place"), SLICE("other_ids"))) {
            output_error(c->target.verb,
                         "other ids of this person, whose events stay: %llu %.*s; to erase them, "
                         "run `tallyman person erase %s` with the same id",
                         (unsigned long long)number(place, "count"), (int)names.len,
                         names.len != 0 ? names.ptr : "", *command_value(c, "id"));
        }
    }
}

static int request_next(struct batch *b)
{
    struct erasure *x = &b->erasures[b->requested];

    client_answer_free(&b->accepted);
    *command_value(b->c, "user") = x->user;
    int code = command_send(b->c, &b->accepted);
    if (code != EXIT_DONE) {
        b->accepted = (struct client_answer){0};
        return code;
    }
    (void)json_member_text(buf_slice(&b->accepted.body), SLICE("erasure_id"), x->id, sizeof x->id);
    b->requested++;
    return EXIT_DONE;
}

static int await_hidden(struct batch *b)
{
    struct client_answer report;
    int code = follow(b, b->hidden, &report);

    if (code != EXIT_DONE) {
        return code;
    }
    struct slice body = buf_slice(&report.body);
    b->erasures[b->hidden].matched = is_true(body, "matched");
    b->erasures[b->hidden].had_events = number(body, "deleted") != 0;
    b->matched += b->erasures[b->hidden].matched;
    if (++b->hidden == b->count) {
        announce_hidden(b, is_true(body, "physical"));
    }
    client_answer_free(&report);
    return EXIT_DONE;
}

static int await_report(struct batch *b, size_t index)
{
    struct command *c = b->c;
    struct client_answer report;
    int code = follow(b, index, &report);

    if (code != EXIT_DONE) {
        return code;
    }
    struct slice body = buf_slice(&report.body);
    if (c->json) {
        api_print_json(NULL, body);
    } else if (b->count > 1) {
        print_result_line(&b->erasures[index], body);
        collect_places(b, body);
    } else {
        print_counts(body);
        if (b->matched == 0) {
            collect_places(b, body);
        } else if (!print_places(api_text(body, "places"))) {
            code = command_fail(c, EXIT_FAILED, "the server's response is malformed");
        }
    }
    name_other_ids(c, body,
                   b->count == 1 ? api_text(buf_slice(&b->accepted.body), "other_ids") : SLICE(""));
    client_answer_free(&report);
    return code;
}

/* An email address can match a rejected entry, and still miss its user. */
static int check_unmatched(const struct batch *b)
{
    const char *by = *command_value(b->c, "by");

    if (by != nullptr && strcmp(by, "person_id") == 0) {
        return EXIT_DONE; /* the server refuses an unknown one */
    }
    struct slice *ids = calloc(b->count, sizeof *ids);
    size_t count = 0;

    if (ids == nullptr) {
        return command_fail(b->c, EXIT_FAILED, "out of memory");
    }
    for (size_t i = 0; i < b->count; i++) {
        if (!b->erasures[i].had_events) {
            ids[count++] = slice_cstr(b->erasures[i].user);
        }
    }
    int code = missed_users_report(b->c, ids, count);
    free(ids);
    return code;
}

/* All are requested before any pass is waited for, so that they share one. */
static int erase_batch(struct batch *b)
{
    int code = EXIT_DONE;

    while (code == EXIT_DONE && b->hidden < b->count) {
        bool has_room = b->requested < b->count && b->requested - b->hidden < UNHIDDEN_MAX;

        code = has_room ? request_next(b) : await_hidden(b);
    }
    if (b->count > 1 && b->requested < b->count) {
        output_error(b->c->target.verb,
                     "the server erases the first %zu of %zu users; \"%.200s\" and those after it "
                     "were not accepted",
                     b->requested, b->count, b->erasures[b->requested].user);
    }
    for (size_t i = 0; code == EXIT_DONE && i < b->count; i++) {
        code = await_report(b, i);
    }
    if (code == EXIT_DONE && b->left.len != 0) {
        buf_put_char(&b->left, ']');
        if (b->left.failed || !print_places(buf_slice(&b->left))) {
            code = command_fail(b->c, EXIT_FAILED, "the server's response is malformed");
        }
    }
    if (code == EXIT_DONE && b->count > 1) {
        output_error(b->c->target.verb, "users erased: %zu of %zu; IDs that matched nothing: %zu",
                     b->matched, b->count, b->count - b->matched);
        name_unmatched(b);
    }
    return code != EXIT_DONE ? code : check_unmatched(b);
}

static int by_position(const void *left, const void *right)
{
    const struct erasure *a = left, *b = right;

    return (a->user > b->user) - (a->user < b->user);
}

static int by_user(const void *left, const void *right)
{
    const struct erasure *a = left, *b = right;
    int order = strcmp(a->user, b->user);

    return order != 0 ? order : by_position(a, b);
}

/* Keeps the first of each user, in their order. The texts are all in one buffer. */
static void drop_duplicates(struct batch *b)
{
    size_t kept = 1;

    qsort(b->erasures, b->count, sizeof *b->erasures, by_user);
    for (size_t i = 1; i < b->count; i++) {
        if (strcmp(b->erasures[i].user, b->erasures[kept - 1].user) != 0) {
            b->erasures[kept++] = b->erasures[i];
        }
    }
    b->count = kept;
    qsort(b->erasures, b->count, sizeof *b->erasures, by_position);
}

/* `users` has the text of each, followed by a NUL. */
static int erase_all(struct command *c, const struct buf *users)
{
    struct batch b = {.c = c};

    for (size_t at = 0; at < users->len; at++) {
        b.count += users->ptr[at] == '\0';
    }
    if (b.count == 0 && !users->failed) {
        return command_fail(c, EXIT_USAGE, "standard input lists no user");
    }
    b.erasures = users->failed ? NULL : calloc(b.count, sizeof *b.erasures);
    if (b.erasures == NULL) {
        return command_fail(c, EXIT_FAILED, "out of memory");
    }
    const char *user = users->ptr;
    for (size_t i = 0; i < b.count; i++, user += strlen(user) + 1) {
        b.erasures[i].user = user;
    }
    drop_duplicates(&b);
    int code = erase_batch(&b);
    client_answer_free(&b.accepted);
    buf_free(&b.left);
    free(b.erasures);
    return code;
}

static int read_list(struct command *c, struct buf *users)
{
    struct buf text = {0};
    struct err e = {0};
    int r = text_file_load_fd(STDIN_FILENO, "standard input", LIST_BYTES_MAX, &text, &e);

    if (r == 0 && text.len != 0 && memchr(text.ptr, '\0', text.len) != NULL) {
        r = err_set(&e, ERR_INVALID_ENCODING,
                    "standard input has a NUL byte; list one user on each line");
    }
    size_t bad;
    if (r == 0 && !utf8_valid(buf_slice(&text), &bad)) {
        r = err_set(&e, ERR_INVALID_ENCODING,
                    "standard input is not UTF-8 at byte %zu; save the list as UTF-8", bad + 1);
    }
    for (size_t i = 0; i < text.len; i++) {
        text.ptr[i] = text.ptr[i] == '\r' ? '\n' : text.ptr[i];
    }
    for (struct slice rest = buf_slice(&text); r == 0 && rest.len != 0;) {
        struct slice line = text_take_until(&rest, '\n');

        if (line.len != 0) {
            buf_put_slice(users, line);
            buf_put_char(users, '\0');
        }
    }
    buf_free(&text);
    return r == 0 ? EXIT_DONE : command_fail(c, EXIT_USAGE, "%s", e.text);
}

static const char *user_operand(struct command *c, unsigned index)
{
    return index == 0 ? *command_value(c, "user") : c->more_operands[index - 1];
}

static int erase_users(struct command *c)
{
    struct buf users = {0};
    int code = EXIT_DONE;

    for (unsigned i = 0; code == EXIT_DONE && i <= c->more_count; i++) {
        const char *user = user_operand(c, i);

        if (strcmp(user, "-") == 0) {
            code = read_list(c, &users);
        } else {
            buf_put(&users, user, strlen(user) + 1);
        }
    }
    code = code != EXIT_DONE ? code : erase_all(c, &users);
    buf_free(&users);
    return code;
}

static int erase_events(struct command *c)
{
    const char *distinct_id = *command_value(c, "distinct_id");
    const char *person_id = *command_value(c, "person_id");
    const char *by = distinct_id != NULL ? "distinct_id" : "person_id";
    const char **user = command_value(c, by);
    struct command job = {.op = operation_find("erase-user"), .target = c->target, .json = c->json};

    if ((distinct_id == NULL) == (person_id == NULL)) {
        return command_fail(c, EXIT_USAGE, "either --distinct-id or --person-id is required");
    }
    for (size_t i = 0; operation_input(c->op, i) != NULL; i++) {
        if (c->values[i] != NULL && &c->values[i] != user) {
            *command_value(&job, operation_input(c->op, i)->name) = c->values[i];
        }
    }
    *command_value(&job, "by") = by;
    struct buf users = {0};
    buf_put(&users, *user, strlen(*user) + 1);
    int code = erase_all(&job, &users);
    buf_free(&users);
    return code;
}

/* Names the distinct IDs that are linked to `user`, since the erasure reaches all of them. */
static void show_linked_ids(struct command *c, const char *user)
{
    struct command find = {
        .op = operation_find("find-person"), .target = c->target, .tolerated_404 = "no_person"};
    struct client_answer response = {0};

    *command_value(&find, "id") = *command_value(c, "id");
    *command_value(&find, "distinct_id") = user;
    *command_value(&find, "limit") = "50";
    if (command_send(&find, &response) != EXIT_DONE) {
        output_error(c->target.verb, "cannot list the linked IDs; any that exist are erased too");
        return;
    }
    if (response.status == 404) {
        output_error(c->target.verb, "\"%s\" has no person, so only events with this ID are erased",
                     user);
    }
    struct json_iter ids = json_iter_array(api_text(buf_slice(&response.body), "distinct_ids"));
    for (struct slice id; json_next_element(&ids, &id);) {
        output_error(c->target.verb, "erases the events of %.*s", (int)id.len, id.ptr);
    }
    if (api_text(buf_slice(&response.body), "next_after").len > 0) {
        output_error(c->target.verb, "and of further IDs, which `tallyman person find` lists");
    }
    client_answer_free(&response);
}

static int explain_user(struct command *c, bool confirmed)
{
    const char *by = *command_value(c, "by");

    if (confirmed || (by != NULL && strcmp(by, "distinct_id") == 0)) {
        return EXIT_DONE;
    }
    for (unsigned i = 0; i <= c->more_count; i++) {
        if (strcmp(user_operand(c, i), "-") != 0) {
            show_linked_ids(c, user_operand(c, i));
        }
    }
    return EXIT_DONE;
}

static int explain_events(struct command *c, bool confirmed)
{
    if (!confirmed && command_has(c, "person_id")) {
        show_linked_ids(c, *command_value(c, "person_id"));
    }
    return EXIT_DONE;
}

const struct command_style person_erase_styles[] = {
    {.operation = "event erase",
     .run = erase_events,
     .explain = explain_events,
     .help = "`event erase --distinct-id` leaves the person's other IDs; `tallyman person erase` "
             "erases them\nall. Both wait until the erasure is done, and are safe to run again.\n"},
    {.operation = "erase-user",
     .run = erase_users,
     .explain = explain_user,
     .repeats_operand = true,
     .help =
         "`person erase` takes several users, or - for a list on standard input, one on each "
         "line.\nThey share the work of removing the bytes. Exit code 4 means that an ID matched\n"
         "nothing, but resembles the ID or email address of a user who remains.\n"},
    {0}};
