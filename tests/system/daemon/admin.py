# SPDX-License-Identifier: Apache-2.0
"""Tests administrative calls that only libbus offers, against a real busd: record deletion and
the connection state.

See busctl.py for the other administrative operations."""

import harness
import pytest

LINES = [f"line {i}" for i in range(100)]


@pytest.fixture
def bus():
    with harness.Bus(settings=harness.SMALL_SEGMENTS) as own:
        yield own


def values(bus, *arguments):
    return bus.busctl("consume", "-e", *arguments, "t").stdout.splitlines()


def start_with_records(bus):
    bus.start()
    bus.busctl("topic", "create", "t", "-p", "2")
    bus.busctl("produce", "-p", "1", "t", stdin="\n".join(LINES))
    bus.busctl("produce", "-p", "0", "t", stdin="other\n")


def delete_records(bus, offset, partition=1):
    """Deletes the records before `offset`. Returns the worker's exit code and output."""
    worker = bus.worker("cut", "t", partition, offset)
    return worker.wait(), worker.out().strip()


def start_offset(bus, partition=1):
    return bus.partitions("t")[partition]["start_offset"]


def test_records_are_deleted(bus):
    """Records are deleted.

    Exactly the records before the offset are deleted, permanently and for all clients."""
    start_with_records(bus)
    consumer = bus.worker("consume", "t", 0, 0, "worker.partition=1")
    assert delete_records(bus, 40) == (0, "start 40") and start_offset(bus) == 40
    assert delete_records(bus, 10) == (0, "start 40"), "the log start offset must not decrease"
    assert values(bus, "-p", "1") == LINES[40:] and values(bus, "-p", "0") == ["other"]
    done = bus.busctl("consume", "-e", "-p", "1", "-o", "39", "t", check=False)
    assert done.returncode == 1 and "40 to 100" in done.stderr and "39" in done.stderr, done
    assert values(bus, "-p", "1", "-o", "-1000") == LINES[40:]
    for end in (bus.stop, bus.kill):
        end()
        bus.start()
        assert start_offset(bus) == 40 and values(bus, "-p", "1") == LINES[40:]
    assert delete_records(bus, -1) == (0, "start 100"), "-1 must mean the log end"
    assert values(bus, "-p", "1") == [] and values(bus, "-p", "0") == ["other"]
    bus.busctl("produce", "-p", "1", "t", stdin="new\n")
    assert values(bus, "-p", "1") == ["new"] and bus.partitions("t")[1]["end_offset"] == 101
    assert consumer.stop() == 0 and consumer.count("error") == 0, consumer.tail()
    assert consumer.lines()[-1] == "end 1 101", consumer.tail()


def test_invalid_offsets(bus):
    """Invalid record deletions are rejected."""
    start_with_records(bus)
    for offset, partition, words in (
        (101, 1, ("t-1", "0 to 100", "use an offset in that range")),
        (-7, 1, ("t-1", "0 to 100", "use an offset in that range")),
        (0, 2, ("topic t", "partition 2")),
    ):
        code, output = delete_records(bus, offset, partition)
        assert code == 1 and output.startswith("error") and all(word in output for word in words), (
            code,
            output,
        )
    assert start_offset(bus) == 0 and values(bus, "-p", "1") == LINES


def test_connection_state(bus):
    """The connection state follows busd restarts.

    A program can query whether it is connected to busd, and reconnects automatically."""
    bus.start()
    bus.busctl("topic", "create", "t")
    worker = bus.worker("link", "t", 0, 0)

    def wait_for(word, times):
        worker.until(lambda p: p.count(word) >= times, f"{times} '{word}' lines")

    for times in range(1, 4):
        wait_for("connected", times)
        bus.kill()
        wait_for("disconnected", times)
        bus.start()
    wait_for("connected", 4)
    assert worker.stop() == 0, worker.tail()
