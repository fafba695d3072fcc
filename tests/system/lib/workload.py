# SPDX-License-Identifier: Apache-2.0
"""Generates keyed records for the compacted topic t, and checks what remains after compaction."""

import itertools
import json

KEYS = 50


class Workload:
    """Generates keyed lines for `busctl produce` and remembers the last value of each key."""

    def __init__(self):
        self.numbers = itertools.count()
        self.last = {}

    def lines(self, count, size=400):
        text = []
        for number in itertools.islice(self.numbers, count):
            key = f"k{number * 7 % KEYS}"
            self.last[key] = number
            text.append(f"{key}:{number:09d}{'.' * (number % size)}\n")
        return "".join(text)


def send(bus, workload, count, *options):
    bus.busctl("produce", "-k", ":", *options, "t", stdin=workload.lines(count))


def records(bus, *options):
    """Consumes the whole topic and returns (offset, key, number) for each record."""
    out = bus.busctl("--json", "consume", "-e", *options, "t").stdout
    rows = [json.loads(line) for line in out.splitlines()]
    return [(row["offset"], row["key"], int(row["value"][:9])) for row in rows]


def check(bus, workload, rows=None):
    """Asserts that the records are in order and include the last value of each key."""
    rows = records(bus) if rows is None else rows
    assert [r[0] for r in rows] == sorted({r[0] for r in rows}), "offsets are not increasing"
    assert [r[2] for r in rows] == sorted(r[2] for r in rows), "records were reordered"
    assert all(offset == number for offset, _, number in rows), "a record is at the wrong offset"

    last = {key: number for _, key, number in rows}
    assert (
        last == workload.last
    ), f"{len(last)} keys; {set(last.items()) ^ set(workload.last.items())}"
    return rows
