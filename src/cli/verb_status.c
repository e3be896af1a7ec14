/* tallyman status: prints the status of the server, or with --project that of one project.
 *
 * A terminal gets a summary. Otherwise fields are printed as they come, so that a newer server's
 * response is shown whole, and problems go to standard error. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cli/command.h"
#include "cli/status_summary.h"

#define VERB       "status"
#define NAME_WIDTH 30
#define TEXT_SHOWN 600

static bool all_fields;

static const struct arg_option options[] = {
    OPTION_SWITCH("all", &all_fields, "print every field, as when the output is piped"), {0}};

static bool ends_with(const char *s, const char *tail)
{
    size_t n = strlen(s);
    size_t m = strlen(tail);
    return n >= m && strcmp(s + n - m, tail) == 0;
}

/* " (1.5 GiB)" or " (2 h 5 min)" behind numbers whose name says their unit; else "". */
static void describe(const char *name, uint64_t v, char *out, size_t size)
{
    out[0] = '\0';
    if (ends_with(name, "bytes") && v >= 1024) {
        (void)snprintf(out, size, " (%s)", status_size(v).text);
    } else if (ends_with(name, "_ms") && v >= 60000) {
        unsigned long long min = (unsigned long long)(v / 60000);
        (void)snprintf(out, size, " (%llu d %llu h %llu min)", min / 1440, min / 60 % 24, min % 60);
    } else if (ends_with(name, "_ms") && v >= 1000) {
        (void)snprintf(out, size, " (%llu s)", (unsigned long long)(v / 1000));
    }
}

static void print_value(const char *name, struct slice value)
{
    struct slice inner;
    uint64_t number = 0;
    char described[60] = "";
    struct slice shown = json_string_raw(value, &inner) ? inner : value;
    if (json_u64(value, &number)) {
        describe(name, number, described, sizeof described);
    }
    output_printf("%-*s %.*s%s%s\n", NAME_WIDTH, name,
                  shown.len > TEXT_SHOWN ? TEXT_SHOWN : (int)shown.len, shown.ptr,
                  shown.len > TEXT_SHOWN ? "..." : "", described);
}

/* Members of the object and, two levels down, of the objects in it. */
static bool print_members(const char *prefix, unsigned depth, struct slice object)
{
    struct json_iter it = json_iter_object(object);
    struct slice name;
    struct slice value;
    while (json_next_member(&it, &name, &value)) {
        char path[120];
        (void)snprintf(path, sizeof path, "%s%s%.*s", prefix, prefix[0] != '\0' ? "." : "",
                       name.len > 50 ? 50 : (int)name.len, name.ptr);
        if (json_type_of(value) == JSON_OBJECT && depth < 2) {
            if (!print_members(path, depth + 1, value)) {
                return false;
            }
        } else if (strcmp(path, "problems") != 0) {
            print_value(path, value);
        }
    }
    return !it.bad;
}

static int show(const struct client *client, struct slice status, bool json)
{
    struct slice problems;
    if (!json_member(status, SLICE("problems"), &problems) ||
        json_type_of(problems) != JSON_ARRAY) {
        output_error(VERB, "%s: the response is not a status", client_where(client));
        return EXIT_FAILED;
    }
    bool summary = !json && !all_fields && output_is_terminal(STDOUT_FILENO);
    if (json) {
        output_put(status);
        output_put(SLICE("\n"));
    } else if (summary) {
        status_summary_print(status, problems, client_where(client));
    } else {
        output_printf("%-*s %.300s\n", NAME_WIDTH, "server", client_where(client));
        if (!print_members("", 0, status)) {
            output_error(VERB, "%s: the response is not a status", client_where(client));
            return EXIT_FAILED;
        }
    }
    return status_report_problems(VERB, problems, summary) ? EXIT_FAILED : EXIT_DONE;
}

static int run(struct command *c)
{
    struct err e = {0};
    struct client *client = NULL; /* names the server in the output */
    struct client_answer answer;
    int code = command_send(c, &answer);
    if (code == EXIT_DONE) {
        code = client_open(&client, &c->target, &e) == 0
                   ? show(client, buf_slice(&answer.body), c->json)
                   : command_fail(c, EXIT_FAILED, "%s", e.text);
    }
    client_answer_free(&answer);
    client_close(client);
    return code;
}

const struct command_style status_styles[] = {
    {"get-status", .options = options, .run = run, .no_retry = true,
     .help =
         "A terminal gets the problems and a summary. Exits with 1 if the server does not respond\n"
         "or reports a critical problem.\n"},
    {"get-project-status", .options = options, .run = run, .no_retry = true},
    {0}};
