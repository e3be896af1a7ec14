/* tallyman artifact: what a server knows of an uploaded file, one line a fact: accepted, delivered,
 * verified, with times and places. With --wait it asks until the file is verified at its
 * destination, until it is parked (a person must look), or until the time is over; the exit code is
 * 1 unless it is verified. */
#include "cli/command.h"
#include "os/os.h"
#include "term/pause.h"

#define NAME_WIDTH    10
#define PAUSE_MS      250
#define DELETE_WAIT_S 60
#define EXPLAIN_POLLS 12 /* after this many polls, a waiting deletion prints its reason */

static bool waits;
static uint64_t wait_s; /* 0: for as long as it takes */

static void print_name(const char *name)
{
    output_printf("%-*s ", NAME_WIDTH, name);
}

static bool object_member(struct slice object, const char *name, struct slice *out)
{
    return json_member(object, slice_cstr(name), out) && json_type_of(*out) == JSON_OBJECT;
}

static bool has(struct slice object, const char *name)
{
    struct slice value;
    return json_member(object, slice_cstr(name), &value) && json_type_of(value) != JSON_NULL;
}

static void print_accepted(struct slice artifact)
{
    struct slice accepted;
    struct slice upload;
    print_name("accepted");
    if (object_member(artifact, "accepted", &accepted)) {
        api_print(accepted, "{at}  {size_bytes} bytes, {checksum}\n");
        print_name("");
        api_print(accepted, "{receipt_id} of {issuer}\n");
        return;
    }
    output_put(SLICE("no\n"));
    if (object_member(artifact, "upload", &upload)) {
        struct slice length;
        bool known =
            json_member(upload, SLICE("length"), &length) && json_type_of(length) != JSON_NULL;
        print_name("upload");
        api_print(upload,
                  known ? "{offset} of {length} bytes" : "{offset} bytes, length not declared yet");
        api_print(upload, ", kept until {expires_at}\n");
    }
}

static void print_files(struct slice delivery)
{
    struct slice files;
    struct slice file;
    if (!json_member(delivery, SLICE("files"), &files) || json_type_of(files) != JSON_ARRAY) {
        return;
    }
    struct json_iter it = json_iter_array(files);
    while (json_next_element(&it, &file)) {
        print_name("");
        api_print(delivery, "{sink}: {identifier}/");
        api_print(file, "{name}  {size} bytes, md5 {md5}\n");
    }
}

/* How far a delivery has come that is not done. */
static void print_state(struct slice delivery)
{
    api_print(delivery, "{state}, attempts {attempts}");
    if (has(delivery, "next_attempt_at")) {
        api_print(delivery, ", next at {next_attempt_at}");
    }
    output_put(SLICE("\n"));
    struct slice hold;
    if (object_member(delivery, "hold", &hold)) {
        print_name("");
        api_print(hold, "held until {until} after a failure (scope: {scope})");
        api_print(hold, has(hold, "error") ? ": {error}\n" : "\n");
    }
    static const char *const reasons[] = {"error", "way_out"};
    for (size_t i = 0; i < sizeof reasons / sizeof *reasons; i++) {
        if (has(delivery, reasons[i])) {
            print_name("");
            api_print_member(delivery, reasons[i]);
            output_put(SLICE("\n"));
        }
    }
}

static void print_delivery(struct slice artifact)
{
    struct slice delivery;
    if (object_member(artifact, "adopted", &delivery)) {
        print_name("delivered");
        api_print(delivery, "{delivered_at} by Canner\n");
        print_name("");
        api_print(delivery, "{sink}: {identifier}/{name}");
        api_print(delivery, has(delivery, "offset") ? " at offset {offset}\n" : "\n");
        return;
    }
    if (!object_member(artifact, "delivery", &delivery)) {
        print_name("delivered");
        output_put(SLICE("no\n"));
        if (has(artifact, "delivery_error")) {
            print_name("");
            api_print(artifact, "{delivery_error}\n");
        }
        return;
    }
    print_name("delivered");
    if (has(delivery, "sent_at")) {
        api_print(delivery, "{sent_at}\n");
    } else {
        print_state(delivery);
    }
    print_files(delivery);
    if (has(delivery, "location")) {
        print_name("");
        api_print(delivery, "in {location}\n");
    }
    print_name("verified");
    if (has(delivery, "verified_at")) {
        api_print(delivery, "{verified_at}\n");
    } else if (has(delivery, "sent_at")) {
        print_state(delivery);
    } else {
        output_put(SLICE("no\n"));
    }
    if (has(delivery, "retry_pending")) {
        print_name("retry");
        output_put(SLICE("requested; the state above may change\n"));
    }
}

