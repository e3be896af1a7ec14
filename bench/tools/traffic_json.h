/* traffic_json: an event of traffic.h as posthog-js sends it.
 *
 * The names and types are those of a recorded visit.
 * tests/clients/traffic.mjs records one again and compares the two. */
#ifndef BENCH_TOOLS_TRAFFIC_JSON_H
#define BENCH_TOOLS_TRAFFIC_JSON_H

#include <stdarg.h>
#include <time.h>

#include "bench/tools/traffic.h"

#define TRAFFIC_EVENT_MAX 6144u
#define TRAFFIC_UUID_AT   9u /* offset of the UUID's text in an event */
#define TRAFFIC_UUID_LEN  36u
#define TRAFFIC_HOST      "shop.example.com"
#define TRAFFIC_NO_TOKEN  "phc_0000000000000000000000000000000000000000000"

#define TRAFFIC_PICK(random, list) (&(list)[traffic_skewed(random, sizeof(list) / sizeof *(list))])

static const struct traffic_browser {
    const char *os, *os_version, *name, *type, *agent;
    unsigned version, width, height;
} traffic_browsers[] = {
    {"Windows", "10", "Chrome", "Desktop",
     "(Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) "
     "Chrome/142.0.0.0 Safari/537.36",
     142, 1920, 1080},
    {"iOS", "18.6.0", "Mobile Safari", "Mobile",
     "(iPhone; CPU iPhone OS 18_6 like Mac OS X) "
     "AppleWebKit/605.1.15 (KHTML, like Gecko) "
     "Version/18.0 Mobile/15E148 Safari/604.1",
     18, 393, 852},
    {"Android", "10.0.0", "Chrome", "Mobile",
     "(Linux; Android 10; K) AppleWebKit/537.36 (KHTML, like Gecko) "
     "Chrome/141.0.0.0 Mobile Safari/537.36",
     141, 412, 915},
    {"Mac OS X", "10.15.7", "Safari", "Desktop",
     "(Macintosh; Intel Mac OS X 10_15_7) "
     "AppleWebKit/605.1.15 (KHTML, like Gecko) Version/26.0 Safari/605.1.15",
     26, 1512, 982},
    {"Windows", "10", "Microsoft Edge", "Desktop",
     "(Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) "
     "Chrome/142.0.0.0 Safari/537.36 Edg/142.0.0.0",
     142, 1536, 864},
    {"Windows", "10", "Firefox", "Desktop",
     "(Windows NT 10.0; Win64; x64; rv:144.0) Gecko/20100101 Firefox/144.0", 144, 2560, 1440},
};

static const struct traffic_locale {
    const char *zone, *offset, *language, *prefix, *country;
} traffic_locales[] = {
    {"America/New_York", "300", "en-US", "en", "US"},
    {"Europe/Berlin", "-60", "de-DE", "de", "DE"},
    {"America/Los_Angeles", "480", "en-US", "en", "US"},
    {"Europe/London", "0", "en-GB", "en", "GB"},
    {"Asia/Calcutta", "-330", "en-IN", "en", "IN"},
    {"America/Sao_Paulo", "180", "pt-BR", "pt", "BR"},
    {"Europe/Paris", "-60", "fr-FR", "fr", "FR"},
    {"Asia/Tokyo", "-540", "ja", "ja", "JP"},
};

static const struct traffic_source {
    const char *referrer, *domain;
    const char *utm_source, *utm_medium; /* NULL without a campaign */
} traffic_sources[] = {
    {"$direct", "$direct", NULL, NULL},
    {"https://www.google.com/", "www.google.com", NULL, NULL},
    {"https://mail.example.org/", "mail.example.org", "newsletter", "email"},
    {"https://duckduckgo.com/", "duckduckgo.com", NULL, NULL},
    {"https://news.example.net/", "news.example.net", NULL, NULL},
    {"https://www.google.com/", "www.google.com", "google", "cpc"},
    {"https://www.bing.com/", "www.bing.com", NULL, NULL},
    {"https://blog.example.org/best-shops", "blog.example.org", NULL, NULL},
    {"https://social.example/", "social.example", "social", "post"},
    {"https://forum.example.net/", "forum.example.net", NULL, NULL},
};

static const char *const traffic_campaigns[] = {"spring_sale", "launch", "weekly", "retargeting"};
static const char *const traffic_plans[] = {"free", "pro", "team", "enterprise"};
static const char *const traffic_buttons[] = {"Show more", "Add to cart", "Search", "Compare"};
static const char *const traffic_paths[] = {"/", "/pricing", "/products", "/cart", "/blog"};

