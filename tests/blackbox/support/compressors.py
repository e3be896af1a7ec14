"""Compression formats that Python's library lacks."""
import ctypes
import subprocess


def brotli(data):
    out, size = ctypes.create_string_buffer(len(data) + 100), ctypes.c_size_t(len(data) + 100)
    compress = ctypes.CDLL("libbrotlienc.so.1").BrotliEncoderCompress
    assert compress(5, 22, 0, ctypes.c_size_t(len(data)), data, ctypes.byref(size), out)
    return out.raw[:size.value]


def zstd(data):
    return subprocess.run(["zstd", "-c"], input=data, capture_output=True, check=True).stdout
