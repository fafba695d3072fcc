# SPDX-License-Identifier: Apache-2.0
"""Compares `export` with `zstd -1` on the same JSON values, each with one thread and a flush of its
file. Prints medians, and the peak resident memory of the export. Needs zstd and GNU time.

    top_srcdir=. top_builddir=build PYTHONPATH=tests/system/lib:tests/lib \\
        python3 tests/bench/bench_export.py [MEGABYTES]
"""

import json
import random
import statistics
import subprocess
import sys
import time

import harness

RUNS = 3
MEGABYTES = int(sys.argv[1]) if len(sys.argv) > 1 else 128
BLOCK_BYTES = 4_000_000  # repeated; larger than the window of zstd -1


def make_block(fields):
    block = bytearray()
    while len(block) < BLOCK_BYTES:
        value = {f"axis_{i}": round(random.gauss(0, 10), 4) for i in range(fields)}
        block += json.dumps(value).encode() + b"\n"
    return block


def measure(output, *command):
    """Returns the rate in MB/s and the peak memory in MiB."""
    seconds, memory = [], []
    for _ in range(RUNS):
        since = time.monotonic()
        done = subprocess.run(["time", "-f", "%M", *command], capture_output=True, check=True)
        subprocess.run(["sync", output], check=True)
        seconds.append(time.monotonic() - since)
        memory.append(int(done.stderr.split()[-1]) / 1024)
        output.unlink()
    return MEGABYTES / statistics.median(seconds), max(memory)


print("value bytes  partitions  export MB/s  zstd MB/s  ratio  peak MiB")
for field_count, partitions in ((5, 4), (50, 1), (50, 4), (50, 300), (5000, 4)):
    with harness.Bus() as bus:
        bus.start()
        lines = make_block(field_count)
        values, out = bus.directory / "values", bus.directory / "out"
        values.write_bytes(lines * (MEGABYTES * 10**6 // BLOCK_BYTES))
        bus.busctl("topic", "create", "t", "-p", partitions)
        bus.busctl("produce", "t", values)
        busctl = [bus.program("busctl"), "--socket", bus.socket]
        rate, peak = measure(out, *busctl, "export", "-O", out, "t")
        baseline, _ = measure(out, "zstd", "-1", "--single-thread", "-q", values, "-o", out)
        size = len(lines) // lines.count(b"\n")
        ratio = rate / baseline
        print(f"{size:11}{partitions:12}{rate:13.0f}{baseline:11.0f}{ratio:7.2f}{peak:10.1f}")
