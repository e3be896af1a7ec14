"""SDK endpoints mask passwords and sign-in tokens in URLs, and change nothing else."""
import json
import random
import string

import pytest
from capture_kit import b64, packed, quote, serving
from conftest import ROOT
from mutation_client import Client
from waiting import wait_for

TOKEN = "Zk3vQ9xT1bLm8RwY2cNd"
LINK, STARS = f"https://a.example/login?token={TOKEN}", "https://a.example/login?token=" + "*" * len(TOKEN)
JWT = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxMjMifQ.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
NAMES = ["token", "access_token", "token_hash", "client_secret", "password", "X-Amz-Signature", "sig",
         "apiKey", "CODE", "jwt"]
HEX, BASE32 = "2D711642B726B04401627CA9FBAC32F5", "JBSWY3DPEHPK3PXPGEZDGNBVMFRGGZDF"
# The part between < and > is masked. Version 0.12.0 stored these secrets.
ONCE_STORED = [
    f"/r?api_key=<{HEX}>", f"/callback?code=<{HEX * 2}>", f"/?code=<{HEX[:16]}>", "/?code=<6036281234567890123>",
    *(f"/?{name}=<{BASE32}>&a=1" for name in ("key", "apiKey", "code", "user%5Bcode%5D")),
    "/?key=<XK7Q2M9PLW4ZT8RV>", "/?key=<AKIAIOSFODNN7EXAMPLE>", "/?key=<XKQZTWPLMNBVCRDS>", f"/?code=<{BASE32[:25]}>",
    *(f"/?{name}=<XK7Q2M9PLW4ZT8RV>" for name in ("auth_code", "authorizationCode", "recovery-code", "login_code")),
    "/?otp_code=<aB-cDeFgHiJkLmNoPq_x7>", "/?passcode=<aB-cDeFgHiJkLmNoPq_x7>",
    "/#/access_token=<gho16C7e42F292c6912E7710c838347Ae178B4a>&refresh_token=<r7w2kq5mzx4d9>",
    "/#/code=<SplxlOBeZQQYbYS6WxSbIA>", f"/#!/id_token=<{TOKEN}>&a=1", "/#/password=<abc>", f"/#/sig=<{TOKEN}>",
    f"/?next=%2F%23/token%3D<{TOKEN}>%26a%3D1", f"/?next=%2F%23!/code%3D<{TOKEN}>",
    "/?next=%2F%23%21%2Fpass%3D<hunter2>",
    *(f"/?{name}=<482913>&a=1" for name in (
        "token", "reset_token", "verification_code", "confirmation_code", "reset_code", "resetCode",
        "u[verification_code]", "verify_code", "sms_code", "mfa_code", "2fa_code")),
    "/?activation_code=<A7K2M9Q4X1>", "/?access_code=<A7K2M9Q4X1>", f"/?token[]=<{TOKEN}>", f"/?token%5B%5D=<{TOKEN}>",
    "/?token=<4829137>",
    *(f"/?{name}=<{value}>&a=1" for name in ("passphrase", "pass_phrase", "wifiPassphrase", "user%5Bpassphrase%5D")
      for value in ("correct+horse+battery", "abc")),
    *(f"/?{name}=<{value}>&a=1" for name in ("pw", "PW", "pw2", "new_pw", "user[pw]")
      for value in ("hunter2", "sunshine")),
    *(f"/?{name}=<{value}>&a=1" for name in ("pin", "PIN", "login_pin", "card_pin", "user%5Bpin%5D", "pin_confirm")
      for value in ("4821", "48213907")),
    "/?next=%2F%3Fpin%3D<4821>%26pw%3D<hunter2>",
    *(f"/?{name}=<{value}>&a=1" for name in ("pin_code", "pincode", "pinCode", "user[pin_code]", "pincode_confirm")
      for value in ("4821", "48213", "048213", "48213907")),
    *(f"/?{name}=<482139>" for name in (
        "card_pin_code", "loginPinCode", "sms_pincode", "security_pin", "verification_pin", "resetPin")),
    *(f"/?pw=<{value}>&a=1" for value in ("love", "admin", "abc1", "12345", "0815", "12%2134")),
    *(f"/?{name}=<sunshine>" for name in ("user_pass", "user%5Bpass%5D", "loginPass", "admin_pass", "db_pass")),
    *(f"/?{name}=ann&pass=<sunshine>&a=1" for name in ("user", "userName", "user_name", "uname", "login")),
    "/?user=ann%40b.example&amp;pass=<sunshine>", "/?next=%2F%3Fuser%3Dann%26pass%3D<sunshine>", "/?user_pw=<1234>",
    "/?form[plainPassword][first]=<hunter>", "/?password%5Bsecond%5D=<hunter>"]