static void print_purge(struct slice local)
{
    if (has(local, "purged_at")) {
        api_print(local, ", gone since {purged_at}");
    } else if (has(local, "purge_after")) {
        api_print(local, ", kept until {purge_after}");
    }
    if (has(local, "purge_error")) {
        output_put(SLICE("\n"));
        print_name("");
        api_print_member(local, "purge_error");
    }
}

static void print_line(const char *name, struct slice object, const char *format)
{
    print_name(name);
    api_print(object, format);
}

static void print_archived(struct slice record, struct slice archive)
{
    print_line("artifact", record, "{object_id}\n");
    print_line("file", record, "{filename} (project {project})\n");
    print_line("accepted", api_text(record, "receipt"), "{size_bytes} bytes, {checksum}\n");
    print_delivery(record);
    print_line("local", record, "no bytes, gone since {purged_at}\n");
    print_line("released", record, "{released_at}\n");
    print_line("archived", archive, "{archived_at}\n");
    print_line("", archive, "{sink}: {identifier}/{remote_name}\n");
}

static bool print_lines(struct slice artifact)
{
    struct slice local;
    if (has(artifact, "archive")) {
        print_archived(api_text(artifact, "record"), api_text(artifact, "archive"));
        return true;
    }
    print_name("artifact");
    api_print(artifact, "{object_id}\n");
    bool deleted = has(artifact, "deleted_at");
    if (deleted) {
        print_line("deleted", artifact, "{deleted_at} (project {project})\n");
        print_accepted(artifact);
    } else {
        print_line("file", artifact, "{filename} (project {project})\n");
        print_accepted(artifact);
        print_delivery(artifact);
    }
    if (object_member(artifact, "local", &local)) {
        bool present = slice_eq(api_text(local, "present"), SLICE("true"));
        print_name("local");
        if (present) {
            api_print_member(local, "size_bytes");
        }
        output_put(present ? SLICE(" bytes") : SLICE("no bytes"));
        print_purge(local);
        output_put(SLICE("\n"));
    }
    if (has(artifact, "given_up") && !deleted) {
        print_line("given up", artifact, "yes\n");
    }
    if (has(artifact, "release")) {
        print_line("released", api_text(artifact, "release"), "{released_at}\n");
    }
    return true;
}

/* Is it as far as it will get by itself? */
static bool settled(struct slice artifact, bool *verified)
{
    struct slice delivery;
    struct slice state = SLICE("");
    if (object_member(artifact, "delivery", &delivery) && !has(delivery, "retry_pending")) {
        state = api_text(delivery, "state");
    }
    *verified = slice_eq(state, SLICE("verified")) || has(artifact, "archive");
    return *verified || slice_eq(state, SLICE("parked")) || has(artifact, "adopted") ||
           has(artifact, "given_up");
}

/* Says it once, also while the command waits. */
static void report_pause(struct slice artifact, bool *reported)
{
    if (!*reported && has(artifact, "deliveries_paused")) {
        output_error("artifact", "deliveries are paused until `tallyman sinks resume`");
        *reported = true;
    }
}

static int run(struct command *c)
{
    uint64_t start = os_clock_mono_ns();
    struct client_answer answer;
    bool verified = false, pause_reported = false;
    int code = command_send(c, &answer);

    while (code == EXIT_DONE && waits && !settled(buf_slice(&answer.body), &verified) &&
           (wait_s == 0 || (os_clock_mono_ns() - start) / 1000000000 < wait_s)) {
        report_pause(buf_slice(&answer.body), &pause_reported);
        client_answer_free(&answer);
        pause_ms(PAUSE_MS);
        code = command_send(c, &answer);
    }
    if (code == EXIT_DONE) {
        code = command_print(c, buf_slice(&answer.body));
        report_pause(buf_slice(&answer.body), &pause_reported);
    }
    if (code == EXIT_DONE && waits && !verified) {
        bool deleted = has(buf_slice(&answer.body), "deleted_at");
        code = command_fail(c, EXIT_FAILED, "%s %s", *command_value(c, "object_id"),
                            deleted ? "was deleted" : "is not verified at its destination");
    }
    client_answer_free(&answer);
    return code;
}

