"""Results depend on neither the default profile, nor undocumented rights, nor settings of newer releases."""
import random
import re

import pytest
from both_engines import EAGER, serving
from clickhouse_relay import OldVersion, Relay
from conftest import ROOT
from real_clickhouse import HOSTILE, settings_xml
from shard_site import Site, crowd
from session_site import PERIOD
from compared_answers import QUERIES, REPORTS, compare, fill, queries, segment_visits, visits
from waiting import wait_for

pytestmark = pytest.mark.integration
RELEASED_READER = {  # the settings of a reader of 0.3.0
    "final", "allow_ddl", "allow_introspection_functions", "max_execution_time", "max_result_rows", "max_result_bytes",
    "max_memory_usage", "result_overflow_mode", "read_overflow_mode", "timeout_overflow_mode", "use_query_cache",
    "cancel_http_readonly_queries_on_client_close", "use_query_condition_cache", "output_format_write_statistics",
    "session_timezone", "date_time_input_format", "cast_string_to_date_time_mode", "date_time_output_format",
    "output_format_json_quote_64bit_integers", "http_write_exception_in_output_format", "readonly"}


def as_released(xml):
    for name in set(re.findall(r"<(\w+)><const/>", xml)) - RELEASED_READER:
        xml = re.sub(f"<{name}>.*</{name}>", "", xml)
    return xml


def edit_users(clickhouse, pattern, replacement):
    users = clickhouse.path / "users.xml"
    text, count = re.subn(pattern, replacement, users.read_text())
    assert count == 1
    users.write_text(text)
    clickhouse.kill()
    clickhouse.start()


def test_the_hostile_profile_changes_the_fixed_settings():
    fixed = set(re.findall(r'\{"(\w+)", "', (ROOT / "src/events/clickhouse/fixed_settings.c").read_text()))
    # ClickHouse's default is already the wrong value, the tests' server could not run with another, or 24.8 lacks it.
    assert fixed - set(HOSTILE) == {
        "dialect", "use_query_cache", "use_query_condition_cache", "allow_experimental_parallel_reading_from_replicas",
        "output_format_json_escape_forward_slashes", "output_format_parallel_formatting",
        "input_format_parallel_parsing", "enable_scopes_for_with_statement", "insert_allow_materialized_columns",
        "date_time_64_output_format_cut_trailing_zeros_align_to_groups_of_thousands"}


def test_results_are_the_embedded_engines_and_need_no_newer_setting():
    events, calls = visits(random.Random(1), 0, 60), segment_visits()
    with (serving("embedded", env=EAGER) as embedded, serving("external", env=EAGER) as external,
          Relay(external.clickhouse) as relay):
        old = relay.rewrite = OldVersion(external.clickhouse)
        external.stop()
        external.args[external.args.index(external.clickhouse.url)] = relay.url
        sites = [Site(server, name="shop") for server in (external.start(), embedded)]
        for site in sites:
            site.has_table = True
            site.server.settle()
            fill(site, events, calls)
        assert sites[0].call("get-traffic", "traffic", 200, PERIOD)["current"]["sessions"] > 40
        compare(sites, [*(("POST", kind, PERIOD | body) for kind, body in REPORTS), *queries(QUERIES),
                        ("GET", "schema", None), ("GET", "catalog?days=36500", None)])
        external.cli("person", "erase", "shop", "user1", "--no-physical", "--yes", check=0)
        external.cli("event-retention", "set", "shop", "--days", "1", "--yes", check=0)
        external.settle()
        external.cli("query-table", "verify", check=0)
        assert sites[0].problems() == {}
        sites[0].delete_project()
        assert old.refused == [] and "failed on the session table" not in external.log
        assert relay.longest_target < 8000  # nginx's default limit


def test_a_released_reader_is_refused_only_if_it_inherits_a_harmful_setting():
    with serving("external", "--query-table", "off") as server:
        site = Site(server)
        site.deliver(crowd())

        def inherit(**settings):
            edit_users(server.clickhouse, "<profiles><default>.*?</default>",
                       f"<profiles><default>{settings_xml(settings)}</default>")

        def visitors():
            return site.call("get-traffic", "traffic", 200, {"days": 2})["current"]["visitors"]

        server.allow_queries(as_released)
        inherit(compatibility="24.8", force_optimize_skip_unused_shards=1, transform_null_in=1)
        assert visitors() == 48
        for name in ("offset", "group_by_use_nulls", "join_use_nulls"):
            inherit(**{name: 1})
            message = site.failure("POST", "traffic", {"days": 2})
            assert name in message and "tallyman clickhouse readers" in message
        server.allow_queries()
        assert visitors() == 48


def test_a_missing_grant_is_named():
    with serving("external", "--query-table", "on", env=EAGER) as server:
        server.stop()
        server.clickhouse.sql("DROP TABLE IF EXISTS tallyman.sessions_v1 SYNC")
        edit_users(server.clickhouse, ", TABLE ENGINE ON MergeTree", "")
        site = Site(server.start())
        site.send(*crowd())
        wait_for(lambda: "TABLE ENGINE ON MergeTree" in site.problems().get("query_table_unused", ""),
                 lambda: f"{site.problems()} {server.log}")
