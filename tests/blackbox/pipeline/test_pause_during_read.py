"""An operator pauses a pipeline and then works on ClickHouse, while a query of the pipeline is still on its way."""
import threading

import pytest
from clickhouse_relay import Relay
from export_client import ENV, Export, server_flags
from mutation_client import TABLE
from real_minio import S3Relay
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiving


@pytest.fixture
def proxy(clickhouse):
    with Relay(clickhouse) as relay:
        yield relay


@pytest.fixture
def client(make_server, workdir, minio, clickhouse, proxy):
    with S3Relay(minio) as relay:
        server = make_server(*server_flags(workdir), "--clickhouse-url", proxy.url, env=ENV)
        yield Export(server, minio, relay, clickhouse.sql)


def pause_at(client, proxy, fragment):
    """Pauses the pipeline at its first query with this fragment. That query then finds none of the project's rows."""
    paused = threading.Event()

    def rewrite(_, body):
        if paused.is_set() or fragment.encode() not in body:
            return body
        [pipeline] = client.request("GET", "pipelines").json["pipelines"]
        client.call("pause-pipeline", f"pipelines/{pipeline['id']}/pause", 200, {})
        paused.set()
        return body.replace(b" WHERE ", b" WHERE 0 AND ")

    proxy.rewrite = rewrite
    return paused


def test_an_export_reads_the_window_again(client, proxy):
    key = client.capture()
    client.settle()
    received = client.sql(f"SELECT formatDateTime(received_at, '%FT%TZ', 'UTC') FROM {TABLE}").strip()
    paused = pause_at(client, proxy, "AS before")
    client.create(start=received)
    assert paused.wait(HANG_SECONDS)
    client.resume()
    client.check_exported([key])


def test_a_webhook_reads_the_range_again(client, proxy):
    with receiving() as receiver:
        key = client.capture()
        client.settle()
        hook = Hook(client, receiver.url)
        paused = pause_at(client, proxy, "ORDER BY event_id, revision DESC")
        hook.do("replay", 202, after="0")
        assert paused.wait(HANG_SECONDS)
        hook.do("resume")
        wait_for(lambda: "replay" not in hook.show())
        assert [item["data"]["uuid"] for item in receiver.items] == [key]