/* In the order of enum traffic_kind. */
static const char *const traffic_names[] = {"$pageview", "$autocapture", "$identify",
                                            "signup",    "purchase",     "$pageleave"};

/* The SDK sends these as null once any campaign parameter is set. Each name follows a prefix. */
static const char *const traffic_unset_parameters[] = {
    "utm_content", "utm_term", "gad_source", "mc_cid", "gclid",     "gclsrc", "dclid",  "gbraid",
    "wbraid",      "fbclid",   "msclkid",    "twclid", "li_fat_id", "igshid", "ttclid", "rdt_cid",
    "epik",        "qclid",    "sccid",      "oppref", "bfcid",     "irclid", "_kx"};

/* An event while it is written, with the values that appear in it more than once. */
struct traffic_writer {
    char *at;
    const struct traffic *traffic;
    struct traffic_step step;
    const struct traffic_browser *browser;
    const struct traffic_source *source;
    const char *campaign, *plan;
    uint64_t time_ms, detail;
    char device[TRAFFIC_UUID_LEN + 1], user[24];
    char path[32], entry_path[32], query[96];
};

/* What the store keeps beside an event's text. */
struct traffic_event {
    size_t len;
    uint64_t time_ms;
    const char *name;
    char distinct_id[TRAFFIC_UUID_LEN + 1];
};

static inline char *traffic_digits(char *at, uint64_t value, unsigned base, unsigned width)
{
    for (unsigned i = width; i-- > 0; value /= base) {
        at[i] = "0123456789abcdefghijklmnopqrstuvwxyz"[value % base];
    }
    at[width] = '\0';
    return at + width;
}

/* sprintf for %s, %u and %0Nu only, at a fraction of its cost. Returns the end of the text. */
__attribute__((format(printf, 2, 3))) static inline char *traffic_put(char *at, const char *format,
                                                                      ...)
{
    va_list arguments;
    va_start(arguments, format);
    for (;; format++) {
        const char *mark = strchrnul(format, '%');
        at = mempcpy(at, format, (size_t)(mark - format));
        if (*mark == '\0') {
            break;
        }
        format = mark + 1;
        if (*format == 's') {
            at = stpcpy(at, va_arg(arguments, const char *));
            continue;
        }
        unsigned value = va_arg(arguments, unsigned);
        unsigned width = 1;
        for (unsigned rest = value; rest >= 10; rest /= 10) {
            width++;
        }
        if (*format == '0') {
            width = (unsigned)(format[1] - '0');
            format += 2;
        }
        ensure(*format == 'u');
        at = traffic_digits(at, value, 10, width);
    }
    va_end(arguments);
    *at = '\0';
    return at;
}

static inline char *traffic_put_time(char *at, uint64_t ms)
{
    time_t seconds = (time_t)(ms / 1000);
    struct tm tm;
    (void)gmtime_r(&seconds, &tm);
    return traffic_put(at, "%u-%02u-%02uT%02u:%02u:%02u.%03uZ", (unsigned)tm.tm_year + 1900,
                       (unsigned)tm.tm_mon + 1, (unsigned)tm.tm_mday, (unsigned)tm.tm_hour,
                       (unsigned)tm.tm_min, (unsigned)tm.tm_sec, (unsigned)(ms % 1000));
}

/* Version 7. */
static inline char *traffic_put_uuid(char *at, uint64_t ms, uint64_t random)
{
    uint64_t low = payload_next(&random) >> 2 | UINT64_C(1) << 63;
    const uint64_t groups[] = {ms >> 16, ms, 0x7000 | (random & 0xfff), low >> 48, low};
    static const unsigned widths[] = {8, 4, 4, 4, 12};
    for (unsigned group = 0; group < 5; group++) {
        for (unsigned i = widths[group]; i-- > 0;) {
            *at++ = "0123456789abcdef"[groups[group] >> 4 * i & 15];
        }
        *at++ = '-';
    }
    *--at = '\0';
    return at;
}

/* The UUID that the browser made at the time of event `number`. */
static inline void traffic_id(struct traffic_writer *w, const char *name,
                              enum traffic_purpose purpose, uint64_t number)
{
    char id[TRAFFIC_UUID_LEN + 1];
    traffic_put_uuid(id, traffic_time_ms(w->traffic, number),
                     traffic_random(w->traffic, purpose, number));
    w->at = traffic_put(w->at, "\"%s\":\"%s\",", name, id);
}

