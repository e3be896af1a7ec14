"""Amounts in CSV are numbers, or the import stops. Text that only looks like an amount stays text."""
import json
import random

import pytest

from conftest import tallyman

STOPS = object()
TEXT = object()


def table(delimiter, cells):
    rows = [("event", "distinct_id", "timestamp", "amount"),
            *(("order", f"u{n}", "2024-01-31T12:00:00Z", f'"{cell}"') for n, cell in enumerate(cells))]
    return "".join(delimiter.join(row) + "\n" for row in rows)


def first_event(workdir, *files, flags=()):
    """Returns the exit status, the first row as it would be sent, and the messages."""
    paths = [workdir / f"{n}.csv" for n in range(len(files))]
    for path, text in zip(paths, files):
        path.write_text(text)
    result = tallyman("import", "shop", "--dry-run", "--json", "--data", workdir, *paths, *flags)
    return result.returncode, json.loads(result.stdout)["example"], result.stderr


# The delimiter, a column, and what becomes of its first cell.
COLUMNS = [
    (",", ["1,299", "950"], STOPS), (";", ["1.299", "950"], STOPS), (",", ["9,50", "12,00"], STOPS),
    (",", ["1,299", "950", "n/a"], STOPS), (",", ["1.299 €", "950 €"], STOPS), (";", ["1.299,50", "0.25"], STOPS),
    (",", ["$5", "€5"], STOPS), (";", ["5,00 €", "7", "5,00 zł"], STOPS), (",", ["101,205", "307"], STOPS),
    (",", ["1.299,50"], 1299.5), (",", ["9,50", "1.299,50"], 9.5), (",", ["1.299", "1.299,50"], 1299),
    (",", ["$1,299.50"], 1299.5), (",", ["$1,299", "$950"], 1299), (",", ["$5"], 5), (",", ["$5", "7", "free"], 5),
    (",", ["-$5.25"], -5.25), (",", ["$-5.25"], -5.25), (",", ["($1,299.00)"], -1299), (",", ["$ (5.00)"], -5),
    (",", ["(1,299.50)", "3"], -1299.5), (",", ["9,50 €"], 9.5), (";", ["1.299,50\xa0€"], 1299.5),
    (";", ["€ -1.299,50"], -1299.5), (";", ["\u22129,50 kr"], -9.5), (";", ["CHF 1’299.50"], 1299.5),
    (",", ["R$ 1.299,50"], 1299.5), (",", ["₹1,29,999"], 129999), (",", ["¥1,299"], 1299), ("\t", ["£0.99"], 0.99),
    (",", ["12.50 USD"], 12.5), (";", ["1\u202f299"], 1299), (";", ["1 299", "950"], 1299),
    (",", ["20.25-", "3"], -20.25), (";", ["1.299,50-"], -1299.5), (";", ["€ 20,25-"], -20.25),
    (",", ["20.25- USD"], -20.25), (",", ["2024-"], TEXT), (",", ["¥1,000-"], TEXT),
    (";", ["5,-"], 5), (";", ["5,- €", "9,50 €"], 5), (";", ["€ 1.299,\u2013"], 1299), (",", ["kr 1 299,-"], 1299),
    (";", ["Fr. 1’299.--"], 1299), (";", ["-5,- €"], -5), (";", ["1.299", "5,-"], 1299), (";", ["1.-"], 1),
    (";", ["12.\u2013", "15.\u2013", "Fr. 9.50", "1'200.50"], 12), (",", ["(50)", "100", "19.99"], -50),
    (",", ["(555)", "(212)"], TEXT), (",", ["(555) 1234", "5551234"], TEXT), (",", ["(030)", "40"], TEXT),
    (",", ["(1)", "see above", "none given", "2"], -1), (",", ["(1)", "see above", "none given"], TEXT),
    (";", ["1 200,50 руб.", "500 руб."], 1200.5), (";", ["1.150.000 ₫", "950.000 ₫"], 1150000),
    (",", ["1,200,000 USD"], 1200000), (",", ["1,200円"], 1200), (";", ["12.345.678"], STOPS),
    (";", ["1.200円"], STOPS), (",", ["TL5"], TEXT), (",", ["PHP 8.2"], TEXT),
    (";", ["5,50,-"], TEXT), (";", ["5,-6"], TEXT), (";", ["5,- kg"], TEXT), (";", ["1.- Intro"], TEXT),
    (",", ["$.50", "$1.25"], 0.5), (",", ["-$.50"], -0.5), (",", ["-.5", "12.5"], -0.5), (",", [".125", "3"], 0.125),
    (",", ["$.50", "$1.25", "$.75", "$.99"], 0.5), (",", ["Rs.50"], TEXT), (",", ["No.5"], TEXT),
    (",", [".7z"], TEXT), (",", ["...5"], TEXT), (",", [".1.2"], TEXT), (",", [".500,25"], TEXT),
    (",", [".22", "9mm", "12 gauge"], TEXT),
    (";", [",50"], 0.5), (";", [",50 €", "5,- €"], 0.5), (";", ["5,-", ",50", "9,50"], 5), (";", ["-,5", "3"], -0.5),
    (",", [",50", "9,50"], STOPS), (";", [",12,15"], TEXT), (";", [",12,"], TEXT), (";", ["a,50"], TEXT),
    (",", [",12", ",12,15"], TEXT), (";", ["7.\u2014"], 7), (";", ["5,00 kr.", "6,00 kr"], 5),
    (",", ["-20.25-"], TEXT), (",", ["(20.25-)"], TEXT), (",", ["1.50-2.50"], TEXT), (",", ["20.25--"], TEXT),
    (",", [" $(1,299.00)", " $5.00 "], -1299), (",", ["$(5.00"], TEXT), (",", ["f(5.00)"], TEXT),
    (";", ["\u20135,00 €"], -5), (",", ["1.50\u20132.50"], TEXT),
    (",", ["+5.00", "-3.00"], 5), (";", ["+1.299,50 €"], 1299.5), (",", ["+$5"], 5), (",", ["+-5.00"], TEXT),
    (",", ["+1.5551234567"], TEXT), (",", ["+420 602 123 456"], TEXT), (",", ["+05.30"], TEXT),
    *((",", ["$5", none, none], 5) for none in ("-", "\u2014", " $-   ", "N/A", "NA", "NaN", "None")),
    (";", ["9,50 €", " -   € ", " -   € "], 9.5), (";", ["1.299", "-", "-"], STOPS),
    (",", ["$5", "t-shirt", "t-shirt"], TEXT), (",", ["$5", "A-", "A-"], TEXT),
    (",", ["1.299", "950"], 1.299), (",", ["0.125", "9,5 kg"], 0.125),
    (",", ["101,205", "1,2,3"], TEXT), (",", ["602 123 456", "777 123 456"], TEXT), (",", ["192.168.100.200"], TEXT),
    (",", ["$5", "€5", "shoes", "red shoes", "socks"], TEXT), (",", ["$5/month"], TEXT), (",", ["EUR5"], TEXT),
    (",", ["(555)"], TEXT), (",", ["$pageview"], TEXT), (",", ["007"], TEXT), (",", ["+49"], TEXT),
    (",", ["5 kg"], TEXT), (",", ["A-5"], TEXT), (",", ["--5"], TEXT), (",", ["$5$"], TEXT), (",", ["5%"], TEXT),
    (",", ["1.2.3"], TEXT), (",", ["2024-01"], TEXT), (",", ["1234567890123456"], TEXT)]