static int run_release(struct command *c)
{
    struct client_answer answer;
    size_t given = 0, missed = 0;
    int code = command_send(c, &answer);

    code = code == EXIT_DONE ? command_print(c, buf_slice(&answer.body)) : code;
    if (code == EXIT_DONE) {
        struct json_iter it = json_iter_array(api_text(buf_slice(&answer.body), "results"));

        for (struct slice row; json_next_element(&it, &row); given++) {
            struct slice status = api_text(row, "status");
            missed += slice_eq(status, SLICE("not_verified")) || slice_eq(status, SLICE("unknown"));
        }
        if (given == 0) {
            output_error(c->target.verb, "warning: OBJECT_IDS is empty, so no file was released");
        }
    }
    client_answer_free(&answer);
    return missed > 0 ? command_fail(c, EXIT_FAILED, "files not released: %zu", missed) : code;
}

static bool print_destination(struct slice deletion)
{
    struct slice destination, file;
    if (!object_member(deletion, "destination", &destination)) {
        return true;
    }
    output_put(SLICE("Tallyman deletes nothing at the destination. Remove these yourself"));
    api_print(destination, has(destination, "location") ? ", in {location}:\n" : ":\n");
    struct json_iter it = json_iter_array(api_text(destination, "files"));
    while (json_next_element(&it, &file)) {
        api_print(destination, "  {sink}: {identifier}/");
        api_print(file, "{name}\n");
    }
    return true;
}

static void report_pending(const struct command *c, struct slice deletion, const char *next)
{
    struct slice cause = api_text(deletion, "last_error");
    if (cause.len == 0) {
        cause = SLICE("it may be waiting for a transfer, a backup or `tallyman verify`, or the "
                      "setting `deliver` is off");
    }
    output_error(c->target.verb, "the deletion is recorded but not finished: %.*s. %s",
                 (int)cause.len, cause.ptr, next);
}

/* Only the first response is sure to name the destination, so it is printed at once. */
static int run_delete(struct command *c)
{
    uint64_t start = os_clock_mono_ns(), limit_s = waits ? wait_s : DELETE_WAIT_S;
    uint64_t polls = 0;
    struct client_answer response;
    int code = command_send(c, &response);

    if (code == EXIT_DONE && response.status == 202) {
        code = command_print(c, buf_slice(&response.body));
        (void)output_flush();
    }
    while (code == EXIT_DONE && response.status == 202 &&
           (limit_s == 0 || (os_clock_mono_ns() - start) / NS_PER_S < limit_s)) {
        if (++polls == EXPLAIN_POLLS) {
            report_pending(c, buf_slice(&response.body), "Still waiting");
        }
        client_answer_free(&response);
        pause_ms(PAUSE_MS);
        code = command_send(c, &response);
    }
    if (code == EXIT_DONE && response.status == 202) {
        report_pending(c, buf_slice(&response.body),
                       "The server continues; repeat the command to wait for it");
        code = EXIT_FAILED;
    } else if (code == EXIT_DONE && !c->json) {
        output_printf("file %s deleted\n", *command_value(c, "object_id"));
    }
    client_answer_free(&response);
    return code;
}

/* The commands of one verb share an option's variables. */
static const struct arg_option delete_options[] = {
    {"wait", ARG_SECONDS_MAYBE, &wait_s, "[SECONDS]", .min = 1, .max = 999999999, .given = &waits,
     .help = "wait this long instead of 60 seconds, or without a limit"},
    {0}};

static const struct arg_option options[] = {
    {"wait", ARG_SECONDS_MAYBE, &wait_s, "[SECONDS]", .min = 1, .max = 999999999, .given = &waits,
     .help = "wait until it is verified or parked; exit code 1 unless it is verified"},
    {0}};

const struct command_style artifact_styles[] = {
    {"get-artifact", .options = options, .run = run, .print = print_lines},
    {"delete-artifact", .options = delete_options, .run = run_delete, .print = print_destination,
     .help = "A deletion keeps the receipt, and prints what to remove at the destination.\n"
             "It exits with 1 if the local data is not yet removed after the wait.\n"},
    {"release-artifacts", .run = run_release,
     .help = "OBJECT_IDS is one argument, with commas between the IDs.\n"
             "Exits with 1 unless every file is released or archived.\n"},
    {0}};
