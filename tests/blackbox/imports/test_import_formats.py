"""tallyman import: the files and folders that PostHog and Segment export, and those it cannot read."""
import gzip
import json
import random
import shutil

import pytest

from capture_kit import serving
from compressors import brotli, zstd
from import_kit import PARQUET, SAMPLES, line, run

# PostHog's file names hold the interval, and a suffix for the compression inside a Parquet file.
INTERVAL = "2024-01-31T00:00:00+00:00-2024-02-01T00:00:00+00:00"


@pytest.fixture(scope="module")
def shared():
    with serving() as running:
        yield running


@pytest.mark.parametrize("suffix, name, compress", [("br", "Brotli", brotli), ("zst", "zstd", zstd)])
def test_compressed_lines_are_read_and_damage_is_named_once(shared, workdir, suffix, name, compress):
    project, path = shared.project(), workdir / f"{INTERVAL}.jsonl.{suffix}"
    text = "".join(line(n, properties={"text": "x" * 2000}) for n in range(200)).encode()
    path.write_bytes(compress(text[:300001]) + compress(text[300001:]))
    assert run(shared.server, project, path)[0] == (200, 0, 0)
    path.write_bytes(text)  # as a browser saves it
    assert run(shared.server, project, path)[0] == (0, 200, 0)
    for damaged, reason in ((compress(text)[:-9], "truncated"), (compress(text) + b"{" * 9, "damaged")):
        path.write_bytes(damaged)
        totals, messages = run(shared.server, project, path, check=1)
        assert totals[::2] == (0, 0) and messages.count(f"the {name} data is {reason}") == 1


@pytest.mark.no_asan  # the command loads libchdb, which crashes under a sanitizer
def test_parquet_gives_the_same_events_as_json_lines(shared, workdir, monkeypatch):
    project = shared.project()
    (workdir / "config.xml").write_text("<of another program")
    monkeypatch.chdir(workdir)
    for name in (f"{INTERVAL}.parquet.zst", "copy {1,2}*.parquet.br"):
        shutil.copy(PARQUET, workdir / name)
    (workdir / "cut.parquet").write_bytes(PARQUET.read_bytes()[:-100])
    (workdir / "columns").write_bytes(b"PAR1\0")
    totals, messages = run(shared.server, project, workdir / "columns", *sorted(workdir.glob("*.parquet*")), check=1)
    assert totals == (2, 2, 0) and messages.count("cannot read the Parquet file") == 2
    rows = project.rows()
    assert [(row["timestamp"], row["distinct_id"]) for row in rows] == [("2024-01-31 12:00:00.123456", "zoë")] * 2
    assert [json.loads(row["properties"]) for row in rows] == [
        {"$lib": "web", "n": 1, "a.b": None, "url": "https://shop.example/", "$elements_chain": 'a:text="Buy"'}, {}]
    assert run(shared.server, project, SAMPLES[0])[0] == (1, 2, 0)
    assert "--engine-library" in run(shared.server, project, PARQUET, "--engine-library", workdir / "no", check=1)[1]


def test_clicks_have_their_element_where_live_ones_do(shared):
    project, chain = shared.project(), 'button:text="Buy now"'
    given = [{}, None, [], "", '{"a":1}', {"$elements_chain": "own"}]
    text = "".join(line(n, properties=properties, elements_chain=chain) for n, properties in enumerate(given))
    assert run(shared.server, project, "-", input=text + line(elements_chain=""))[0] == (7, 0, 0)
    assert [json.loads(row["properties"]) for row in project.rows()] == [
        *[{"$elements_chain": chain}] * 4, {"a": 1, "$elements_chain": chain}, {"$elements_chain": "own"}, {}]


