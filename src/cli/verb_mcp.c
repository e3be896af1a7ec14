/* tallyman mcp: a bridge from MCP's stdio transport to POST /mcp.
 *
 * Each thread takes a line, posts it and prints the response, so a slow query does not block other
 * requests. Nothing is retried, because a call whose response was lost may have been committed. */
#include <stdio.h>

#include "base/thread.h"
#include "cli/api.h"
#include "cli/verbs.h"
#include "mcp/message.h"
#include "os/text_file.h"
#include "term/args.h"
#include "term/output.h"
#include "json/read.h"
#include "json/tolerant.h"

#define VERB           "mcp"
#define THREADS        8
#define LINE_BYTES_MAX (8u << 20) /* above the message limit, so that the error can carry the id */

struct bridge {
    bool write;
    pthread_mutex_t output_lock;
    pthread_mutex_t input_lock; /* guards the rest */
    struct text_file *input;
    struct slice unread;
    int input_status; /* the last result of text_file_next */
    struct err input_error;
};

struct sender {
    struct bridge *bridge;
    struct client *client;
    pthread_t thread;
};

/* Skips empty lines. Sets line->failed if the line is too long. False at the end of the input. */
static bool next_line(struct bridge *b, struct buf *line)
{
    bool complete = false;

    buf_clear(line);
    mutex_lock(&b->input_lock);
    while (!complete && b->input_status == 1) {
        if (b->unread.len == 0) {
            b->input_status = text_file_next(b->input, &b->unread, &b->input_error);
            continue;
        }
        const char *end = memchr(b->unread.ptr, '\n', b->unread.len);
        size_t size = end != NULL ? (size_t)(end - b->unread.ptr) : b->unread.len;

        buf_put(line, b->unread.ptr, size);
        b->unread = slice_from(b->unread, size + 1);
        complete = end != NULL && (line->len != 0 || line->failed);
    }
    mutex_unlock(&b->input_lock);
    return line->len != 0 || line->failed;
}

static bool is_response(struct slice text)
{
    struct slice value, member;
    struct err e;

    return text.len != 0 && json_tolerant_check(text, &value, &e) == 0 &&
           json_member(value, SLICE("jsonrpc"), &member);
}

static int post(struct sender *s, const struct mcp_message *message, struct slice line,
                struct buf *out, struct err *e)
{
    char version[MCP_NAME_SIZE + 32], method[sizeof version], name[sizeof version];
    /* libcurl omits empty headers. It would resend a request that failed on a reused connection. */
    const char *const headers[] = {version, method, name, "Connection: close", NULL};
    const struct client_request request = {.path = "/mcp",
                                           .query = s->bridge->write ? NULL : "read_only=1",
                                           .accept = "application/json, text/event-stream",
                                           .headers = headers,
                                           .post = true,
                                           .body = line};
    struct client_answer response;

    (void)snprintf(version, sizeof version, "MCP-Protocol-Version:%s", message->version);
    (void)snprintf(method, sizeof method, "Mcp-Method:%s", message->method);
    (void)snprintf(name, sizeof name, "Mcp-Name:%s", message->tool);
    int r = client_do(s->client, &request, &response, e);
    if (r == 0 && is_response(buf_slice(&response.body))) {
        buf_put_slice(out, buf_slice(&response.body));
    } else if (r == 0) {
        r = client_refusal(s->client, &response, e);
    } else if (r == ERR_IO) {
        struct err cause = *e;

        r = err_set(e, r, "%.250s; the request may have taken effect", cause.text);
    }
    client_answer_free(&response);
    return r;
}