static inline void traffic_path(char *out, unsigned page)
{
    if (page < sizeof traffic_paths / sizeof *traffic_paths) {
        traffic_put(out, "%s", traffic_paths[page]);
    } else {
        traffic_put(out, "/products/item-%u", page);
    }
}

static inline void traffic_prepare(struct traffic_writer *w, uint64_t number)
{
    const struct traffic *t = w->traffic;
    w->step = traffic_step(t, number);
    w->time_ms = traffic_time_ms(t, number);
    w->detail = traffic_random(t, TRAFFIC_FOR_DETAIL, number);
    w->browser = TRAFFIC_PICK(w->step.device, traffic_browsers);
    uint64_t source = traffic_random(t, TRAFFIC_FOR_SOURCE, w->step.first);
    w->source = TRAFFIC_PICK(source, traffic_sources);
    w->campaign = *TRAFFIC_PICK(source << 32, traffic_campaigns);
    if (w->source->utm_source != NULL) {
        traffic_put(w->query, "?utm_source=%s&utm_medium=%s&utm_campaign=%s", w->source->utm_source,
                    w->source->utm_medium, w->campaign);
    }
    uint64_t user = traffic_random(t, TRAFFIC_FOR_USER, w->step.visitor);
    w->plan = *TRAFFIC_PICK(user, traffic_plans);
    traffic_digits(traffic_put(w->user, "user-"), user, 36, 12);
    /* A device was first seen at some time in 2025. */
    traffic_put_uuid(w->device, UINT64_C(1735689600000) + w->step.device % UINT64_C(31536000000),
                     w->step.device);
    traffic_path(w->path, w->step.view.page);
    traffic_path(w->entry_path, w->step.entry_page);
}

static inline const char *traffic_distinct_id(const struct traffic_writer *w)
{
    return w->step.identified ? w->user : w->device;
}

static inline void traffic_browser(struct traffic_writer *w)
{
    const struct traffic_browser *b = w->browser;
    const struct traffic_locale *l = TRAFFIC_PICK(
        traffic_random(w->traffic, TRAFFIC_FOR_MEMBER, w->step.visitor), traffic_locales);
    unsigned narrower = b->width > 1000 ? (unsigned)(w->step.device % 400) : 0;
    w->at = traffic_put(w->at,
                        "\"$os\":\"%s\",\"$os_version\":\"%s\",\"$browser\":\"%s\","
                        "\"$device_type\":\"%s\",\"$timezone\":\"%s\",\"$timezone_offset\":%s,",
                        b->os, b->os_version, b->name, b->type, l->zone, l->offset);
    if (w->traffic->countries) {
        w->at = traffic_put(w->at, "\"$geoip_country_code\":\"%s\",", l->country);
    }
    w->at = traffic_put(w->at,
                        "\"$current_url\":\"https://%s%s%s\",\"$host\":\"%s\","
                        "\"$pathname\":\"%s\",",
                        TRAFFIC_HOST, w->path, w->step.views <= 1 ? w->query : "", TRAFFIC_HOST,
                        w->path);
    w->at = traffic_put(w->at,
                        "\"$raw_user_agent\":\"Mozilla/5.0 %s\",\"$browser_version\":%u,"
                        "\"$browser_language\":\"%s\",\"$browser_language_prefix\":\"%s\",",
                        b->agent, b->version, l->language, l->prefix);
    w->at = traffic_put(w->at,
                        "\"$screen_height\":%u,\"$screen_width\":%u,\"$viewport_height\":%u,"
                        "\"$viewport_width\":%u,",
                        b->height, b->width, b->height - 130, b->width - narrower);
}

static inline void traffic_library(struct traffic_writer *w)
{
    char insert_id[17];
    char started[32];
    uint64_t state = w->detail;
    traffic_digits(traffic_digits(insert_id, payload_next(&state), 36, 8), w->detail, 36, 8);
    traffic_put_time(started, traffic_time_ms(w->traffic, w->step.first) - 30);
    w->at = traffic_put(w->at,
                        "\"$lib\":\"web\",\"$lib_version\":\"1.470.3\",\"$insert_id\":\"%s\","
                        "\"$time\":%u.%03u,\"$sdk_dist_channel\":\"npm\","
                        "\"$initialization_time\":\"%s\","
                        "\"$configured_session_timeout_ms\":1800000,\"distinct_id\":\"%s\","
                        "\"$device_id\":\"%s\",",
                        insert_id, (unsigned)(w->time_ms / 1000), (unsigned)(w->time_ms % 1000),
                        started, traffic_distinct_id(w), w->device);
    if (w->step.identified) {
        w->at = traffic_put(w->at, "\"plan\":\"%s\",\"$user_id\":\"%s\",", w->plan, w->user);
    }
    w->at = traffic_put(w->at,
                        "\"$sdk_debug_extensions_init_method\":\"synchronous\","
                        "\"$sdk_debug_extensions_init_time_ms\":%u,",
                        (unsigned)(2 + w->step.first % 9));
}

