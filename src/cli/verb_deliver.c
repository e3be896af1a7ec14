/* tallyman deliver: brings accepted artifacts to their destinations (deliverer/deliver.h). `serve`
 * starts and supervises one; it also runs alone, on a data directory whose server has --no-deliver.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "backup/backup.h"
#include "backup/server_reserve.h"
#include "base/log.h"
#include "cli/verbs.h"
#include "config/config.h"
#include "files/delivery/deliver.h"
#include "net/outbound.h"
#include "net/transfer.h"
#include "os/os.h"
#include "os/owner.h"
#include "os/sandbox.h"
#include "store/disk_reserve.h"
#include "term/args.h"
#include "term/output.h"
#include "term/version.h"

#define ENV_BACKOFF "TALLYMAN_DELIVERY_BACKOFF_MS"
#define AGENT_MAX   1200
#define PORT_DNS    53
#define PORT_HTTPS  443

/* What the command line says. */
static char agent[AGENT_MAX];
static const char *contact = "";
static const char *proxy = "";
static const char *proxy_bypass = OUTBOUND_BYPASS_DEFAULT;
static uint64_t parent_fd = UINT64_MAX;
static uint64_t concurrency = DELIVER_CONCURRENCY;
static uint64_t s3_port = 9000;
static bool bare;
static struct deliver_options given = {.parent_fd = -1,
                                       .backoff_ms = DELIVER_BACKOFF_MS,
                                       .try_ms = DELIVER_TRY_MS,
                                       .stuck_ms = DELIVER_STUCK_MS,
                                       .grace_ms = DELIVER_GRACE_MS,
                                       .unseen_ms = DELIVER_UNSEEN_MS,
                                       .endpoints = {.archive_s3 = "https://s3.us.archive.org",
                                                     .archive_metadata = "https://archive.org",
                                                     .answer_ms = 1800000,
                                                     .stall_ms = 900000,
                                                     .user_agent = agent}};

/* For tests only: the pause after the first failure, in milliseconds. */
static bool backoff_read(uint64_t *out)
{
    const char *text = getenv(ENV_BACKOFF);

    return text == NULL || (args_u64(text, out) && *out > 0 && *out <= DELIVER_BACKOFF_MS_MAX);
}

/* Destinations are directories anywhere, named while this runs, so files stay writable; and the
 * Internet Archive, which sends us on to other hosts of its own, at the port of https. One that is
 * said to be on this machine (a stand-in) may send us to any port. What goes: starting programs,
 * other TCP, devices, pipes and links, and the calls that nothing here makes. */
static void confine(const struct artifact_endpoints *to)
{
    struct sandbox s = {.name = "deliver", .inet = true};
    struct sandbox_state state;

    sandbox_need(&s, "/", SANDBOX_READ | SANDBOX_WRITE);
    sandbox_allow_libraries(&s);
    s.connect_any =
        transfer_is_loopback(to->archive_s3) || transfer_is_loopback(to->archive_metadata);
    s.connect[s.connects++] = PORT_DNS; /* long answers of a resolver come by TCP */
    s.connect[s.connects++] = PORT_HTTPS;
    s.connect[s.connects++] = (uint16_t)s3_port;
    s.connect[s.connects++] = net_url_port(to->archive_s3);
    s.connect[s.connects++] = net_url_port(to->archive_metadata);
    if (proxy[0] != '\0') {
        s.connect[s.connects++] = net_url_port(proxy);
    }
    sandbox_enter(&s, &state);
}

static void refresh_reserve(void)
{
    server_reserve_request(given.data, &(struct client_target){.verb = "deliver"});
}

static int run(void)
{
    struct err e = {0};
    bool left_behind = false;
    int r;

    if (!backoff_read(&given.backoff_ms)) {
        output_error("deliver", "the value of %s is not a number of milliseconds", ENV_BACKOFF);
        return EXIT_USAGE;
    }
    if (outbound_check_proxy(proxy, &e) != 0) {
        output_error("deliver", "%s", e.text);
        return EXIT_USAGE;
    }
    outbound_set_proxy(proxy, proxy_bypass);
    if (restore_check(given.data, &e) != 0) {
        output_error("deliver", "%s", e.text);
        output_disk_remedy("deliver", e.os_errno);
        return EXIT_FAILED;
    }
    os_create_files_as_owner_of(given.data);
    if (os_set_nice(DELIVER_NICE) != 0) {
        log_line(LOG_WARN, "deliver", "cannot lower the process priority");
    }
    if (!bare) {
        confine(&given.endpoints);
    }
    disk_reserve_attach(given.data, 0);
    disk_reserve_set_refresh(refresh_reserve);
    r = deliver_run(&given, &left_behind, &e);
    if (r != 0) {
        output_error("deliver", "%s", e.text);
        output_disk_remedy("deliver", e.os_errno);
    }
    if (left_behind) {
        _exit(output_close("deliver", r != 0 ? EXIT_FAILED : EXIT_DONE)); /* see deliver.h */
    }
    return r != 0 ? EXIT_FAILED : EXIT_DONE;
}