# The nearest honest values of those names.
KEPT = ["/?pin=1", "/?pin=482", "/?pin=true", "/?pin=GPIO17", "/?pin=52.5200,13.4050", "/?pin=99360735500167749",
        "/?pin=14-21-103-030", "/?spin=4821", "/?map_pin=4821", "/?pin_id=4821", "/?pincode=560001", "/?pw=1280",
        "/?pw=1", "/?pw=reset", "/?kpw=hunter2", "/?pwa=standalone", "/?pw=A4", "/?preset_pin=4821",
        *(f"/?{name}={value}" for name in ("pin_code", "pinCode", "user[pincode]", "new_pincode")
          for value in ("110001", "900056", "560+001", "560%20001", "560001,560002", "560", "all")),
        "/?delivery_pincode=5600", "/?spin_code=4821", "/?name[first]=ann"]
# These are no secrets, but only a guess could tell them from one.
LOST = ["/?reset_password=<success>", "/?sortKey=<BLACKFRIDAY2026SALE>", "/?code=<BLACKFRIDAY2026SALEFORALL>",
        "/?page_token=<100000>", "/?barcode=<0012345678905123>", "/?pin=<560001>", "/?pw=<forgot>",
        "/?pw=<sent>", "/?pincode=<5600>", "/?pincode=<94103>", "/?user_pass=<annual>", "/?user=ann&pass=<annual>"]
# These are secrets, but they look exactly like a postal code, a page's width or a ticket.
MISSED = ["/?pin_code=482139", "/?pw=1234", "/?pw=abc", "/?pass=sunshine", "/?new_pass=sunshine",
          "/?email=ann%40b.example&pass=sunshine"]
URLS = [*ONCE_STORED, *KEPT, *LOST, *MISSED, "/?user=ann&pw=<1234>", f"/?pincode=<{TOKEN}>",
        f"/?card_pin_code=<{TOKEN}>", *(f"/?pw={value}" for value in ("300px", "8.27", "100%25", "auto", "false")),
        *(f"/?{before}pass=annual" for before in (
            "", "current_", "email=ann%40b.example&", "user=42&", "user=&", "login=true&", "user=ann&plan=pro&",
            "for_user=ann&", "user=ann then open /?")),
        "/?pw=changed", "/?show_passphrase=1", "/?passphrase_length=24", "/?password_first=later",
        *(f"/?{name}=<{TOKEN}>&page=2" for name in NAMES),
        *(f"/?{name}={value}" for name in ("code", "promoCode", "order[coupon_code]") for value in (
            "BLACKFRIDAY2026SALE", "XK7Q2M9PLW4ZT8RV", "BLACKFRIDAY2026SALEFORAL", "482913", "4006381333931")),
        "https://shop.example:8443/sale/@spring?passengers=1200&hotpot=large&code=SPRINGSALE2026ALL",
        "/?sortKey=CREATEDATDESCENDING", "/?key=ABC123", "/?token=48291", "/?preset_code=4829", "/?author_code=4829",
        "/?verification_code=sent", "/?auth_code=401", "/?sms_code=JOIN", "/?code[]=SPRING26",
        "/?reset_code=<aB-cDeFgHiJkLmNoPq_x7>",
        "/#/code=SPRINGSALE2026ALL", "/#/token=ethereum", f"/#/docs/key={TOKEN}", f"/docs/key={TOKEN}",
        f"/#/reset?token=<{TOKEN}>", f"/?next=%2F%23%2Faccess_token%3D<{TOKEN}>",
        "https://a.example/login?password=<Summer2026>", "/?otp=<Summer2026>",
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
            "createdAtDescending", "summer-sale-2026", "SpringLaunch2026",
            "blackfriday2026sale", "WELCOME-BACK-15-OFF", "Winter%20Sale%202026", "newsletter_20261127",
            "price.amountUSD.desc")),
        *(f"/?{name}=<hunter2>&a=1" for name in (
            "pass", "PASS", "pass1", "user_pass", "user%5Bpass%5D", "newPass", "pass_confirm", "db_pass")),
        *(f"/?pass=<{value}>" for value in (
            "Summer2026", "123456", "secret%21", "why%3Fnot", "p@ssword", "xKfTqLmZ", TOKEN)),
        *(f"/?pass={value}" for value in (
            "day", "2", "VIP", "weekend", "PREMIUM", "30days", "7-day", "summer-2026", "Ski+Day", "dayPass", "VIPpass",
            "Early%20Bird", "Fl%C3%BCela", "day%2Cweek", "undefined", "")),
        *(f"/?{name}={value}" for name in ("bypass", "compass", "season_pass", "boardingPass", "passenger", "pass_id")
          for value in ("gold", "LH123456")),
        *(f"/?{name}=<493817>&a=1" for name in ("otp", "totp", "email_otp", "otpCode", "u[otp_attempt]", "passcode")),
        "/?otp=<4938>", "/?otp=<493-817>", "/?otp=<KQMZTW>", "/?otp=<a7k2x9>", "/?next=%2F%3Fotp%3D<493817>%26a%3D1",
        *(f"/?otp={value}" for value in ("1", "true", "sent", "required", "EXPIRED", "by_sms", "2fa", "step2")),
        "/?otp_sent=1700000000", "/?zipcode=49381",
        "https://ann:<secret>@a.example/", "see postgres://app:<1234>@db:5432/shop now", "redis://:<a>@[::1]",
        "smtp://ann@b.example:<p@ss:w&rd%2Fé>@a.example/@ann", "https://a:<b>@a.example https://c:<d>@a.example",
        "/?next=https%3A%2F%2Fann%3A<a%2521>%40a.example%2F%40ann", "/?next=https:%2F%2Fann:<abc>@a.example&to=a@b",
        "https://ann@a.example/", "https://ann:@a.example/", "https://a.example/@ann", "https://a.example/a:b@c",
        *(f"http://{host}{rest}" for host in ("a.example", "localhost:3000", "[::1]:3000") for rest in (
            "/@ann", "?to=ann@b.example", "#a:b@c", "&email=ann@b.example", ",mailto:ann@b.example", " ann@b.example")),
        "/?next=http%3A%2F%2Flocalhost%3A3000%2F%40ann", "/?next=http%3A%2F%2Fa.example%3A80&email=ann%40b.example",
        "mailto:ann@b.example", "git@a.example:ann/shop.git", "f@http://localhost:3000:1:2\ng@http://localhost:3000"]


