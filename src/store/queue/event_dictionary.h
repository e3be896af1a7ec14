/* The LZ4 dictionary of queued events: names and constants that Segment's and PostHog's browser
 * SDKs send. It holds nothing from stored events, so each row can be read and deleted alone.
 *
 * It is part of the file format and must never change. */
#ifndef STORE_EVENT_DICTIONARY_H
#define STORE_EVENT_DICTIONARY_H

// clang-format off
static const char event_dictionary[] =
    "{\"type\":\"track\",\"event\":\"\",\"properties\":{},\"context\":{\"page\":{\"path\":\"/\","
    "\"referrer\":\"\",\"search\":\"\",\"title\":\"\",\"url\":\"https://\"},\"userAgent\":\"Mozil"
    "la/5.0 (Linux; Android 10; K) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/1 Mobile Safari/"
    "537.36\",\"userAgentData\":{\"brands\":[{\"brand\":\"Chromium\",\"version\":\"\"},{\"brand\""
    ":\"Google Chrome\",\"version\":\"\"}],\"mobile\":false,\"platform\":\"\"},\"locale\":\"en-US"
    "\",\"library\":{\"name\":\"analytics.js\",\"version\":\"next-1.\"},\"timezone\":\"Europe/\"}"
    ",\"integrations\":{},\"traits\":{\"email\":\"\",\"name\":\"\"},\"messageId\":\"ajs-next-\","
    "\"anonymousId\":\"\",\"userId\":null,\"writeKey\":\"\",\"sentAt\":\"20\",\"originalTimestamp"
    "\":\"20\",\"_metadata\":{\"bundled\":[\"Segment.io\"],\"unbundled\":[],\"bundledIds\":[]}}Mo"
    "zilla/5.0 (iPhone; CPU iPhone OS 18_ like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko)"
    " Version/18.0 Mobile/15E148 Safari/604.1\",\"Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7)"
    " Gecko/20100101 Firefox/1\"$anon_distinct_id\":\"\",\"$set\":{},\"$set_once\":{\"$initial_re"
    "ferrer\":\"$direct\",\"$initial_referring_domain\":\"$direct\",\"$initial_current_url\":\"ht"
    "tps://\",\"$initial_host\":\"\",\"$initial_pathname\":\"/\",\"$initial_utm_source\":null,\"$"
    "initial_utm_medium\":null,\"$initial_utm_campaign\":null,\"$initial_utm_content\":null,\"$in"
    "itial_utm_term\":null,\"$initial_gad_source\":null,\"$initial_mc_cid\":null,\"$initial_gclid"
    "\":null,\"$initial_gclsrc\":null,\"$initial_dclid\":null,\"$initial_gbraid\":null,\"$initial"
    "_wbraid\":null,\"$initial_fbclid\":null,\"$initial_msclkid\":null,\"$initial_twclid\":null,"
    "\"$initial_li_fat_id\":null,\"$initial_igshid\":null,\"$initial_ttclid\":null,\"$initial_rdt"
    "_cid\":null,\"$initial_epik\":null,\"$initial_qclid\":null,\"$initial_sccid\":null,\"$initia"
    "l_oppref\":null,\"$initial_bfcid\":null,\"$initial_irclid\":null,\"$initial__kx\":null,\"$us"
    "er_id\":\"\",\"utm_source\":\"\",\"utm_medium\":\"\",\"utm_campaign\":\"\",\"utm_content\":n"
    "ull,\"utm_term\":null,\"gad_source\":null,\"mc_cid\":null,\"gclid\":null,\"gclsrc\":null,\"d"
    "clid\":null,\"gbraid\":null,\"wbraid\":null,\"fbclid\":null,\"msclkid\":null,\"twclid\":null"
    ",\"li_fat_id\":null,\"igshid\":null,\"ttclid\":null,\"rdt_cid\":null,\"epik\":null,\"qclid\""
    ":null,\"sccid\":null,\"oppref\":null,\"bfcid\":null,\"irclid\":null,\"_kx\":null,\"$session_"
    "entry_utm_source\":\"\",\"$session_entry_utm_medium\":\"\",\"$session_entry_utm_campaign\":"
    "\"\",\"$active_feature_flags\":[],\"$feature_flag_payloads\":{},\"$feature/\",\"$groups\":{}"
    ",\"event\":\"$autocapture\",\"$event_type\":\"click\",\"$ce_version\":1,\"$elements\":[{\"ta"
    "g_name\":\"div\",\"$el_text\":\"\",\"classes\":[\"\"],\"attr__class\":\"\",\"nth_child\":1,"
    "\"nth_of_type\":1},{\"tag_name\":\"body\",\"nth_child\":2,\"nth_of_type\":1}],\"$elements_ch"
    "ain\":\"button:attr__class=\\\"\\\"attr__href=\\\"\\\"attr__id=\\\"\\\"nth-child=\\\"1\\\"nt"
    "h-of-type=\\\"1\\\"text=\\\"\\\";div:nth-child=\\\"2\\\"nth-of-type=\\\"1\\\";body:nth-child"
    "=\\\"2\\\"nth-of-type=\\\"1\\\"\",\"$el_text\":\"\",\"$prev_pageview_id\":\"\",\"$prev_pagev"
    "iew_last_scroll\":0,\"$prev_pageview_last_scroll_percentage\":0.,\"$prev_pageview_max_scroll"
    "\":0,\"$prev_pageview_max_scroll_percentage\":0.,\"$prev_pageview_last_content\":0,\"$prev_p"
    "ageview_last_content_percentage\":0.,\"$prev_pageview_max_content\":0,\"$prev_pageview_max_c"
    "ontent_percentage\":0.,\"$prev_pageview_pathname\":\"/\",\"$prev_pageview_duration\":0,\"nav"
    "igation_type\":\"pushState\",\"$browser_type\":\"browser\",\"$is_identified\":true,\"$proces"
    "s_person_profile\":true,{\"uuid\":\"01\",\"event\":\"$pageview\",\"properties\":{\"$os\":\"W"
    "indows\",\"$os_version\":\"10\",\"$browser\":\"Chrome\",\"$device_type\":\"Desktop\",\"$time"
    "zone\":\"America/\",\"$timezone_offset\":0,\"$current_url\":\"https://\",\"$host\":\"\",\"$p"
    "athname\":\"/\",\"$raw_user_agent\":\"Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/"
    "537.36 (KHTML, like Gecko) Chrome/14.0.0.0 Safari/537.36\",\"$browser_version\":1,\"$browser"
    "_language\":\"en-US\",\"$browser_language_prefix\":\"en\",\"$screen_height\":1080,\"$screen_"
    "width\":1920,\"$viewport_height\":0,\"$viewport_width\":0,\"$lib\":\"web\",\"$lib_version\":"
    "\"1.\",\"$insert_id\":\"\",\"$time\":1,\"$sdk_dist_channel\":\"npm\",\"$initialization_time"
    "\":\"20Z\",\"$configured_session_timeout_ms\":1800000,\"distinct_id\":\"01\",\"$device_id\":"
    "\"01\",\"$sdk_debug_extensions_init_method\":\"synchronous\",\"$sdk_debug_extensions_init_ti"
    "me_ms\":0,\"$referrer\":\"$direct\",\"$referring_domain\":\"$direct\",\"title\":\"\",\"token"
    "\":\"phc_\",\"$config_defaults\":\"unset\",\"$session_id\":\"01\",\"$window_id\":\"01\",\"$s"
    "ession_entry_referrer\":\"$direct\",\"$session_entry_referring_domain\":\"$direct\",\"$sessi"
    "on_entry_url\":\"https://\",\"$session_entry_host\":\"\",\"$session_entry_pathname\":\"/\","
    "\"$recording_status\":\"disabled\",\"$sdk_debug_retry_queue_size\":0,\"$lib_custom_api_host"
    "\":\"https://\",\"$pageview_id\":\"01\",\"$browser_type\":\"browser\",\"$is_identified\":fal"
    "se,\"$process_person_profile\":false,\"$lib_rate_limit_remaining_tokens\":99},\"timestamp\":"
    "\"20";
// clang-format on

#endif