/* "tallyman/0.1.0 (+https://example.org)"; a contact that no header can hold is left out. */
static void make_agent(void)
{
    bool fits = contact[0] != '\0' && strlen(contact) < AGENT_MAX - 64;

    for (const char *p = contact; *p != '\0'; p++) {
        fits = fits && *p > ' ' && *p <= '~';
    }
    (void)snprintf(agent, sizeof agent, "tallyman/%s%s%s%s", version_number(), fits ? " (+" : "",
                   fits ? contact : "", fits ? ")" : "");
}

static bool is_endpoint(const char *url)
{
    size_t n = strlen(url);

    return n > 0 && url[n - 1] != '/' && strpbrk(url, " ?#") == NULL &&
           (transfer_is_https(url) || transfer_is_loopback(url));
}

static const struct arg_option options[] = {
    OPTION_TEXT("data", &given.data, "DIR", "the data directory"),
    OPTION_U64("parent-fd", &parent_fd, "N", 3, 1023,
               "exit when this inherited descriptor is closed (set by serve)"),
    OPTION_U64("concurrency", &concurrency, "N", 0, DELIVER_CONCURRENCY_MAX,
               "concurrent file deliveries, more for small files; 0: build packages without "
               "delivering them"),
    OPTION_U64("try-ms", &given.try_ms, "N", 1, DELIVER_TRY_MS * 365, "time limit for one attempt"),
    OPTION_U64("stuck-ms", &given.stuck_ms, "N", 1, DELIVER_TRY_MS * 365,
               "idle time after which an attempt stops blocking other deliveries"),
    OPTION_U64("grace-ms", &given.grace_ms, "N", 0, 3600000,
               "time allowed for running attempts at shutdown"),
    OPTION_U64("unseen-ms", &given.unseen_ms, "N", 1, DELIVER_TRY_MS * 365,
               "report a sent file as overdue if it is not visible after this long"),
    OPTION_TEXT("archive-s3-url", &given.endpoints.archive_s3, "URL",
                "Internet Archive upload endpoint; http:// only on loopback"),
    OPTION_TEXT("archive-metadata-url", &given.endpoints.archive_metadata, "URL",
                "Internet Archive metadata endpoint, used to verify deliveries"),
    OPTION_U64("archive-answer-ms", &given.endpoints.answer_ms, "N", 100, 86400000,
               "time limit for the Archive's response after the last byte"),
    OPTION_U64("archive-stall-ms", &given.endpoints.stall_ms, "N", 100, 86400000,
               "idle time after which an upload to the Archive is aborted"),
    OPTION_U64("s3-port", &s3_port, "N", 1, 65535,
               "a port besides 443 that S3 destinations may use"),
    OPTION_TEXT("contact", &contact, "URL",
                "your contact address, sent to the Archive in User-Agent"),
    OPTION_TEXT("outbound-proxy", &proxy, "URL",
                "http://HOST:PORT of a proxy that tunnels all deliveries"),
    OPTION_TEXT("outbound-proxy-bypass", &proxy_bypass, "LIST",
                "hosts, domains and networks reached directly"),
    OPTION_SWITCH("no-sandbox", &bare, "do not drop privileges (set by serve when sandbox is off)"),
};

int verb_deliver(int argc, char **argv)
{
    int code = EXIT_DONE;
    const struct arg_verb verb = {
        .name = "deliver",
        .operands = "",
        .about =
            "Packages accepted files and delivers them to their projects' destinations until "
            "SIGTERM.\n"
            "Only one process can run per data directory; serve starts it unless deliver is off.\n",
        ARG_OPTIONS(options)};
    struct args args;

    given.data = config_local_data();
    if (!args_begin(&verb, argc, argv, &args, &code)) {
        return code;
    }
    if (!is_endpoint(given.endpoints.archive_s3) ||
        !is_endpoint(given.endpoints.archive_metadata)) {
        output_error("deliver", "the Archive's URLs must be https://HOST (http:// only on "
                                "loopback), without a query or a trailing slash");
        return EXIT_USAGE;
    }
    given.parent_fd = parent_fd == UINT64_MAX ? -1 : (int)parent_fd;
    given.concurrency = (unsigned)concurrency;
    make_agent();
    return output_close("deliver", run());
}
