"""SDK endpoints mask passwords and sign-in tokens in URLs, and change nothing else."""
import json
import random
import string

import pytest
from capture_kit import b64, packed, quote, serving
from waiting import wait_for

TOKEN = "Zk3vQ9xT1bLm8RwY2cNd"
LINK, STARS = f"https://a.example/login?token={TOKEN}", "https://a.example/login?token=" + "*" * len(TOKEN)
JWT = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxMjMifQ.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
NAMES = ["token", "access_token", "token_hash", "client_secret", "password", "X-Amz-Signature", "sig",
         "apiKey", "CODE", "jwt"]
# The part between < and > is masked.
URLS = [*(f"/?{name}=<{TOKEN}>&page=2" for name in NAMES),
        *(f"/?a=1{mark}key=<{TOKEN}>" for mark in ("&", "#", "&amp;")),
        "/?key=<0123456789abcdef>#top", "/?key=<abcdefghABCDEFGH>", "/?code=<4/0AX4XfWh-a_b.c%2Bd~e>&scope=email",
        f"/?next=%2Flogin%3Ftoken%3D<{TOKEN}>%26page%3D2", f"see /?jwt=<{TOKEN}> and /?sig=<{TOKEN}>",
        "/?key=0123456789abcde", "/?sort_key=created_at_descending", "/?sort_key=name%20descending%2Cdate",
        "/?code=SUMMER_SALE_FOR_ALL", f"/?gclid={TOKEN}", f"/?keyword={TOKEN}", f"token={TOKEN}", "/?token=", "=",
        "/login?email=a%40b.example&password=<Summer2026%21>&remember=1", "/?password=<hunter>", "/?pwd=<a*b!(é):;>",
        "/?password1=<abc>&password_confirmation=<abc>", "/?user%5Bpassword%5D=<abc>", "/?user[password]=<abc>",
        "/?ctl00%24txtPassword=<abc>", "/?passwordInput=<Summer2026>", "/?next=%2F%3Fuser%255Bpwd%255D%3D<abc>%26a%3D1",
        "/#access_token=<abcd1234>&refresh_token=<mahetorabuni>", "/?token=<MQ:1tXk2b:Zk3vQ9>",
        "/?a%5Btoken%5D=<a1b2c3d4>",
        f"/verify/<{JWT}>/done", f"/?t=<{JWT}>&a=1", f"/#<{JWT}>", f"/?next=%2Fv%2F<{JWT}>", JWT, "/eyJ/eyJa.b",
        "/?code=<3F2504E0-4F89-11D3-9A0C-0305E82C3301>", "/?sig=<ABCDEFGH12345678>", "/?key=<abcdefabcdef1234>",
        "/?passwordless=true", "/?passwordless=email", "/?password_reset=success", "/?show_password=1",
        "/?password=changed", "/?password=&a=1", "/?token=ethereum", "/?token=undefined", "/?token=USDC",
        *(f"/?{name}={value}" for name in ("code", "sortKey") for value in (
            "BLACKFRIDAY2026SALE", "XK7Q2M9PLW4ZT8RV", "createdAtDescending", "summer-sale-2026", "SpringLaunch2026",
            "blackfriday2026sale", "WELCOME-BACK-15-OFF", "Winter%20Sale%202026", "newsletter_20261127",
            "price.amountUSD.desc"))]


@pytest.fixture(scope="module")
def shared():
    with serving() as running:
        yield running


def masked(url):
    parts = url.replace(">", "<").split("<")
    return "".join("*" * len(json.dumps(part)[1:-1]) if n % 2 else part for n, part in enumerate(parts))


def test_only_long_random_values_of_listed_names_are_masked(shared):
    project = shared.project()
    project.batch([project.event(properties={"url": url.replace("<", "").replace(">", "")}) for url in URLS])
    assert [json.loads(row["properties"])["url"] for row in project.rows()] == [masked(url) for url in URLS]


@pytest.mark.parametrize("letters, length, missed", [
    (string.ascii_lowercase + string.digits, 16, 20), (string.ascii_lowercase + string.digits, 32, 1),
    (string.ascii_letters + string.digits, 16, 3), ("0123456789abcdef", 32, 0)])
def test_few_random_codes_pass_for_words(shared, letters, length, missed):
    project, choices = shared.project(), random.Random(1).choices
    urls = ["/?code=" + "".join(choices(letters, k=length)) for _ in range(1000)]
    project.batch([project.event(properties={"urls": urls})])
    assert sum("*" not in url for url in json.loads(project.rows()[0]["properties"])["urls"]) <= missed


def test_every_sdk_encoding_is_masked_and_the_token_is_stored_nowhere():
    with serving() as running:
        project = running.project()
        event = project.event(properties={"$current_url": LINK, "$set": {"first": LINK}, "$heatmap_data": {LINK: []}})
        gson = json.dumps(event).replace("?", r"?a\u003d1\u0026").replace("=", r"\u003d").encode()
        php = json.dumps(event).replace(TOKEN, "4/" + TOKEN).replace("/", r"\/").encode()
        for body in (event, gson, php):
            assert running.post("/e", body).status == 200
        assert running.post("/e?compression=gzip-js", packed(event), {"Content-Type": "text/plain"}).status == 200
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        assert running.post("/e", f"data={quote(b64(event))}".encode(), form).status == 200
        assert project.batch([event | {"padding": "x" * 100_000}, event | {"event": ""}]).json["rejected"] == 1
        assert running.post("/e", json.dumps(event).encode()[:-3]).status == 400
        assert project.segment("/v1/page", {"anonymousId": "a", "context": {"page": {"url": LINK}}}).status == 200
        wait_for(lambda: len(project.rejected()) == 2)
        rows = project.rows()
        assert len(rows) == 7 and json.loads(rows[0]["properties"])["$current_url"] == STARS
        assert STARS in running.call("GET", f"{project.api}/persons?distinct_id=d").body.decode()
        assert TOKEN not in json.dumps([rows, project.rejected()])
        files = running.server.data.glob("tallyman.sqlite*")
        assert not [path for path in files if TOKEN.encode() in path.read_bytes()]


def test_ids_names_and_native_events_keep_their_text(shared):
    project = shared.project()
    kept = {"$anon_distinct_id": LINK, "$insert_id": LINK, "$groups": {"site": LINK}, "$group_key": LINK, "alias": LINK}
    others = {"paid": LINK, "event": {"url": LINK}, "list": ["id", LINK]}
    project.batch([{"event": LINK, "distinct_id": LINK, "properties": kept | others}])
    project.segment("/v1/page", {"userId": LINK, "anonymousId": LINK, "messageId": LINK, "name": LINK})
    project.native([{"event": "e", "properties": {"url": LINK}}])
    posthog, segment, native = project.rows()
    assert (posthog["event"], posthog["distinct_id"]) == (LINK, LINK)
    assert json.loads(posthog["properties"]) == kept | json.loads(json.dumps(others).replace(LINK, STARS))
    assert [segment[name] for name in ("distinct_id", "anonymous_id", "message_id", "event")] == [LINK] * 4
    assert json.loads(native["properties"]) == {"url": LINK}