@pytest.mark.parametrize("delimiter, cells, value", COLUMNS, ids=[f"{d}{'/'.join(c)}" for d, c, _ in COLUMNS])
def test_an_amount_is_a_number_or_stops_the_import(workdir, delimiter, cells, value):
    code, event, messages = first_event(workdir, table(delimiter, cells))
    assert code == (2 if value is STOPS else 0), messages
    if value is STOPS:
        assert "0.csv:2: " in messages and "nothing would be stored" in messages
        code, event, _ = first_event(workdir, table(delimiter, cells), flags=["--yes"])
    assert (code, event["properties"]["amount"]) == (0, cells[0] if value in (STOPS, TEXT) else value)


def test_the_files_of_one_command_have_one_currency(workdir):
    assert first_event(workdir, table(",", ["$5"]), table(",", ["$6"]), table(",", ["7"]))[0] == 0
    code, _, messages = first_event(workdir, table(",", ["$5"]), table(";", ["6,50 €"]))
    assert code == 2 and "1.csv:2: amount has amounts in € and in $" in messages


def test_text_that_posthog_exported_stays_text(workdir):
    text = ("uuid,event,distinct_id,timestamp,properties.price\n"
            "018d5f3a-0000-7000-8000-0000000000aa,e,u,2024-01-31T12:00:00Z,$5\n")
    assert first_event(workdir, text)[1]["properties"] == {"price": "$5"}


