/* The problems of projects that are over a limit. */
#include "store/refusals.h"

#include "base/problem.h"
#include "os/os.h"
#include "store/internal.h"

#define MINUTE_NS UINT64_C(60000000000)

static const struct {
    struct problem_kind problem;
    unsigned minutes; /* for which it is listed after the last refusal */
} kinds[] = {
    [REFUSAL_QUEUE] = {{"project_queue_full", "A project's events do not fit in the queue",
                        "Find out why delivery is behind with `tallyman project show ID`, or raise "
                        "`queue_events_max` and `queue_bytes_max`.",
                        false},
                       1},
    [REFUSAL_OUTBOX] = {{"project_outbox_full", "A project's corrections and deletions are refused",
                         "Resume deliveries if they are paused, and resolve the rejected ones in "
                         "`tallyman mutation list ID`.",
                         false},
                        1},
    [REFUSAL_RATE] = {{"project_rate_limited", "A project is over its rate limit",
                       "Raise it with `tallyman limit set ID --events-per-minute N`, or revoke the "
                       "key that sends too much.",
                       false},
                      5},
    [REFUSAL_STORAGE] =
        {{"project_storage_full", "A project has reached its size limit",
          "Raise it with `tallyman limit set ID --stored-size SIZE`. " REMEDY_DELETE_EVENTS
          " After an erasure, set the size again to measure it.",
          false},
         60},
    [REFUSAL_ALLOWANCE] = {{"project_storage_full",
                            "A project's events are refused to save the disk",
                            "Free space or grow the file system. " REMEDY_DELETE_EVENTS, false},
                           60},
    [REFUSAL_REJECTED_LIST] = {{"rejected_list_full", "A project's rejected list is full",
                                "Fix the client named by `tallyman rejected --project ID`, then "
                                "run `tallyman rejected clear ID`.",
                                false},
                               60},
    [REFUSAL_ENDPOINT] = {{"capture_refused", "Capture requests are being refused",
                           "Check the SDK's host setting. If an SDK upgrade caused this, upgrade "
                           "Tallyman or return to the earlier SDK.",
                           false},
                          60},
    [REFUSAL_ANONYMOUS_UPLOAD] =
        {{"anonymous_uploads_refused", "Uploads without a key are refused since the upgrade",
          "Give the clients a key from `tallyman key create ID --scopes artifacts:write`, and "
          "confirm with `tallyman project set ID --require-key`. To let anyone upload, use "
          "`--no-require-key` instead.",
          false},
         24 * 60},
    [REFUSAL_COOKIELESS] =
        {{"project_not_cookieless", "Some cookieless visitors count as one",
          "Give their events an address, a host and a user agent. Behind a proxy, set "
          "`trusted_proxies`. Earlier visitors cannot be separated.",
          false},
         24 * 60},
    [REFUSAL_ONE_ADDRESS] =
        {{"project_not_cookieless", "All visitors seem to come from one IP address",
          "If a proxy, a CDN or rootless Docker hides their addresses, visitors with the same "
          "browser count as one. Run `tallyman setup` again, or see \"Visitors' addresses\" in "
          "docs/operations/reverse-proxy.md. If they all work in one office, nothing needs fixing.",
          false},
         24 * 60},
};

int refusals_report(struct store *s, enum refusal_kind kind, int64_t project, const struct err *why)
{
    const struct project *p = control_project_by_id(s->control, project);

    if (p != NULL) {
        problem_raise_until(&kinds[kind].problem, p->name, why->text,
                            os_clock_mono_ns() + kinds[kind].minutes * MINUTE_NS);
    }
    return why->code;
}

void refusals_forget(struct store *s, enum refusal_kind kind, int64_t project)
{
    const struct project *p = control_project_by_id(s->control, project);

    if (p != NULL) {
        problem_clear(&kinds[kind].problem, p->name);
    }
}

void refusals_forget_project(const char *name)
{
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        problem_clear(&kinds[i].problem, name);
    }
}
