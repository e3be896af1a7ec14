"""Uses the installed Python client for test_clients.py: driver.py COMMAND URL OPTIONS. driver.mjs is its twin."""
import asyncio
import enum
import json
import sys
import threading
import unittest
import uuid
from datetime import datetime, timedelta, timezone

import tallyman

command, url, options = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
client = tallyman.Client(url, **{name: options.pop(name) for name in {"token", "timeout", "deadline"} & set(options)})
raises = unittest.TestCase().assertRaises


def event(n, stream="s"):
    return {"stream": stream, "record_key": f"k &+é{n}", "kind": "noted", "payload": n}


def append():
    for n in range(options.get("batches", 1)):
        print(client.append("test", [event("x" * options.get("bytes", 0))], batch_id=f"client-{n}")["status"])


def replay():
    for e in client.replay(**options):
        print(e["event_id"])


def follow():
    for e in client.follow(**options):
        print(e["event_id"])


async def follow_async(after):
    with client.follow(after=after) as reader:
        with raises(asyncio.TimeoutError):
            await asyncio.wait_for(anext(reader), 0.1)
        receipt = client.append("c", [event(1), event(2)], batch_id="1")
        async for e in reader:
            assert e["event_id"] == reader.cursor == receipt["first_event_id"], "a cancelled wait loses nothing"
            break
        payloads = []
        async for page in reader.apages():
            payloads += [e["payload"] for e in page.events]
            if payloads:
                asyncio.get_running_loop().call_later(0.1, reader.close)  # while it waits for more
        assert payloads == [2]
    with raises(tallyman.RolledBack):
        await anext(client.follow(after="018f0000-0000-7000-8000-000000000000"))


def arguments():
    noon = datetime(2001, 1, 1, 12, tzinfo=timezone(timedelta(hours=2)))
    client.append("times", [{**event(noon.date()), "occurred_at": noon}], batch_id="1")
    stored, = client.replay(source="times", since=noon)
    assert (stored["occurred_at"], stored["payload"]) == ("2001-01-01T10:00:00.000000Z", "2001-01-01")
    later = noon + timedelta(microseconds=1)
    for since, until, found in (noon, later, [stored]), (later, None, []), ("1969-01-01", noon.date(), []):
        assert list(client.replay(source="times", occurred_since=since, occurred_until=until)) == found
    raises(ValueError, client.replay, since=noon.replace(tzinfo=None))
    raises(TypeError, client.append, "a", [event({1})], batch_id="2")
    raises(TypeError, client.append, "a", event(1), batch_id="2")
    raises(TypeError, client.update, "a", "s", lambda _: event(1), batch_id="2")
    raises(ValueError, tallyman.Client, "http://127.0.0.1:port")
    with raises(tallyman.Unavailable) as caught:
        next(tallyman.Client("unix:missing.sock", deadline=0.01).streams())
    assert "missing.sock" in str(caught.exception)


def filter_types():
    kinds, key = enum.Enum("Kind", {"PLACED": "placed", "PAID": "paid"}, type=str), uuid.uuid4()
    client.append("enums", [{**event(1), "kind": kinds.PLACED, "record_key": "7"},
                            {**event(2), "kind": kinds.PAID, "record_key": str(key)}], batch_id="1")
    for kind in list(kinds), set(kinds):
        assert [e["payload"] for e in client.replay(kind=kind)] == [1, 2]
    assert next(client.follow(kind=[kinds.PAID]))["payload"] == 2
    assert [next(client.replay(record_key=one))["payload"] for one in (7, b"7", key)] == [1, 1, 2]
    own_id = type("ObjectId", (), {"__str__": lambda _: "7"})()
    assert next(client.replay(record_key=own_id))["payload"] == 1
    for items in client.replay().pages(), client.streams():
        items.close()
        assert list(items) == []
    for wrong in enum.Enum("Plain", {"A": "a"}).A, [None], [["a"]], iter("a"), True:
        raises(TypeError, client.replay, kind=wrong)
        raises(TypeError, client.follow, record_key=wrong)
        raises(TypeError, client.streams, source=wrong)
    raises(TypeError, client.replay, contains={"actor": "u7"})
    for read in client.replay, client.follow:
        raises(TypeError, read, record_key=None)
        raises(TypeError, read, stream=None)
    raises(ValueError, client.replay, record_key=[])
    raises(tallyman.ApiError, list, client.replay(record_key=""))
    for names in ("a", None), (None, "s"), ("a", ["s1", "s2"]):
        raises(TypeError, client.update, *names, lambda _: [], batch_id="2")


async def async_callback():
    async def stop():
        await asyncio.sleep(0)
        reader.close()

    async with client.follow(source="enums", on_caught_up=stop) as reader:
        assert [e["payload"] async for e in reader] == [1, 2]
    async with client.follow(source="enums", on_caught_up=stop) as reader:
        raises(TypeError, list, reader)
    assert list(reader) == []


def again():
    """Iterates over the same object again after an error."""
    way, reader = options.pop("way"), client.replay(**options)
    items = {"events": reader, "pages": reader.pages(), "apages": reader.apages(), "streams": client.streams()}[way]

    def show(item):
        print(*(e.get("event_id") or e["frontier_event_id"] for e in getattr(item, "events", [item])))

    async def consume():
        if way == "apages":
            async for item in items:
                show(item)
        else:
            for item in items:
                show(item)

    raises(tallyman.Unavailable, asyncio.run, consume())
    asyncio.run(consume())


def cursor():
    list(reader := client.replay(**options))
    print(reader.cursor)


