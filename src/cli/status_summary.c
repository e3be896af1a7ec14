/* A missing field counts as zero or empty, and a missing object gets no line. */
#include "cli/status_summary.h"

#include <stdio.h>
#include <string.h>

#include "base/buf.h"
#include "term/output.h"
#include "json/field.h"

#define LABEL "%-10s"

struct status_text status_size(uint64_t bytes)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    struct status_text out;
    double value = (double)bytes;
    size_t unit = 0;

    for (; value >= 1024 && unit + 1 < sizeof units / sizeof *units; unit++) {
        value /= 1024;
    }
    (void)snprintf(out.text, sizeof out.text, "%.*f %s", unit > 0, value, units[unit]);
    return out;
}

static struct status_text duration(unsigned long long seconds)
{
    struct status_text out;
    unsigned long long minutes = seconds / 60, hours = minutes / 60;

    if (hours >= 24) {
        (void)snprintf(out.text, sizeof out.text, "%llu d %llu h", hours / 24, hours % 24);
    } else if (hours > 0) {
        (void)snprintf(out.text, sizeof out.text, "%llu h %llu min", hours, minutes % 60);
    } else {
        (void)snprintf(out.text, sizeof out.text, "%llu %s", minutes > 0 ? minutes : seconds,
                       minutes > 0 ? "min" : "s");
    }
    return out;
}

/* Empty if it is absent or null. */
static struct slice field(struct slice object, const char *name)
{
    struct slice value;

    return object.len > 0 && json_member(object, slice_cstr(name), &value) &&
                   json_type_of(value) != JSON_NULL
               ? value
               : SLICE("");
}

static unsigned long long number(struct slice object, const char *name)
{
    uint64_t value = 0;

    return json_u64(field(object, name), &value) ? value : 0;
}

/* Details can quote clients, so control characters are masked. */
static void put_text(const char *before, struct slice object, const char *name, const char *after)
{
    struct slice raw;
    struct buf text = {0};

    if (json_string_raw(field(object, name), &raw) && raw.len > 0) {
        json_unescape(raw, &text);
        output_mask_controls(text.ptr, text.len);
        output_printf("%s%.*s%s", before, (int)text.len, text.len > 0 ? text.ptr : "", after);
    }
    buf_free(&text);
}

static void put_count(struct slice object, const char *name, const char *what)
{
    if (number(object, name) > 0) {
        output_printf(", %llu %s", number(object, name), what);
    }
}

static void print_problems(struct slice problems)
{
    struct slice problem;
    unsigned count = 0;

    for (struct json_iter it = json_iter_array(problems); json_next_element(&it, &problem);) {
        count++;
    }
    if (count == 0) {
        output_printf("No problems.\n\n");
        return;
    }
    output_printf("%u problem%s:\n\n", count, count == 1 ? "" : "s");
    for (struct json_iter it = json_iter_array(problems); json_next_element(&it, &problem);) {
        bool critical = slice_eq(field(problem, "critical"), SLICE("true"));

        put_text(critical ? "* CRITICAL: " : "* ", problem, "title", "");
        put_text(": ", problem, "subject", "");
        put_text("\n  ", problem, "detail", "");
        put_text("\n  ", problem, "remedy", "");
        output_printf("\n\n");
    }
}

static void print_events(struct slice queue)
{
    output_printf(LABEL "%llu waiting", "Events", number(queue, "pending"));
    put_count(queue, "quarantined", "quarantined");
    put_count(queue, "pending_mutations", "corrections or deletions waiting");
    put_count(queue, "rejected", "invalid");
    if (field(queue, "events_lost").len > 0) {
        output_printf(", some may be LOST (see the server's status)");
    }
    put_text(", last delivered at ", queue, "last_success", "");
    output_printf("\n");
}

