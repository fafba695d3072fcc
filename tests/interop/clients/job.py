# SPDX-License-Identifier: Apache-2.0
"""Shared code of the Python clients: reads a job as JSON and prints results as JSON lines."""

import base64
import json
import os
import pathlib
import sys
import time


def decode(text):
    return None if text is None else base64.b64decode(text)


def encode(data):
    return None if data is None else base64.b64encode(data).decode()


def emit(line):
    if "event" in line:
        line = {**line, "time_ns": time.monotonic_ns()}
    print(json.dumps(line), flush=True)


def record(partition, offset, timestamp, key, value, headers):
    return {
        "partition": partition,
        "offset": offset,
        "timestamp": timestamp,
        "key": encode(key),
        "value": encode(value),
        "headers": [[name, encode(content)] for name, content in headers],
    }


def run(path, operations):
    """Runs the job in the file `path`."""
    work = json.loads(pathlib.Path(path).read_text())
    operations[work["op"]](work)
    # Skip the interpreter's shutdown: confluent-kafka 1.7 has a reference counting bug on None that
    # Python detects there.
    sys.stdout.flush()
    os._exit(0)