static inline void traffic_campaign(struct traffic_writer *w, const char *prefix)
{
    const struct traffic_source *s = w->source;
    if (s->utm_source == NULL) {
        w->at = traffic_put(w->at,
                            "\"%sutm_source\":null,\"%sutm_medium\":null,\"%sutm_campaign\":null,",
                            prefix, prefix, prefix);
    } else {
        w->at = traffic_put(w->at,
                            "\"%sutm_source\":\"%s\",\"%sutm_medium\":\"%s\","
                            "\"%sutm_campaign\":\"%s\",",
                            prefix, s->utm_source, prefix, s->utm_medium, prefix, w->campaign);
    }
}

static inline void traffic_parameters(struct traffic_writer *w, const char *prefix)
{
    traffic_campaign(w, prefix);
    for (size_t i = 0; i < sizeof traffic_unset_parameters / sizeof *traffic_unset_parameters;
         i++) {
        w->at = traffic_put(w->at, "\"%s%s\":null,", prefix, traffic_unset_parameters[i]);
    }
}

static inline void traffic_referrer(struct traffic_writer *w, const char *prefix)
{
    w->at = traffic_put(w->at, "\"%sreferrer\":\"%s\",\"%sreferring_domain\":\"%s\",", prefix,
                        w->source->referrer, prefix, w->source->domain);
}

static inline void traffic_entry(struct traffic_writer *w, const char *prefix, const char *url_name)
{
    traffic_referrer(w, prefix);
    w->at =
        traffic_put(w->at, "\"%s%s\":\"https://%s%s%s\",\"%shost\":\"%s\",\"%spathname\":\"%s\",",
                    prefix, url_name, TRAFFIC_HOST, w->entry_path, w->query, prefix, TRAFFIC_HOST,
                    prefix, w->entry_path);
}

static inline void traffic_click(struct traffic_writer *w)
{
    const char *text = *TRAFFIC_PICK(w->detail, traffic_buttons);
    w->at = traffic_put(w->at,
                        "\"$event_type\":\"click\",\"$ce_version\":1,"
                        "\"$elements\":[{\"tag_name\":\"button\",\"$el_text\":\"%s\","
                        "\"classes\":[\"btn\",\"primary\"],\"attr__class\":\"btn primary\","
                        "\"nth_child\":1,\"nth_of_type\":1},{\"tag_name\":\"main\","
                        "\"classes\":[\"page\"],\"attr__class\":\"page\",\"nth_child\":1,"
                        "\"nth_of_type\":1},{\"tag_name\":\"body\",\"nth_child\":2,"
                        "\"nth_of_type\":1}],",
                        text);
    w->at = traffic_put(w->at,
                        "\"$elements_chain\":\"button.btn.primary:attr__class=\\\"btn primary\\\""
                        "nth-child=\\\"1\\\"nth-of-type=\\\"1\\\"text=\\\"%s\\\";"
                        "main.page:attr__class=\\\"page\\\""
                        "nth-child=\\\"1\\\"nth-of-type=\\\"1\\\";"
                        "body:nth-child=\\\"2\\\"nth-of-type=\\\"1\\\"\",\"$el_text\":\"%s\",",
                        text, text);
}

static inline void traffic_own_properties(struct traffic_writer *w)
{
    switch (w->step.kind) {
    case TRAFFIC_PAGEVIEW:
        w->at = traffic_put(w->at, "\"title\":\"Page %u | Demo shop\",%s", w->step.view.page,
                            w->step.views > 1 ? "\"navigation_type\":\"pushState\"," : "");
        break;
    case TRAFFIC_CLICK:
        traffic_click(w);
        break;
    case TRAFFIC_IDENTIFY:
        w->at = traffic_put(w->at, "\"$anon_distinct_id\":\"%s\",", w->device);
        break;
    case TRAFFIC_PURCHASE: /* halves add up exactly in any order */
        w->at = traffic_put(w->at, "\"revenue\":%u.5,\"currency\":\"USD\",",
                            9 + (unsigned)traffic_skewed(w->detail, 500));
        break;
    case TRAFFIC_SIGNUP:
    case TRAFFIC_PAGELEAVE:
        break;
    }
}