# As release 0.12.0 derived them. With others, a cumulative file would be stored again.
RELEASED_UUIDS = [
    (",", ["1,299", "950"], "407b7aa2-4a78-8f53-8eae-765f6086f741"),
    (",", ["1.299,50"], "8f3a4b05-75e0-8d82-8d61-39f27215b28d"),
    (",", ["1.299", "1.299,50"], "6e7a5bce-f7f6-84ec-bcd1-9aff013b6b64"),
    (",", ["$1,299.50"], "1a2c73ad-c9ba-8419-acf4-bc80ad58b06b"),
    (";", ["9,50 €"], "0a9f977f-1d53-8a0b-917d-b317eca7935b"),
    (";", ["1 299", "950"], "767ec951-39a6-814e-9e74-df0d7eb463b3"),
    (",", ["20.25-"], "a960651b-4faf-8125-88a4-3c68ff91b750"),
    (",", ["$.50"], "18888bcc-f14d-8b93-83ff-047ba785d3d5"),
    (",", [".5"], "d0d274cd-46f1-85a4-a52c-46f9ffbb3f70"),
    (";", ["5,- €"], "953c7462-76f8-8af5-9a64-c9fd2edd779c"),
    (";", [",50"], "381f13e2-022f-8622-8873-49fb9ceee105"),  # these three as 0.13.0 did
    (";", [",50 €"], "708fa164-8584-8d3c-82b3-d2151d735cff"),
    (";", ["7.\u2014"], "940490cc-b306-8f53-ad26-624d6faae9d3"),
    (",", ["($5.00)"], "f6889f07-6a55-80ce-af7a-42a176311ea2")]


@pytest.mark.parametrize("delimiter, cells, uuid", RELEASED_UUIDS)
def test_a_row_keeps_the_uuid_that_it_had_as_text(workdir, delimiter, cells, uuid):
    assert first_event(workdir, table(delimiter, cells), flags=["--yes"])[1]["uuid"] == uuid


def test_any_formatted_amount_keeps_its_value(workdir):
    rng = random.Random(1)
    for _ in range(40):
        cents = rng.randrange(-10 ** rng.randrange(1, 12), 10 ** rng.randrange(1, 12))
        separator, mark = rng.choice([",.", ".,", " ,", "\xa0,", "'.", ("", "."), ("", ",")])
        digits = f"{abs(cents) // 100:,}".replace(",", separator) + f"{mark}{abs(cents) % 100:02}"
        cell = ("-" if cents < 0 else "") + rng.choice(["${}", "{} €", "€{}", "{}\xa0zł", "CHF {}"]).format(digits)
        code, event, messages = first_event(workdir, table(rng.choice(",;\t|"), [cell]))
        assert (code, event["properties"]["amount"]) == (0, cents / 100), (cell, messages)