@pytest.fixture(scope="module")
def shared():
    with serving() as running:
        yield running


def masked(url):
    parts = url.replace(">", "<").split("<")
    return "".join("*" * len(json.dumps(part)[1:-1]) if n % 2 else part for n, part in enumerate(parts))


def as_sent(url):
    return url.replace("<", "").replace(">", "")


def test_only_long_random_values_of_listed_names_are_masked(shared):
    project = shared.project()
    project.batch([project.event(properties={"url": as_sent(url)}) for url in URLS])
    stored = [json.loads(row["properties"])["url"] for row in project.rows()]
    assert {url: text for url, text in zip(URLS, stored, strict=True) if text != masked(url)} == {}


@pytest.mark.integration
def test_the_guide_finds_the_secrets_that_were_once_stored_and_no_coupon(server):
    guide = (ROOT / "docs/guides/mutations.md").read_text()
    statement = guide.partition(">secrets.jsonl <<'END'\n")[2].partition("\nEND")[0]
    harmless = ["/?code=BLACKFRIDAY2026SALE", "/?sortKey=createdAtDescending", "/?code=482913", "/?token=48291",
                "/?preset_code=4829", *KEPT, *map(masked, ONCE_STORED)]
    client = Client(server)
    client.capture_all([{"event": "e", "distinct_id": url, "properties": {"url": as_sent(url)}}
                        for url in ONCE_STORED + harmless])
    server.settle(client.name)
    found = server.cli("query", client.name, "-", input=statement, check=0).stdout
    assert {json.loads(line)["distinct_id"] for line in found.splitlines()} == set(ONCE_STORED)


def test_a_hash_route_is_masked_in_escaped_json(shared):
    project = shared.project()
    body = json.dumps(project.event(properties={"url": f"/#!/code={TOKEN}"}))
    assert shared.post("/e", body.replace("/", r"\/").encode()).status == 200
    assert json.loads(project.row()["properties"])["url"] == masked(f"/#!/code=<{TOKEN}>")


def test_a_password_before_the_host_is_masked_in_escaped_json(shared):
    project = shared.project()
    body = json.dumps(project.event(properties={"url": "https://ann:a=b@a.example/a:b@c"}))
    for escaped in body.replace("/", r"\/"), body.replace("=", r"\u003d"):
        assert shared.post("/e", escaped.encode()).status == 200
    assert [json.loads(row["properties"])["url"] for row in project.rows()] == [
        f"https://ann:{'*' * length}@a.example/a:b@c" for length in (3, 8)]


@pytest.mark.parametrize("letters, length, missed", [
    (string.ascii_lowercase + string.digits, 16, 20), (string.ascii_lowercase + string.digits, 32, 1),
    (string.ascii_letters + string.digits, 16, 3), ("0123456789abcdef", 32, 0),
    ("0123456789ABCDEF", 16, 0), (string.ascii_uppercase + "234567", 32, 0)])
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