/* Leaves out empty for a notification. */
static void relay(struct sender *s, const struct buf *line, struct buf *out)
{
    struct mcp_message message = {0};
    struct err e = {0};
    int code = line->failed ? 0 : mcp_parse(buf_slice(line), &message, &e);

    if (line->failed || line->len > MCP_MESSAGE_BYTES_MAX) {
        mcp_put_error(out, message.id, RPC_INVALID_REQUEST, "the message exceeds 1 MiB", SLICE(""));
    } else if (code != 0) {
        mcp_put_error(out, message.id, code, e.text, SLICE(""));
    } else if (post(s, &message, buf_slice(line), out, &e) != 0 && message.id.len != 0) {
        mcp_put_error(out, message.id, RPC_INTERNAL_ERROR, e.text, SLICE(""));
    }
}

static bool print_line(struct bridge *b, struct buf *json)
{
    for (size_t i = 0; i < json->len; i++) {
        if (json->ptr[i] == '\n' || json->ptr[i] == '\r') {
            json->ptr[i] = ' ';
        }
    }
    mutex_lock(&b->output_lock);
    if (json->failed) {
        output_error(VERB, "out of memory");
    } else if (json->len != 0) {
        output_put(buf_slice(json));
        output_put(SLICE("\n"));
    }
    bool written = output_flush();
    mutex_unlock(&b->output_lock);
    return written;
}

static void *run_sender(void *ctx)
{
    struct sender *s = ctx;
    struct buf line = {.limit = LINE_BYTES_MAX}, response = {0};

    for (bool written = true; written && next_line(s->bridge, &line); buf_clear(&response)) {
        relay(s, &line, &response);
        written = print_line(s->bridge, &response);
    }
    buf_free(&line);
    buf_free(&response);
    return NULL;
}

static int run_bridge(struct bridge *b, const struct client_target *target, struct err *e)
{
    struct sender senders[THREADS] = {{0}};
    int r = text_file_open(&b->input, 0, "standard input", e);

    for (size_t i = 0; r == 0 && i < THREADS; i++) {
        senders[i].bridge = b;
        r = i == 0 ? client_open(&senders[i].client, target, e)
                   : client_copy(&senders[i].client, senders[0].client, e);
    }
    if (r == 0) {
        size_t count = 1;

        while (count < THREADS &&
               thread_start(&senders[count].thread, "mcp", run_sender, &senders[count]) == 0) {
            count++;
        }
        (void)run_sender(&senders[0]);
        while (--count > 0) {
            thread_join(senders[count].thread);
        }
        *e = b->input_error;
        r = b->input_status < 0 ? b->input_status : 0;
    }
    for (size_t i = 0; i < THREADS; i++) {
        client_close(senders[i].client);
    }
    text_file_close(b->input);
    return r;
}

int verb_mcp(int argc, char **argv)
{
    struct bridge bridge = {.output_lock = PTHREAD_MUTEX_INITIALIZER,
                            .input_lock = PTHREAD_MUTEX_INITIALIZER,
                            .input_status = 1};
    struct client_target target = {.verb = VERB, .timeout_s = CLIENT_TIMEOUT_S};
    const struct arg_option options[] = {
        OPTION_SWITCH("write", &bridge.write, "also offer operations that change or delete"),
        CLIENT_OPTION_DATA(target), CLIENT_OPTIONS_URL(target), CLIENT_OPTION_TIMEOUT(target)};
    const struct arg_verb verb = {
        .name = VERB,
        .operands = "",
        .about = "Connects an MCP client to a running server over standard input and output.\n"
                 "It is read-only unless you give --write.\n",
        ARG_OPTIONS(options)};
    struct args args;
    struct err e = {0};
    int code = EXIT_USAGE;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    const char *last = target.url != NULL ? strrchr(target.url, '/') : NULL;
    bool has_path = last != NULL && last > target.url && last[-1] != '/';
    int r = has_path && strcmp(last, "/mcp") == 0
                ? err_set(&e, ERR_USAGE, "--url takes the server's address without /mcp")
                : run_bridge(&bridge, &target, &e);
    if (r != 0) {
        output_error(VERB, "%s", e.text);
    }
    return output_close(VERB, r == 0 ? EXIT_DONE : r == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED);
}
