# SPDX-License-Identifier: Apache-2.0
"""Measures busd's startup time, its idle memory use, and its recovery time after kill -9 with a
large log. Prints medians in ms and KiB.

    top_srcdir=. top_builddir=build python3 tests/bench/bench_start.py [GIGABYTES]
"""

import pathlib
import re
import statistics
import subprocess
import sys
import time

import harness

RUNS = 9
TOPICS = 1000
LINE = "x" * 1000


def elapsed_ms(function):
    since = time.monotonic()
    function()
    return (time.monotonic() - since) * 1000


def private_kib(bus):
    text = pathlib.Path(f"/proc/{bus.busd.pid}/smaps_rollup").read_text()
    return sum(int(kib) for kib in re.findall(r"^Private_\w+: +(\d+) kB$", text, re.M))


def measure_starts(bus, what, end):
    """Starts busd repeatedly, and ends each run with end()."""
    ready, read, memory = [], [], []
    for _ in range(RUNS):
        ready.append(elapsed_ms(bus.start))
        memory.append(private_kib(bus))
        if what.startswith("kill"):
            read.append(elapsed_ms(lambda: bus.busctl("consume", "-e", "-o", "-1", "t")))
        end()
    report = f"{what}: ready {statistics.median(ready):.1f} ms"
    report += f", private {statistics.median(memory):.0f} KiB"
    if read:
        report += (
            f", last record read {statistics.median(read):.1f} ms later (including busctl startup)"
        )
    print(report, flush=True)


def fill(bus, gigabytes):
    """Produces `gigabytes` GB of 1000-byte records from a pipe."""
    lines = subprocess.Popen(["yes", LINE], stdout=subprocess.PIPE)
    head = subprocess.Popen(
        ["head", "-c", str(gigabytes * 10**9)], stdin=lines.stdout, stdout=subprocess.PIPE
    )
    lines.stdout.close()
    busctl = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket, "produce", "t"]
    subprocess.run(busctl, stdin=head.stdout, check=True)
    lines.wait()


def main():
    gigabytes = int(sys.argv[1]) if len(sys.argv) > 1 else 10
    with harness.Bus() as bus:
        measure_starts(bus, "empty", bus.stop)
        bus.settings["log.segment.preallocate.bytes"] = 65536
        bus.start()
        bus.busctl("topic", "create", *[f"t{i}" for i in range(TOPICS)])
        bus.stop()
        measure_starts(bus, f"{TOPICS} partitions", bus.stop)
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        fill(bus, gigabytes)
        bus.kill()
        measure_starts(bus, f"kill -9 with {gigabytes} GB", bus.kill)


main()