def test_api_pages_arrays_and_indented_objects_give_the_same_events(shared):
    project = shared.project()
    events = [json.loads(line(n, properties={"results": [1], "text": '\\"]} ,' * 900})) for n in range(20)]
    pages = [{"next": "https://us.posthog.com/?before=x", "results": events[:15]},
             {"results": events[15:], "next": None}, {"next": None, "results": []}]
    assert run(shared.server, project, "-", input="".join(map(json.dumps, pages)))[0] == (20, 0, 0)
    for values in (pages, [events], events):
        text = "\n".join(json.dumps(value, indent=2) for value in values)
        assert run(shared.server, project, "-", input=text)[0] == (0, 20, 0)
    text = f'{{"results":[\n{line()},{line(timestamp=None)}]}}\n{{"detail":"Request was throttled."}}'
    totals, messages = run(shared.server, project, "-", input=text, check=4)
    assert totals == (1, 0, 2) and "input:3: timestamp is missing" in messages and "input:5: " in messages
    assert run(shared.server, project, "-", input=json.dumps(pages[2]))[0] == (0, 0, 0)


def test_lines_may_end_in_a_carriage_return_alone(shared):
    project, lines = shared.project(), [line(n, properties={"text": "x" * 9000}) for n in range(40)]
    text = "".join([*lines, line(timestamp=None)])
    totals, messages = run(shared.server, project, "-", input=text.replace("\n", "\r"), check=4)
    assert totals == (40, 0, 1) and "input:41: timestamp is missing" in messages
    assert run(shared.server, project, "-", input="".join(lines))[0] == (0, 40, 0)
    page = json.dumps({"results": [json.loads(line(n)) for n in "ab"]}, indent=1)
    assert run(shared.server, project, "-", input=page.replace("\n", "\r"))[0] == (2, 0, 0)


def test_a_url_is_not_taken_for_a_missing_file(shared):
    assert "download it" in run(shared.server, shared.project(), "s3://exports/events/", check=1)[1]


def about_files(messages):
    """This server cannot run queries, so each import also says that it did not look for live events."""
    unchecked, *others = messages.splitlines()
    assert "not checked: live events" in unchecked
    return others


def test_folders_are_read_at_any_depth_without_their_manifests(shared, workdir):
    project, top = shared.project(), workdir / "segment-logs"
    files = {f"{source}/{day}/1706702400.{day}.gz": gzip.compress(json.dumps(
        {"type": "page", "anonymousId": "a", "messageId": f"{source}{day}", "timestamp": "2024-01-31"}).encode())
        for source in ("web", "app") for day in range(3)}
    files |= {f"{INTERVAL}_manifest.json": b'{"files": ["a.jsonl"]}', ".DS_Store": b"\0\1", "bad": b'{"type":"page"}',
              "web/manifest.json": b'{"version":1,"columns":["event"],"rows":0,"files":[]}'}
    for name, content in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(content)
    (top / "web/loop").symlink_to(top)
    totals, messages = run(shared.server, project, f"{top}/", "--timezone", "UTC", check=4)
    assert totals == (6, 0, 1) and len(about_files(messages)) == 1 and f"{top}/bad:1: " in messages
    (workdir / "empty").mkdir()
    assert "has no files" in run(shared.server, project, workdir / "empty", check=1)[1]
    assert "only manifests" in run(shared.server, project, top / "web/manifest.json", check=1)[1]


def test_any_other_file_is_named_once(shared, workdir):
    files = {"query API": b'{"columns":["event","distinct_id"],"results":[["e","u"]]}',
             "ends in .br": random.Random(1).randbytes(99999), "not JSON": b"notes\n" * 99,
             "without events": b'{"name":"x"}\n' * 9999, "decompress it first": gzip.compress(PARQUET.read_bytes()),
             "other text": b'// export\n{\n "results": []\n}',
             "error response": b'{"type":"throttled_error","code":"throttled","detail":"Request was throttled."}',
             "sessions model": b'{"session_id":"s","distinct_id":"d","start_timestamp":"2024-01-31"}\n' * 9}
    (workdir / "other").mkdir()
    for n, content in enumerate(files.values()):
        (workdir / "other" / str(n)).write_bytes(content)
    totals, messages = run(shared.server, shared.project(), workdir / "other", check=1)
    assert totals == (0, 0, 0) and len(messages.splitlines()) == len(files) + 1  # no row needs a check
    assert messages.endswith("the import is incomplete\n")  # a retry would not help
    for hint, message in zip(files, messages.splitlines()):
        assert hint in message
