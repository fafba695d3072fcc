# SPDX-License-Identifier: Apache-2.0
"""What a stream of records costs with default settings, and what a crash of its producer leaves."""

import collections
import signal
import subprocess

import harness
import pytest

COUNT = 50000
PROGRAM = harness.BUILD / "tests/system/client/streams"
Result = collections.namedtuple("Result", "batches reports pwrites")


def stream(count, kind, end, *linger, topic=(), busd_fault=None):
    """Runs streams.c, whose flushes are slow, and checks that the log has all records."""
    with harness.Bus(settings={"flush.interval.ms": 3600000}) as bus:
        bus.start(env=bus.environment(fault=busd_fault))
        bus.busctl("topic", "create", "t", *topic)
        fault = "after:pwrite@.log:1+:delay:0;before:fdatasync:1+:delay:50"
        env = bus.environment(fault=fault, extra={"BUS_SOCKET": str(bus.socket)})
        done = bus.run(PROGRAM, count, kind, end, *linger, env=env)
        assert done.returncode == (0 if end == "flush" else -signal.SIGKILL), done.stderr
        durable = ["--durable"] if end == "flush" else []
        found = bus.busctl("consume", "-e", *durable, "t").stdout.split()
        assert [int(word) for word in found] == list(range(count)), len(found)
        batches, reports = map(int, done.stdout.split() or (0, 0))
        return Result(batches, reports, (bus.directory / "faults").read_text().count(" pwrite "))


def test_fast_stream():
    """A fast stream goes through the mapping, and a flush covers it."""
    assert stream(COUNT, "plain", "flush").pwrites < COUNT / 10


def test_slow_log():
    """A slow log is written with pwrite()."""
    assert stream(1000, "plain", "flush").pwrites == 1000
    assert stream(1000, "large", "flush").pwrites == 1000


def test_stream_with_reports():
    """A stream with delivery reports is batched."""
    result = stream(COUNT, "callback", "flush")
    assert result.reports == COUNT and result.batches < COUNT / 4, result


def test_short_burst():
    """A short burst with reports is not held back."""
    stream(60, "callback", "crash")


def test_stream_without_linger():
    """A stream with linger.ms=0 is not held back."""
    stream(5000, "callback", "crash", 0)


@pytest.mark.direct
def test_threads_share_flushes():
    """Eight threads in bus_send() share their flushes, and all their records are durable.

    They form two groups that take turns, so a flush releases about four threads."""
    with harness.Bus(settings={"flush.interval.ms": 3600000}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        fault = "before:fdatasync:1+:delay:20"
        env = bus.environment(fault=fault, extra={"BUS_SOCKET": str(bus.socket)})
        done = bus.run(PROGRAM, 120, "threads", "crash", env=env)
        assert done.returncode == -signal.SIGKILL, done.stderr

        flushes = (bus.directory / "faults").read_text().count(" fdatasync ")
        assert 120 / 8 <= flushes <= 120 / 3
        assert bus.busctl("consume", "-e", "--durable", "t").stdout.split() == ["x"] * 120


@pytest.mark.direct
def test_waiting_for_a_flush_is_no_cancellation_point():
    """The thread would end with a lock held, and all later sends would hang."""
    with harness.Bus(settings={"flush.interval.ms": 3600000}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t")
        switch, faults = bus.directory / "hold", bus.directory / "faults"
        switch.touch()
        extra = {"BUS_SOCKET": str(bus.socket)}
        env = bus.environment(fault="before:fdatasync:1:hold", when=switch, extra=extra)
        command = [PROGRAM, 1, "cancel", "crash"]
        program = bus.spawn(command, "streams", env=env, stdin=subprocess.PIPE)
        with program.popen.stdin:
            harness.until(lambda: faults.exists() and faults.read_text(), "the flush")
        assert program.wait() == -signal.SIGKILL, program.tail()


def test_slow_preallocation():
    """A crash loses no record that had to wait for space.

    The last record needs a segment that busd has only begun to prepare."""
    fault = "before:fallocate@.log:1+:delay:60"
    stream(13000, "plain", "crash", topic=["-c", "segment.bytes=1048576"], busd_fault=fault)


def test_stopped_busd():
    """A producer waits once for a busd that hangs, not for each partition.

    The wait for the sender sleeps up to 4000 times, and the short one before it up to 200."""
    with harness.Bus() as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "-p", "5")
        env = bus.environment(extra={"BUS_SOCKET": str(bus.socket)})
        producer = bus.spawn([PROGRAM, "5", "overflow", "crash"], "producer", env=env)
        producer.wait_stopped()
        with bus.paused():
            producer.signal(signal.SIGCONT)
            producer.wait()
        sleeps = [int(word) for word in producer.out().split()]
        assert len(sleeps) == 5 and sum(count > 500 for count in sleeps) <= 1, sleeps


@pytest.mark.parametrize("kind", ["send", "loan", "paced"])
def test_sleeps_via_broker(kind):
    """A single record via busd wakes no thread of libbus.

    If its response passed through the connection's thread and the sender, each would sleep once."""
    count = 1000
    with harness.Bus(settings={"topic.access.direct": ""}) as bus:
        bus.start()
        bus.busctl("topic", "create", "t", "--memory", "4m")
        env = bus.environment(extra={"BUS_SOCKET": str(bus.socket)})
        done = bus.run(PROGRAM, count, kind, "sleeps", env=env)
        assert done.returncode == 0, done.stderr
        assert int(done.stdout.split()[0]) < count
        assert bus.partitions("t")[0]["end_offset"] == count