static inline void traffic_session(struct traffic_writer *w)
{
    w->at =
        traffic_put(w->at, "\"token\":\"%s\",\"$config_defaults\":\"unset\",", w->traffic->token);
    traffic_id(w, "$session_id", TRAFFIC_FOR_SESSION, w->step.first);
    traffic_id(w, "$window_id", TRAFFIC_FOR_WINDOW, w->step.first);
    traffic_entry(w, "$session_entry_", "url");
    if (w->source->utm_source != NULL) {
        traffic_campaign(w, "$session_entry_");
    }
    w->at = traffic_put(w->at, "\"$recording_status\":\"disabled\","
                               "\"$lib_custom_api_host\":\"https://t.example.com\",");
    traffic_id(w, "$pageview_id", TRAFFIC_FOR_UUID, w->step.view.number);
}

static inline void traffic_left_page(struct traffic_writer *w, struct traffic_view left)
{
    char path[sizeof w->path];
    traffic_path(path, left.page);
    traffic_id(w, "$prev_pageview_id", TRAFFIC_FOR_UUID, left.number);
    unsigned percent = (unsigned)(w->detail % 100);
    for (unsigned i = 0; i < 4; i++) {
        const char *which = i % 2 == 0 ? "last" : "max";
        const char *what = i < 2 ? "scroll" : "content";
        w->at = traffic_put(
            w->at, "\"$prev_pageview_%s_%s\":%u,\"$prev_pageview_%s_%s_percentage\":0.%02u,", which,
            what, percent * 23 + (i < 2 ? 0 : w->browser->height), which, what, percent);
    }
    uint64_t ms = w->time_ms - traffic_time_ms(w->traffic, left.number);
    w->at = traffic_put(w->at,
                        "\"$prev_pageview_pathname\":\"%s\",\"$prev_pageview_duration\":%u.%03u,",
                        path, (unsigned)(ms / 1000), (unsigned)(ms % 1000));
}

static inline void traffic_person(struct traffic_writer *w)
{
    w->at = traffic_put(w->at,
                        "\"$set\":{\"email\":\"%s@example.com\",\"plan\":\"%s\","
                        "\"last_sign_in\":%u},\"$set_once\":{",
                        w->user, w->plan, (unsigned)(w->time_ms / 1000));
    traffic_entry(w, "$initial_", "current_url");
    traffic_parameters(w, "$initial_");
    traffic_entry(w, "$", "current_url");
    traffic_parameters(w, "");
    w->at = traffic_put(w->at - 1, "},");
}

/* Writes event `number` and a NUL. `out` has room for TRAFFIC_EVENT_MAX bytes. */
static inline struct traffic_event traffic_event(const struct traffic *t, uint64_t number,
                                                 char *out)
{
    struct traffic_writer w = {.at = traffic_put(out, "{"), .traffic = t};
    traffic_prepare(&w, number);
    enum traffic_kind kind = w.step.kind;
    traffic_id(&w, "uuid", TRAFFIC_FOR_UUID, number);
    w.at = traffic_put(w.at, "\"event\":\"%s\",\"properties\":{", traffic_names[kind]);
    traffic_browser(&w);
    traffic_library(&w);
    if (w.source->utm_source != NULL) {
        traffic_parameters(&w, "");
    }
    traffic_referrer(&w, "$");
    traffic_own_properties(&w);
    traffic_session(&w);
    if (kind == TRAFFIC_PAGELEAVE || (kind == TRAFFIC_PAGEVIEW && w.step.views > 1)) {
        traffic_left_page(&w, kind == TRAFFIC_PAGELEAVE ? w.step.view : w.step.previous);
    }
    const char *identified = w.step.identified ? "true" : "false";
    w.at = traffic_put(w.at,
                       "\"$browser_type\":\"browser\",\"$is_identified\":%s,"
                       "\"$process_person_profile\":%s,\"$lib_rate_limit_remaining_tokens\":99},",
                       identified, identified);
    if (kind == TRAFFIC_IDENTIFY) {
        traffic_person(&w);
    }
    w.at = traffic_put(traffic_put_time(traffic_put(w.at, "\"timestamp\":\""), w.time_ms), "\"}");

    struct traffic_event event = {
        .len = (size_t)(w.at - out), .time_ms = w.time_ms, .name = traffic_names[kind]};
    ensure(event.len < TRAFFIC_EVENT_MAX);
    traffic_put(event.distinct_id, "%s", traffic_distinct_id(&w));
    return event;
}

#endif
