"""Exports as files and archives."""
import io
import zipfile

from conftest import ROOT

SAMPLES = ROOT / "tests/fuzz/corpus/import_convert"


def archive(members, method=zipfile.ZIP_DEFLATED):
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", method) as writer:
        for name, content in members.items():
            writer.writestr(name, content)
    return out.getvalue()