static void print_project(struct slice status)
{
    struct slice files = field(status, "files"), pipelines = field(status, "pipelines");

    output_printf(LABEL, "Project");
    put_text("", status, "project", "\n");
    print_events(field(status, "delivery"));
    if (files.len > 0) {
        output_printf(LABEL "%llu waiting", "Files", number(files, "waiting"));
        put_count(files, "retrying", "failing");
        put_count(files, "parked", "parked");
        output_printf("\n");
    }
    if (pipelines.len > 0) {
        output_printf(LABEL "%llu", "Pipelines", number(pipelines, "total"));
        put_count(pipelines, "failing", "failing");
        put_count(pipelines, "halted", "halted");
        put_count(pipelines, "paused", "paused");
        put_count(pipelines, "dead_letters", "dead letters");
        output_printf("\n");
    }
}

static void print_server(struct slice status, const char *server)
{
    struct slice queue = field(status, "queue"), cluster = field(status, "cluster");
    struct slice files = field(field(status, "artifacts"), "delivery");
    struct slice disk = field(status, "disk"), backup = field(status, "backup");

    output_printf(LABEL "%.300s", "Server", server);
    put_text(", version ", status, "version", "");
    output_printf(", up %s\n", duration(number(status, "uptime_ms") / 1000).text);
    if (cluster.len > 0) {
        output_printf(LABEL, "Cluster");
        put_text("", cluster, "state", "");
        put_text(" for instance ", cluster, "instance", "");
        put_count(cluster, "lag_events", "events behind");
        output_printf("\n");
    }
    if (queue.len > 0) {
        print_events(queue);
        output_printf(LABEL, "Engine");
        put_text("", field(status, "engine"), "state", "");
        if (number(disk, "engine_bytes") > 0) {
            output_printf(", %s", status_size(number(disk, "engine_bytes")).text);
        }
        struct slice engine = field(status, "engine");
        /* A running engine may not respond, or may have been restarted. */
        if (slice_eq(field(engine, "state"), SLICE("\"running\""))) {
            put_text("; ", engine, "detail", "");
        }
        output_printf("\n");
    }
    output_printf(LABEL "%llu events, %s\n", "History", number(field(status, "frontier"), "events"),
                  status_size(number(field(status, "journal"), "stored_bytes")).text);
    if (field(files, "verified").len > 0) {
        output_printf(LABEL "%llu waiting", "Files",
                      number(files, "pending") + number(files, "sending") + number(files, "sent") +
                          number(files, "retry_wait"));
        put_count(files, "parked", "parked");
        put_count(files, "verified", "delivered");
        output_printf("\n");
    }
    output_printf(LABEL "%s free of %s\n", "Disk", status_size(number(disk, "free_bytes")).text,
                  status_size(number(disk, "size_bytes")).text);
    if (field(backup, "age_seconds").len > 0) {
        output_printf(LABEL "%s ago\n", "Backup", duration(number(backup, "age_seconds")).text);
    } else {
        output_printf(LABEL "none yet\n", "Backup");
    }
}

void status_summary_print(struct slice status, struct slice problems, const char *server)
{
    print_problems(problems);
    if (field(status, "project").len > 0) {
        print_project(status);
    } else {
        print_server(status, server);
    }
}

bool status_report_problems(const char *verb, struct slice problems, bool quiet)
{
    struct slice problem;
    bool critical = false;

    for (struct json_iter it = json_iter_array(problems); json_next_element(&it, &problem);) {
        struct slice title = json_raw_or_empty(problem, "title"),
                     subject = json_raw_or_empty(problem, "subject");
        struct slice detail = json_raw_or_empty(problem, "detail"),
                     remedy = json_raw_or_empty(problem, "remedy");

        if (detail.len > 0 && detail.ptr[detail.len - 1] == '.') {
            detail.len--;
        }
        if (!quiet) {
            output_error(verb, "%.*s%s%.*s: %.*s. %.*s", (int)subject.len, subject.ptr,
                         subject.len > 0 ? ": " : "", (int)title.len, title.ptr, (int)detail.len,
                         detail.ptr, (int)remedy.len, remedy.ptr);
        }
        critical = critical || slice_eq(field(problem, "critical"), SLICE("true"));
    }
    return critical;
}
