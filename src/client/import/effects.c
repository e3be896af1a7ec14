/* The events that would have an effect go to the endpoint's dry run, until one of them is new. */
#include "client/import/effects.h"

#include <stdio.h>

#include "base/text.h"
#include "base/timefmt.h"

#define US_PER_SECOND 1000000

/* An older server ignores the parameter, and would store the events. */
static bool offers_dry_run(struct import_effects *fx)
{
    struct client_request request = fx->dry_run;
    struct client_answer response = {0};
    struct client *client = NULL;
    struct slice echo;
    struct err e = {0};

    request.post = true;
    request.body = SLICE("{}"); /* an invalid line, since an empty body is refused */
    bool offered = fx->client != NULL && client_copy(&client, fx->client, &e) == 0 &&
                   client_do(client, &request, &response, &e) == 0 && response.status == 200 &&
                   json_member(buf_slice(&response.body), SLICE("dry_run"), &echo);
    fx->is_refused = import_is_refusal(&response);
    client_answer_free(&response);
    client_close(client);
    return offered;
}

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
        if (!fx->messages->is_confirmed && offers_dry_run(fx) &&
            import_open(&effect->probe, fx->client, fx->retry_s, &fx->dry_run, &effect->probed,
                        &e) != 0) {
            stop_probing(effect);
        }
    }
    if (effect->probe != NULL && !import_add(effect->probe, "", 0, text)) {
        stop_probing(effect);
    }
}

/* ---- live events ---- */

static void check_period(struct import_effects *fx, const char *file, uint64_t line,
                         const struct import_event *event)
{
    const struct import_project *p = &fx->project;
    const struct import_options *o = fx->options;
    /* Exports often cut times to whole seconds, so the limits are cut too. */
    int64_t time_s = event->time_us / US_PER_SECOND;
    /* Such a row is deduplicated. It also keeps its source, so the files of the same export that
     * were imported earlier look like live events, and --before would leave out all the others. */
    bool keeps_identity = event->is_own_export && o->id == NULL && o->attempt == NULL;

    if (keeps_identity || p->first_live_us == 0 || time_s < p->first_live_us / US_PER_SECOND ||
        time_s > p->last_live_us / US_PER_SECOND) {
        return;
    }
    if (!fx->overlap.is_possible) {
        (void)snprintf(fx->overlap_file, sizeof fx->overlap_file, "%s", file);
        fx->overlap_line = line;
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

    timefmt_us(when, fx->project.first_live_us);
    if (fx->project.cannot_query) {
        import_messages_doubt(
            fx->messages, fx->overlap_file, fx->overlap_line,
            "the import may overlap live events, because it has events from after "
            "the project was created, and the server cannot run the query that "
            "would tell. To leave them out, pass --before %.19sZ%s",
            when, segment);
        return;
    }
    import_messages_doubt(
        fx->messages, fx->overlap_file, fx->overlap_line,
        "the import overlaps the project's live events, or an earlier import with another source; "
        "what both recorded counts twice unless it has the same ID. %s record the same activity, "
        "pass --before %.19sZ%s",
        fx->options->before != NULL
            ? "Test events from before you went live also cause this; in that case, keep your "
              "--before and add --yes. Otherwise, if both"
            : "If they",
        when, segment);
}

/* ---- webhooks ---- */

static bool sends(const struct import_webhook *hook, struct slice name)
{
    struct slice rest = buf_slice(&hook->names);
    bool found = rest.len == 0;

    while (!found && rest.len > 0) {
        found = slice_eq(text_take_until(&rest, '\0'), name);
    }
    return found;
}

static void check_webhooks(struct import_effects *fx, const struct import_event *event)
{
    struct import_webhook *hooks = (void *)fx->project.webhooks.ptr;
    size_t count = fx->project.webhooks.len / sizeof *hooks;
    bool is_sent = false;

    buf_clear(&fx->name);
    if (count > 0 && event->name.len > 0) {
        json_unescape(event->name, &fx->name);
    }
    for (size_t i = 0; i < count; i++) {
        if (sends(&hooks[i], buf_slice(&fx->name))) {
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
        if (hooks[i].is_reached && !hooks[i].is_reported) {
            hooks[i].is_reported = true;
            import_messages_doubt(
                fx->messages, NULL, 0,
                "the webhook %s will send imported events, even after a pause, and live events "
                "wait behind them; to avoid that, use `tallyman pipeline delete`, and create it "
                "again after the import",
                hooks[i].label);
        }
    }
}

/* ---- all effects ---- */

void import_effects_add(struct import_effects *fx, const char *file, uint64_t line,
                        const struct import_event *event)
{
    check_period(fx, file, line, event);
    check_webhooks(fx, event);
    if (fx->project.lacked[0] != '\0' && !has_new_event(&fx->unchecked)) {
        probe(fx, &fx->unchecked, event->text);
    }
}

static bool takes_place(struct import_effect *effect)
{
    if (effect->probe != NULL && !import_finish(effect->probe)) {
        stop_probing(effect);
    }
    return has_new_event(effect);
}

void import_effects_settle(struct import_effects *fx, bool is_whole)
{
    bool overlaps = takes_place(&fx->overlap);
    /* Only a run with the same options can have stored these IDs, and it had passed this check. */
    bool resumes = is_whole && fx->looks_live && fx->overlap.probed.duplicates > 0;

    if (overlaps && !resumes && !fx->is_overlap_reported) {
        fx->is_overlap_reported = true;
        report_overlap(fx);
    }
    if (takes_place(&fx->webhook)) {
        report_webhooks(fx);
    }
    if (takes_place(&fx->unchecked) && !fx->is_refused && !fx->is_unchecked_reported) {
        fx->is_unchecked_reported = true;
        import_messages_doubt(fx->messages, NULL, 0,
                              "the import may count events twice or send them to a webhook; to "
                              "check that, use a key that also has %s",
                              fx->project.lacked);
    }
}

void import_effects_free(struct import_effects *fx)
{
    stop_probing(&fx->overlap);
    stop_probing(&fx->webhook);
    stop_probing(&fx->unchecked);
    import_project_free(&fx->project);
    buf_free(&fx->name);
}
