# SPDX-License-Identifier: Apache-2.0
"""Measures the commands that pass a file of records into a topic and out of it, as JSON."""

import tempfile
import time

from processes import Failure, output

BYTES_PER_SECOND = 100 * 1000 * 1000  # of a run, which makes a million small records
TEXT = '{"level": "info", "text": "the quick brown fox jumps over the lazy dog"} '

# kcat pauses for a second whenever its queue is full.
KCAT = "kcat -q -X queued.min.messages=2000000 -X queued.max.messages.kbytes=1000000"


def shell(command):
    return output("bash", "-o", "pipefail", "-c", command)


def run(case, column, address, directory, seconds):
    """Returns the records a second. The `address` is busd's socket, a comma, and its listener."""
    path, listener = address.split(",")
    busctl, count = f"busctl --socket {path}", int(seconds * BYTES_PER_SECOND / case.value_bytes)
    line = (TEXT * (case.value_bytes // len(TEXT) + 1))[: case.value_bytes] + "\n"

    with tempfile.TemporaryDirectory(dir=directory) as files:
        with open(f"{files}/lines", "w", encoding="ascii") as lines:
            lines.writelines(line for _ in range(count))
        shell(f"{busctl} produce bench {files}/lines && {busctl} consume -eJ bench >{files}/json")
        shell(f"sync {files}/*")

        command = {
            ("consume", "shmbus"): f"{busctl} consume -eJ bench | wc -l",
            ("consume", "kcat"): f"{KCAT} -b {listener} -CJ -c {count} -t bench | wc -l",
            ("produce", "shmbus"): f"{busctl} produce -J bench {files}/json",
            ("produce", "lines"): f"{busctl} produce bench {files}/lines",
        }[case.workload, column.system]

        began = time.monotonic()
        printed = shell(command)
        elapsed = time.monotonic() - began

    if case.workload == "consume" and int(printed) != count:
        raise Failure(f"{printed} of {count} records were printed")
    return {"rate": round(count / elapsed, 1)}
