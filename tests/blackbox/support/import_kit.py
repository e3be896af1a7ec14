"""Sample events, and the command that imports them."""
import json

from conftest import ROOT

SAMPLES = [ROOT / "tests/fuzz/corpus/import" / name for name in ("posthog", "segment", "tallyman")]
# Written by pyarrow with the columns and types of PostHog's S3 batch export, and zstd compression.
PARQUET = ROOT / "tests/blackbox/imports/posthog_events.parquet"


def line(name="e", **members):
    return json.dumps({"event": str(name), "distinct_id": "d", "timestamp": "2024-01-31T12:00:00Z", **members}) + "\n"


def run(server, project, *args, check=0, erased=0, **kw):
    """Returns (imported, duplicates, invalid) and the messages."""
    result = server.cli("import", "--project", project.name, "--json", *args, check=check, **kw)
    assert result.stdout, result.stderr
    totals = json.loads(result.stdout)
    totals.pop("import_id", None)
    assert (totals.pop("complete"), totals.pop("erased")) == (check not in (1, 2), erased), result.stderr
    return tuple(totals.values()), result.stderr
