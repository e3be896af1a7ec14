/* tallyman person erase and event erase: request an erasure, and follow it to its report. */
#include <stdio.h>

#include "base/ensure.h"
#include "cli/command.h"
#include "cli/verbs.h"
#include "os/os.h"
#include "term/pause.h"

#define POLL_MS 100

struct progress {
    uint64_t deleted, deadline_ns;
    char step[32], waiting_for[200];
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

/* Prints what has changed. Returns false once the erasure is blocked, or has made no progress
 * within the timeout. Rewriting files may take any time. */
static bool note_progress(const struct command *c, struct slice body, struct progress *p)
{
    struct progress now = {.deleted = number(body, "deleted"), .deadline_ns = p->deadline_ns};

    (void)json_member_text(body, SLICE("step"), now.step, sizeof now.step);
    if (!json_member_text(body, SLICE("waiting_for"), now.waiting_for, sizeof now.waiting_for)) {
        now.waiting_for[0] = '\0';
    }
    bool rewriting = strncmp(now.step, "replaced_", strlen("replaced_")) == 0;
    bool moved = strcmp(now.step, p->step) != 0;
    if (now.deleted != p->deleted) {
        output_error(c->target.verb, "deletions accepted so far: %llu",
                     (unsigned long long)now.deleted);
    }
    if (now.waiting_for[0] != '\0' && strcmp(now.waiting_for, p->waiting_for) != 0) {
        output_error(c->target.verb, "waiting: %s", now.waiting_for);
    } else if (moved && rewriting) {
        output_error(c->target.verb, "removing the %s from ClickHouse's files",
                     strcmp(now.step, "replaced_rows") == 0 ? "rows" : "replaced parts");
    }
    if (moved || now.deleted != p->deleted || (rewriting && now.waiting_for[0] == '\0')) {
        now.deadline_ns = os_clock_mono_ns() + c->target.timeout_s * NS_PER_S;
    }
    *p = now;
    return !has_state(body, "blocked") && os_clock_mono_ns() < p->deadline_ns;
}

/* After EXIT_DONE, *report is the finished erasure, and must be freed. */
static int follow(struct command *c, const char *id, struct client_answer *report)
{
    struct command get = {.op = operation_find("get-user-erasure"), .target = c->target};
    struct progress progress = {0};
    int code;

    *command_value(&get, "id") = *command_value(c, "id");
    *command_value(&get, "erasure_id") = id;
    while ((code = command_send(&get, report)) == EXIT_DONE) {
        bool continues = note_progress(c, buf_slice(&report->body), &progress);

        if (has_state(buf_slice(&report->body), "done")) {
            return EXIT_DONE;
        }
        bool blocked = has_state(buf_slice(&report->body), "blocked");
        client_answer_free(report);
        if (blocked) {
            return command_fail(c, EXIT_FAILED,
                                "the erasure is incomplete; fix the cause and run it again");
        }
        if (!continues) {
            code = EXIT_FAILED;
            break;
        }
        pause_ms(POLL_MS);
    }
    return command_fail(c, code,
                        "the erasure is incomplete, and the server continues it; see `tallyman "
                        "status` and `tallyman person erasure %s %s`",
                        *command_value(c, "id"), id);
}

static bool print_report(struct slice body)
{
    const struct field *places = operation_find("get-user-erasure")->output;
    struct slice id = api_text(body, "erasure_id");

    while (strcmp(places->name, "places") != 0) {
        places++;
    }
    output_printf("events deleted: %llu, rejected events removed: %llu\n",
                  (unsigned long long)number(body, "deleted"),
                  (unsigned long long)number(body, "rejected_removed"));
    output_printf("erasure %.*s is done; ids searched: %llu\n", (int)id.len, id.ptr,
                  (unsigned long long)number(body, "ids"));
    return command_print_table(places->members, api_text(body, "places"));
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

static int erase_user(struct command *c)
{
    struct client_answer accepted, report;
    char id[32] = "";
    int code = command_send(c, &accepted);

    if (code != EXIT_DONE) {
        return code;
    }
    (void)json_member_text(buf_slice(&accepted.body), SLICE("erasure_id"), id, sizeof id);
    code = follow(c, id, &report);
    if (code == EXIT_DONE) {
        struct slice body = buf_slice(&report.body);

        if (c->json) {
            api_print_json(NULL, body);
        } else if (!print_report(body)) {
            code = command_fail(c, EXIT_FAILED, "the server's response is malformed");
        }
        if (number(body, "deleted") == 0) {
            output_error(c->target.verb, "no events have this ID; if you expected some, find the "
                                         "user's distinct ID with `tallyman person search`");
        }
        name_other_ids(c, body, api_text(buf_slice(&accepted.body), "other_ids"));
        client_answer_free(&report);
    }
    client_answer_free(&accepted);
    return code;
}

const struct operation *command_event_erase(void)
{
    static struct field input[COMMAND_INPUTS_MAX] = {
        FIELD(TEXT, "distinct_id", "The user whose events are deleted", .optional = true),
        FIELD(TEXT, "person_id", "Or a person's UUID, to erase all of its ids", .optional = true)};
    static struct operation form;
    const struct operation *job = operation_find("erase-user");
    size_t count = 2;

    for (const struct field *f = job->input; f->name != NULL; f++) {
        if (strcmp(f->name, "user") != 0 && strcmp(f->name, "by") != 0) {
            ensure(count + 1 < COMMAND_INPUTS_MAX);
            input[count++] = *f;
        }
    }
    form = *job;
    form.id = form.command = "event erase";
    form.summary = EVENT_ERASE_SUMMARY;
    form.input = input;
    return &form;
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
    *command_value(&job, "user") = *user;
    *command_value(&job, "by") = by;
    return erase_user(&job);
}

static bool print_persons(struct slice body)
{
    return command_print_table(operation_find("list-persons")->output->members,
                               api_text(body, "persons"));
}

/* Standard output has only the table; undelivered events are a warning, as for a report. */
static int list_persons(struct command *c)
{
    struct client_answer response;
    int code = command_send(c, &response);

    if (code == EXIT_DONE) {
        struct slice body = buf_slice(&response.body);

        code = command_print(c, body);
        query_warn_if_stale(c, api_text(body, "delivery"));
        client_answer_free(&response);
    }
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

static void explain_user(struct command *c, bool confirmed)
{
    const char *by = *command_value(c, "by");

    if (!confirmed && (by == NULL || strcmp(by, "distinct_id") != 0)) {
        show_linked_ids(c, *command_value(c, "user"));
    }
}

static void explain_events(struct command *c, bool confirmed)
{
    if (!confirmed && command_has(c, "person_id")) {
        show_linked_ids(c, *command_value(c, "person_id"));
    }
}

const struct command_style event_styles[] = {
    {.operation = "event erase",
     .run = erase_events,
     .explain = explain_events,
     .help = "`event erase --distinct-id` leaves the person's other IDs; `tallyman person erase` "
             "erases them\nall. Both wait until the erasure is done, and are safe to run again.\n"},
    {.operation = "list-persons", .run = list_persons, .print = print_persons},
    {.operation = "erase-user", .run = erase_user, .explain = explain_user},
    {0}};
