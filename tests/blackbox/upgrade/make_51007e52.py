"""Write 51007e52.tar.xz and 51007e52.json with the released binary (0.9.0) and its engine.

Build commit 51007e52 in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:api:artifact:pipeline python3 upgrade/make_51007e52.py

The release changed no stored format, so both files hold what make_b668abf0.py describes.
"""
import contextlib
import json
import pathlib
import tempfile

import upgrade_support as support
from conftest import free_port, tallyman
from make_20aeac3 import record_commands
from make_9e08048 import assert_portable, pack, running, save
from make_b668abf0 import COMMANDS, record_setup, write_data
from make_bbfbfa79 import record_responses
from real_minio import Minio
from site_0_1_0 import destinations
from site_0_5_0 import Site
from site_0_8_0 import PROXIES


def main():
    assert "51007e52" in tallyman("version").stdout, "set TALLYMAN to a build of commit 51007e52"
    with contextlib.ExitStack() as stack:
        first, second, objects = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3))
        minio, proxy = stack.enter_context(Minio(objects, free_port())), stack.enter_context(destinations())
        stored = write_data(first, proxy, minio)
        pack("51007e52", first, "pipeline.key", "backup.key", "bucket", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("51007e52", second)
        with running(second, flags=proxy.flags) as server:
            record_responses(Site(server, stored).open(), stored, COMMANDS)
        assert_portable(json.dumps(stored).encode(), second)
    save("51007e52", {**stored, "setup": {name: record_setup(name) for name in PROXIES},
                      "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
