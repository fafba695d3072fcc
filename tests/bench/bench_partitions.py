# SPDX-License-Identifier: Apache-2.0
"""Measures the time and the disk space for the first record in each of many partitions, with the
default settings. See README.md for the command."""

import json
import sys
import time

import harness
from small_disk import allocated

count = int(sys.argv[1]) if len(sys.argv) > 1 else 1000
records = "".join(json.dumps({"partition": i, "value": "x"}) + "\n" for i in range(count))
with harness.Bus() as bus:
    bus.start()
    bus.busctl("topic", "create", "t", "-p", str(count))
    since = time.monotonic()
    bus.busctl("produce", "-J", "t", stdin=records)
    seconds = time.monotonic() - since
    print(f"{count} partitions: {seconds:.2f} s, {allocated(bus.data) >> 20} MiB")
