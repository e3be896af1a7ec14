"""Expands the column `text` of a queued event, as docs/reference/queue-schema.md describes it."""
import ctypes
import json
import pathlib

HEADER = pathlib.Path(__file__).parents[3] / "src/store/queue/event_dictionary.h"
DICTIONARY = "".join(json.loads(line.rstrip(";")) for line in HEADER.read_text().splitlines()
                     if line.startswith('    "')).encode()
LZ4 = ctypes.CDLL("liblz4.so.1")


def queued_text(text, text_bytes):
    if text_bytes is None:
        return text
    out = ctypes.create_string_buffer(text_bytes)
    size = LZ4.LZ4_decompress_safe_usingDict(text, out, len(text), text_bytes, DICTIONARY, len(DICTIONARY))
    assert size == text_bytes
    return out.raw
