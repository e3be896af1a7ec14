/* traffic_lists: the table of the traffic report's lists and filters. */
#ifndef API_REPORTS_TRAFFIC_LISTS_H
#define API_REPORTS_TRAFFIC_LISTS_H

/* X(list, its filter, the SQL that the filter tests, where, the fields of a row, help). Lists are
 * added at the end. */
// clang-format off
#define BY_ORIGIN(what) "By the " what " of each session's first view"
#define MASKED(column)  "{{masked}}(" column ")"
#define LISTS(X)                                                                                  \
    X("pages", "page", "page", ON_PAGE, entry, "By path, most visitors first")                    \
    X("referrers", "referrer", "{{origin's owner}}", ON_ORIGIN, rated,                            \
      BY_ORIGIN("referring host, or its owner's name,"))                                          \
    X("sources", "source", MASKED("utm_source"), ON_ORIGIN, rated, BY_ORIGIN("utm_source"))       \
    X("mediums", "medium", MASKED("utm_medium"), ON_ORIGIN, rated, BY_ORIGIN("utm_medium"))       \
    X("campaigns", "campaign", MASKED("utm_campaign"), ON_ORIGIN, rated,                          \
      BY_ORIGIN("utm_campaign"))                                                                  \
    X("countries", "country", "{{country code}}", ON_ORIGIN, rated, BY_ORIGIN("country"))         \
    X("devices", "device", "device_type", ON_ORIGIN, rated, BY_ORIGIN("$device_type"))            \
    X("browsers", "browser", "browser", ON_ORIGIN, rated, BY_ORIGIN("$browser"))                  \
    X("events", "event", MASKED("name"), ON_EVENT, entry, "Events other than views, by name")     \
    X("operating_systems", "os", "os", ON_ORIGIN, rated, BY_ORIGIN("$os"))                        \
    X("channels", "channel", "{{channel}}", ON_ORIGIN, rated,                                     \
      BY_ORIGIN("channel (direct, search, social, email, paid, ai or other)"))                    \
    X("hosts", "host", "site", ON_HOST, entry, "By the host of each view")                        \
    X("entry_pages", "entry_page", "entry_path", ON_ENDS, rated, "By each session's first view")  \
    X("exit_pages", "exit_page", "exit_path", ON_ENDS, entry, "By each session's last view")
/* Those of traffic_views.c, which have no filter of their own. */
#define ON_REQUEST "Only if lists names it. "
#define VIEW_LISTS(X)                                                                             \
    X("page_times", , , , timed, ON_REQUEST "The time on each page, in the order of pages")       \
    X("next_pages", , , , neighbour,                                                              \
      ON_REQUEST "The nearest other page after that of the filter page, which it needs")          \
    X("previous_pages", , , , neighbour, ON_REQUEST "Like next_pages, for the page before")       \
    X("live_pages", , , , live, ON_REQUEST "The latest page of each of live_visitors")
/* Those of traffic_clicks.c. */
#define CLICK_LISTS(X)                                                                            \
    X("outbound_links", "outbound_link", "outbound_link", ON_OUTBOUND, clicked,                   \
      ON_REQUEST "Clicked links to other hosts, by address, or for a viewer by host")             \
    X("downloads", "download", "download", ON_DOWNLOAD, clicked,                                  \
      ON_REQUEST "Clicked links to files, by address. It needs the scope query:read")
#define ALL_LISTS(X) LISTS(X) VIEW_LISTS(X) CLICK_LISTS(X)
#define FILTERS(X)   LISTS(X) CLICK_LISTS(X) X(, "goal_page", "page", ON_GOAL_PAGE)
// clang-format on
#define FILTER_NAME(list, filter, ...) filter ", "

#endif