def erase():
    """The key is limited to the source `app`. options["foreign"] is an event of another source."""
    def users(count, key, stream="users"):
        return [{"stream": stream, "record_key": key, "kind": "noted", "payload": "secret"}] * count

    client.append("app", users(1100, "7") + users(1, "8") + users(1, "7", "orders"), batch_id="1")
    erasure = client.erase("app", "users", 7)
    assert (erasure["state"], erasure["events"], len(erasure["erasure_event_ids"])) == ("erased", 1100, 2)
    assert client.erase("app", "users", "7") == erasure
    assert client.erase("app", "users", "nobody") == {"state": "erased", "events": 0, "erasure_event_ids": []}
    for names in ("app", "users", None), ("app", None, "8"), (None, "users", "8"), ("app", ["users"], "8"):
        raises(TypeError, client.erase, *names)
    kept = [e["event_id"] for e in client.replay(source="app") if e["payload"]]
    raises(TypeError, client.erase_events, kept[0])
    with raises(tallyman.ApiError) as caught:
        client.erase_events([kept[0], options["foreign"]])
    assert caught.exception.status == 403 and client.erase_events(kept[1:] * 2)["events"] == 1
    print(*(e["record_key"] for e in client.replay(source="app") if e["payload"]))


def erase_one():
    print(client.erase_events([options["id"]], wait=options["wait"])["state"])


def lag():
    """Before, within and after the stored events, and after one more. Prints whole hours."""
    reader = client.follow(source="test")
    ages = [reader.lag(), client.replay(source="test", last=1).lag()]
    next(reader)
    ages.append(reader.lag())
    next(reader)
    client.append("other", [event(1)], batch_id="1")
    assert reader.lag() == client.replay(source="test", after=reader.cursor).lag() == 0
    client.append("test", [event(1)], batch_id="new")
    assert 0 < reader.lag() < 3600
    print(*(round(age / 3600) for age in ages))


def update_record():
    mine, seen = event(0), []
    rivals = [mine, event("other")]

    def decide(events):
        seen.append(len(events))
        client.append("e", [rivals.pop(0)], batch_id=f"rival-{len(seen)}")
        return [mine]

    client.append("e", [event("other")], batch_id="first")
    for status in "committed", "duplicate":
        assert client.update("e", "s", decide, batch_id="1", record_key=mine["record_key"])["status"] == status
    assert seen == [0, 1], "only a change to the same record needs a new decision"
    raises(ValueError, client.update, "e", "s", lambda _: [mine], batch_id="2", record_key="another")
    raises(TypeError, client.update, "e", "s", lambda _: [], batch_id="2", record_key=None)


def count():
    key = options["key"]
    for _ in range(options["batches"]):
        print(client.update("test", "s", lambda events: [{**event(len(events)), "record_key": key}],
                            batch_id=str(uuid.uuid4()), record_key=key)["status"])


def api():
    assert list(client.replay()) == list(client.streams()) == []
    receipt = client.append("a", (event(n, f"s{n}") for n in range(2100)), batch_id="1")
    assert len({s["stream"] for s in client.streams(source="a")}) == 2100
    reader = client.replay()
    assert next(reader)["event_id"] == reader.cursor == receipt["first_event_id"]
    large = {**event(0), "payload": "€\n" * 300_000}
    frontier = client.append("b", [large], batch_id="1")["last_event_id"]
    assert [e["payload"] for e in reader] == list(range(1, 2100)) and reader.cursor == receipt["last_event_id"]
    assert [e["payload"] for e in client.replay(last=2)] == [2099, large["payload"]]
    assert [e["payload"] for e in client.replay(stream=["s3", "s5"], kind="noted", since="2020-01-01")] == [3, 5]
    reader = client.follow(record_key="k &+é7", on_caught_up=lambda: threading.Timer(0.05, reader.close).start())
    assert [(e["payload"], reader.caught_up) for e in reader] == [(7, False)]
    assert reader.caught_up and reader.cursor == frontier
    asyncio.run(follow_async(frontier))

    with raises(tallyman.FrontierConflict) as caught:
        client.append("b", [event(1)], batch_id="2", precondition={"stream": "s", "expected_frontier": None})
    assert (caught.exception.status, caught.exception.actual_frontier) == (409, frontier)
    with raises(tallyman.BatchIdConflict) as caught:
        client.append("a", [event(1)], batch_id="1")
    assert caught.exception.events == 2100
    with raises(tallyman.InvalidEvents) as caught:
        client.append("a", [event(1), event(2, "NO")], batch_id="2")
    assert caught.exception.errors[0]["index"] == 1 and str(caught.exception).count("event 1") == 1
    raises(ValueError, client.append, "a", [event(float("nan"))], batch_id="2")
    raises(ValueError, client.replay, source=[])
    raises(ValueError, tallyman.Client, "localhost:1")
    raises(ValueError, tallyman.Client, url, token="a\n")

    def decide(events):
        if not events:
            client.append("d", [event("rival")], batch_id="rival")
        return [{**event(len(events)), "occurred_at": "2026-01-01T00:00:00.50Z"}]

    receipt = client.update("d", "s", decide, batch_id="1")
    assert client.update("d", "s", decide, batch_id="1") == {**receipt, "status": "duplicate"}
    assert client.update("d", "s", lambda _: [], batch_id="2") is None
    assert [e["payload"] for e in client.replay(source="d")] == ["rival", 1]
    assert client.retire("d")["final_frontier"] == receipt["last_event_id"]
    raises(tallyman.SourceRetired, client.append, "d", [event(1)], batch_id="2")
    update_record()
    arguments()
    filter_types()
    asyncio.run(async_callback())
    print("passed")


try:
    globals()[command]()
except tallyman.TallymanError as error:
    print(type(error).__name__, getattr(error, "status", ""))
