/* The user agents of bots that run scripts. Capture and the reports share this pattern, so it has
 * only what POSIX and RE2 read alike, and no backslash or quote. Letter case does not matter.
 *
 * A change needs a new edition of the session table. tests/clients/bots.mjs compares the pattern
 * with public lists. */
#ifndef SCHEMA_BOT_PATTERN_H
#define SCHEMA_BOT_PATTERN_H

/* "bot" must end a product's name or stand alone, and Cubot makes phones. */
#define BOT_WORDS                                                               \
    "([a-tv-z]|[^c]u)bots?([/-]|$)|[^a-z]bot[/);]| bot mozilla|crawler|spider|" \
    "scraping|synthetic|uptime.?monitor"
/* What an operator adds to a browser's user agent: an address, or a name after Gecko. Old browsers
 * also call themselves compatible, but never after Gecko or beside Chrome. */
#define BOT_FORMS                                                                    \
    "mozilla.*([(+;] ?(https?://|www[.])| www[.]|mailto:|@[a-z]+[.](com|org|net))|"  \
    "(https?://|www[.]|/scan).* mozilla|like gecko(;|, [^s])|gecko.*compatible[;)]|" \
    "compatible[;)].*chrome/"
#define BOT_NAMES                                                                              \
    "googlebot|googleother|google-(inspectiontool|read-aloud|ads|safety)|-google$|"            \
    "google favicon|petalbot|bingpreview|facebookexternalhit|headlesschrome|phantomjs|"        \
    "playwright/|selenium|lighthouse|gtmetrix|ptst/|pingdom|dareboost|thousandeyes|site24x7|"  \
    "statuscake|checkly|dotcom-monitor|sitemonitor|ghost inspector|; rigor[)]| ylt |silktide|" \
    "hardenize|securityheaders|cookiehub|datanyze|linktiger|criticalcss|nitro-optimizer|"      \
    "pwabuilderhttp|testlocally|page-preview|manus-user|scope3/|sqwatcher|mshots|wp rocket"
#define BOT_PATTERN BOT_WORDS "|" BOT_FORMS "|" BOT_NAMES

/* The whole context of a bot's event from posthog-js, whose user agent has no column. */
#define BOT_CONTEXT "{\"bot\":true}"

#endif
