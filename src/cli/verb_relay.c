/* tallyman relay: the process that makes the pipelines' HTTP requests (pipeline/relay.h). */
#include <signal.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/verbs.h"
#include "net/outbound.h"
#include "os/os.h"
#include "os/sandbox.h"
#include "pipeline/relay.h"
#include "server/child.h"
#include "term/args.h"
#include "term/output.h"
#include "term/version.h"

static void confine(void)
{
    struct sandbox sandbox = {.name = "relay", .inet = true, .connect_any = true};
    struct sandbox_state state;

    sandbox_allow_libraries(&sandbox);
    sandbox_enter(&sandbox, &state);
}

static int check_start(const char *allow, const char *proxy, struct guard *guard, struct err *e)
{
    struct os_stat control;

    if (os_fstat(CHILD_PARENT_FD, &control) != 0 || !S_ISSOCK(control.mode)) {
        return err_set(e, ERR_USAGE, "only `tallyman serve` can start this process");
    }
    if (curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK) {
        return err_set(e, ERR_NO_MEMORY, "cannot initialize libcurl");
    }
    int r = guard_parse(allow, guard, e);
    return r != 0 ? r : outbound_check_proxy(proxy, e);
}

int verb_relay(int argc, char **argv)
{
    const char *allow = "", *proxy = "", *bypass = OUTBOUND_BYPASS_DEFAULT;
    bool unconfined = false;
    const struct arg_option options[] = {
        OPTION_TEXT("allow", &allow, "LIST", "the server's pipeline_allow"),
        OPTION_TEXT("outbound-proxy", &proxy, "URL", "the server's outbound_proxy"),
        OPTION_TEXT("outbound-proxy-bypass", &bypass, "LIST", "hosts reached directly"),
        OPTION_SWITCH("no-sandbox", &unconfined, "run without Landlock and seccomp")};
    const struct arg_verb verb = {
        .name = "relay",
        .operands = "",
        .about = "Makes the HTTP requests of pipelines. The server starts it.\n",
        ARG_OPTIONS(options)};
    char user_agent[64];
    struct relay_options relay = {.user_agent = user_agent};
    struct args args;
    struct err e = {0};
    uint64_t files_max;
    int code;

    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (check_start(allow, proxy, &relay.guard, &e) != 0) {
        output_error("relay", "%s", e.text);
        return e.code == ERR_USAGE ? EXIT_USAGE : EXIT_FAILED;
    }
    (void)snprintf(user_agent, sizeof user_agent, "tallyman/%s", version_number());
    (void)sigaction(SIGPIPE, &(struct sigaction){.sa_handler = SIG_IGN}, NULL);
    (void)os_raise_nofile(&files_max);
    relay.proxied = proxy[0] != '\0';
    outbound_set_proxy(proxy, bypass);
    if (!unconfined) {
        confine();
    }
    relay_serve(CHILD_PARENT_FD, &relay);
    _exit(EXIT_DONE); /* exit handlers would unload libraries that threads still use */
}
