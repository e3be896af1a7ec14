/* The assembler embeds the files of web/ as they are, so the console needs no build tools. */
#include "console/console.h"

// clang-format off
#define FILES(X) \
    X(analysis, js) \
    X(api, js) \
    X(catalog, js) \
    X(chart, js) \
    X(charts, css) \
    X(components, css) \
    X(components, js) \
    X(csv, js) \
    X(daily_id, js) \
    X(destination, js) \
    X(dialog, js) \
    X(dom, js) \
    X(double_click, js) \
    X(drafts, js) \
    X(enrichment, js) \
    X(erasure, js) \
    X(error_occurrences, js) \
    X(error_stack, js) \
    X(event_text, js) \
    X(events, js) \
    X(exclusions, js) \
    X(explore, js) \
    X(fields, js) \
    X(files, js) \
    X(filters, js) \
    X(format, js) \
    X(funnel_results, js) \
    X(funnels, js) \
    X(history, js) \
    X(history_read, js) \
    X(icons, js) \
    X(index, html) \
    X(keys, js) \
    X(layout, css) \
    X(live, js) \
    X(logo, svg) \
    X(main, js) \
    X(memory, js) \
    X(messages, js) \
    X(overview, js) \
    X(page_groups, js) \
    X(period, js) \
    X(persons, js) \
    X(pipeline_forms, js) \
    X(pipelines, js) \
    X(problems, js) \
    X(project_files, js) \
    X(upload_examples, js) \
    X(project_list, js) \
    X(project_tabs, js) \
    X(project_visitors, js) \
    X(projects, js) \
    X(quarantine, js) \
    X(query, js) \
    X(rates, js) \
    X(redraw, js) \
    X(rejected, js) \
    X(report_persons, js) \
    X(reports, js) \
    X(result, js) \
    X(retention, js) \
    X(route, js) \
    X(saved, js) \
    X(saved_reports, js) \
    X(setup, js) \
    X(shared, js) \
    X(timeline, js) \
    X(traffic, js) \
    X(traffic_compare, js) \
    X(traffic_details, js) \
    X(traffic_lists, js) \
    X(traffic_live, js) \
    X(traffic_neighbours, js) \
    X(traffic_table, js) \
    X(traffic_times, js) \
    X(traffic_totals, js) \
    X(trend_examples, js) \
    X(trends, js) \
    X(units, js)

#define EMBED(name, extension) \
    __asm__(".pushsection .rodata\n" \
            ".globl console_" #name "_" #extension "\n" \
            "console_" #name "_" #extension ":\n" \
            ".incbin \"src/console/web/" #name "." #extension "\"\n" \
            ".byte 0\n" \
            ".popsection"); \
    extern const char console_##name##_##extension[];
#define ENTRY(name, extension) \
    {#name "." #extension, extension##_type, console_##name##_##extension},
// clang-format on

FILES(EMBED)

static const char html_type[] = "text/html; charset=utf-8";
static const char css_type[] = "text/css; charset=utf-8";
static const char js_type[] = "text/javascript; charset=utf-8";
static const char svg_type[] = "image/svg+xml";

static const struct {
    const char *name, *type, *text;
} files[] = {FILES(ENTRY)};

#define POLICY                                                                          \
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "         \
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; " \
    "require-trusted-types-for 'script'"

#define NOT_FOUND_PAGE                                                                    \
    "<!doctype html><html lang=\"en\"><title>Not found</title>"                           \
    "<meta name=\"viewport\" content=\"width=device-width\">"                             \
    "<link rel=\"stylesheet\" href=\"/console/layout.css\"><main class=\"sign-in\">"      \
    "<h1>Not found</h1><p>This address has no page. Part of the link may be missing.</p>" \
    "<a href=\"/console/\">Open the console</a></main></html>\n"

static void send_file(void *ctx, struct http_request *req)
{
    struct slice name = slice_from(http_path(req), strlen("/console/"));

    (void)ctx;
    http_add_header(req, "Content-Security-Policy", SLICE(POLICY));
    http_add_header(req, "X-Content-Type-Options", SLICE("nosniff"));
    http_add_header(req, "Cache-Control", SLICE("no-store"));
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        if (slice_eq(name.len != 0 ? name : SLICE("index.html"), slice_cstr(files[i].name))) {
            http_answer(req, 200, files[i].type, slice_cstr(files[i].text));
            return;
        }
    }
    http_answer(req, 404, html_type, SLICE(NOT_FOUND_PAGE));
}

/* Browsers follow the redirect, and curl shows the text. */
static void redirect(void *ctx, struct http_request *req)
{
    (void)ctx;
    http_add_header(req, "Location", SLICE("/console/"));
    http_answer(req, 302, "text/plain; charset=utf-8",
                SLICE("This is Tallyman, an ingestion server.\n\n"
                      "Console    /console/ (run `tallyman console` for a sign-in link)\n"
                      "API        /api/v1/openapi.json\n"
                      "Readiness  /readyz\n"));
}

void console_routes(struct http_route out[CONSOLE_ROUTES])
{
    out[0] = (struct http_route){"/", .on_request = redirect};
    out[1] = (struct http_route){"/console", .on_request = redirect};
    out[2] = (struct http_route){"/console/", .on_request = send_file};
    out[3] = (struct http_route){"/console/*", .on_request = send_file};
    /* A page's address that has lost its # gets the page for a missing file. */
    out[4] = (struct http_route){"/console/*/*", .on_request = send_file};
    out[5] = (struct http_route){"/console/*/*/*", .on_request = send_file};
    out[6] = (struct http_route){"/console/*/*/*/*", .on_request = send_file};
    for (size_t i = 0; i < CONSOLE_ROUTES; i++) {
        out[i].methods = HTTP_GET;
        out[i].auth = HTTP_AUTH_OPEN;
        out[i].shape = HTTP_SHAPE_API;
    }
}
