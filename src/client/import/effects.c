/* The events that would have an effect go to the endpoint's dry run, until one of them is new. */
#include "client/import/effects.h"

#include <stdio.h>
#include <sys/param.h>

#include "base/timefmt.h"

#define US_PER_SECOND 1000000

static void stop_probing(struct import_effect *effect)
{
    import_close(effect->probe);
    effect->probe = NULL;
}

static bool has_new_event(const struct import_effect *effect)
{
    return effect->is_possible && (effect->probe == NULL || effect->probed.imported > 0);
}

static void probe(struct import_effects *fx, struct import_effect *effect, struct slice text)
{
    struct err e = {0};

    if (!effect->is_possible) {
        effect->is_possible = true;
        effect->probed.messages.is_silent = true;
        if (!fx->messages->is_confirmed && import_open(&effect->probe, fx->client, fx->retry_s,
                                                       &fx->dry_run, &effect->probed, &e) != 0) {
            stop_probing(effect);
        }
    }
    if (effect->probe != NULL && !import_add(effect->probe, "", 0, text)) {
        stop_probing(effect);
    }
}

/* ---- live events ---- */

/* Reports count Segment's page and screen calls as views, whatever their names. */
static struct slice counted_name(const struct import_effects *fx, const struct import_event *event)
{
    if (slice_eq(event->type, SLICE("page"))) {
        return SLICE("$pageview");
    }
    return slice_eq(event->type, SLICE("screen")) ? SLICE("$screen") : buf_slice(&fx->name);
}

static void check_period(struct import_effects *fx, const char *file, uint64_t line,
                         const struct import_event *event)
{
    const struct import_options *o = fx->options;
    /* Such a row is deduplicated. It also keeps its source, so the files of the same export that
     * were imported earlier look like live events, and --before would leave out all the others. */
    bool keeps_identity = event->is_own_export && o->id == NULL && o->attempt == NULL;
    const struct import_period *live =
        keeps_identity
            ? nullptr
            : import_project_overlap(&fx->project, counted_name(fx, event), event->time_us);

    fx->earliest_us = fx->has_events ? MIN(fx->earliest_us, event->time_us) : event->time_us;
    fx->has_events = true;
    if (live == nullptr) {
        return;
    }
    if (!fx->overlap.is_possible) {
        (void)snprintf(fx->overlap_file, sizeof fx->overlap_file, "%s", file);
        fx->overlap_line = line;
    }
    if (!fx->overlap.is_possible || live->first_us < fx->overlap_start_us) {
        fx->overlap_start_us = live->first_us;
    }
    fx->overlaps_segment |= event->is_segment;
    fx->looks_live |= event->is_own_export ||
                      (o->attempt != NULL && strcmp(o->source, IMPORT_DEFAULT_SOURCE) != 0);
    if (!has_new_event(&fx->overlap) || (fx->looks_live && fx->overlap.probed.duplicates == 0)) {
        probe(fx, &fx->overlap, event->text);
    }
}

static void report_overlap(struct import_effects *fx)
{
    char when[TIMEFMT_US_LEN + 1];
    const char *segment =
        fx->overlaps_segment ? ". A Segment call that also arrived live is stored once if you pass "
                               "--source with the name of its write key"
                             : "";
    bool keeps_rows = fx->earliest_us / US_PER_SECOND < fx->overlap_start_us / US_PER_SECOND;
    const char *cause =
        fx->project.cannot_query
            ? "the import may overlap live events, because it has events from after the project "
              "was created, and the server cannot run the query that would tell"
            : "the import overlaps events of the same name, from live capture or an import with "
              "another source; what both recorded counts twice unless it has the same ID";

    if (!keeps_rows) {
        import_messages_doubt(fx->messages, fx->overlap_file, fx->overlap_line,
                              "%s. If the rows record other activity, add --yes%s%s", cause,
                              fx->project.cannot_query ? "" : " this once", segment);
        return;
    }
    const char *condition = fx->project.cannot_query ? "To leave them out"
                            : fx->options->before == nullptr
                                ? "If they record the same activity"
                                : "Test events from before you went live also cause this; in that "
                                  "case, keep your --before and add --yes. Otherwise, if both "
                                  "record the same activity";
    timefmt_us(when, fx->overlap_start_us);
    import_messages_doubt(fx->messages, fx->overlap_file, fx->overlap_line,
                          "%s. %s, pass --before %.19sZ%s", cause, condition, when, segment);
}

/* ---- webhooks ---- */

static bool sends(const struct import_webhook *hook, struct slice name)
{
    const struct name_hash *hashes = (const void *)hook->names.ptr;
    size_t count = hook->names.len / sizeof *hashes;
    bool found = count == 0;
    const struct name_hash hash = found ? (struct name_hash){} : name_hash_of(name);

    for (size_t i = 0; !found && i < count; i++) {
        found = memcmp(&hashes[i], &hash, sizeof hash) == 0;
    }
    return found;
}

/* A webhook is meant to send what happens after its creation, such as a nightly import's orders. */
static void check_webhooks(struct import_effects *fx, const struct import_event *event)
{
    struct import_webhook *hooks = (void *)fx->project.webhooks.ptr;
    size_t count = fx->project.webhooks.len / sizeof *hooks;
    bool is_sent = false;

    for (size_t i = 0; i < count; i++) {
        bool is_older = event->time_us / US_PER_SECOND < hooks[i].created_us / US_PER_SECOND;

        if (is_older && sends(&hooks[i], buf_slice(&fx->name))) {
            hooks[i].is_reached = is_sent = true;
        }
    }
    if (is_sent && !has_new_event(&fx->webhook)) {
        probe(fx, &fx->webhook, event->text);
    }
}

static void report_webhooks(struct import_effects *fx)
{
    struct import_webhook *hooks = (void *)fx->project.webhooks.ptr;

    for (size_t i = 0; i < fx->project.webhooks.len / sizeof *hooks; i++) {
        if (hooks[i].is_reached) {
            import_messages_doubt(
                fx->messages, NULL, 0,
                "the webhook %s will send imported events that are older than itself, even after a "
                "pause, and live events wait behind them; to avoid that, use `tallyman pipeline "
                "delete`, and create it "
                "again after the import",
                hooks[i].label);
        }
    }
}

/* ---- all effects ---- */

void import_effects_add(struct import_effects *fx, const char *file, uint64_t line,
                        const struct import_event *event)
{
    buf_clear(&fx->name);
    if (event->name.len > 0) {
        json_unescape(event->name, &fx->name);
    }
    check_period(fx, file, line, event);
    check_webhooks(fx, event);
}

static bool takes_place(struct import_effect *effect)
{
    if (effect->probe != NULL && !import_finish(effect->probe)) {
        stop_probing(effect);
    }
    return has_new_event(effect);
}

void import_effects_settle(struct import_effects *fx)
{
    bool overlaps = takes_place(&fx->overlap);
    /* Only a run with the same options can have stored these IDs, and it had passed this check. */
    bool resumes = fx->looks_live && fx->overlap.probed.duplicates > 0;

    if (overlaps && !resumes) {
        report_overlap(fx);
    }
    if (takes_place(&fx->webhook)) {
        report_webhooks(fx);
    }
}

void import_effects_free(struct import_effects *fx)
{
    stop_probing(&fx->overlap);
    stop_probing(&fx->webhook);
    import_project_free(&fx->project);
    buf_free(&fx->name);
}
