# SPDX-License-Identifier: Apache-2.0
"""Clients of many partitions: sleeping without polling, few descriptors, and linear costs. The
program is many_partitions.c."""

import os
import pathlib
import resource
import struct
import subprocess
import time

import harness
import kafka_wire
import pytest

PROGRAM = harness.BUILD / "tests/system/client/many_partitions"
PARTITIONS = 300  # three wait sets
# Too many for a test's deadline if each of them had to wait for the periodic check.
RECORDS = 2 * PARTITIONS
WAKEUPS_MAX = 30  # per second; polling takes at least 100
SMALL = ("-c", "max.message.bytes=1k", "-c", "segment.preallocate.bytes=64k")


@pytest.fixture(scope="module")
def bus():
    with harness.Bus(settings={"flush.interval.ms": 3600000}) as shared:
        shared.start()
        shared.busctl(
            "topic", "create", "wide", "-p", PARTITIONS, "-c", "storage.type=memory", *SMALL
        )
        shared.busctl("topic", "create", "other", "-c", "storage.type=memory")
        yield shared


@pytest.fixture(scope="module")
def medium_topic(bus):
    bus.busctl("topic", "create", "medium", "-p", 40, "-c", "storage.type=memory", *SMALL)


def limit_files(count):
    if harness.is_on_overlayfs():
        return None
    return lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (count, count))


def start(bus, mode, topic="wide"):
    return bus.spawn(
        [PROGRAM, mode, topic],
        mode,
        env=bus.environment(extra={"BUS_SOCKET": str(bus.socket)}),
        stdin=subprocess.PIPE,
        preexec=limit_files(128),
    )


def exchange(client, count):
    before = client.count("received")
    client.popen.stdin.write(b"%d\n" % count)
    client.popen.stdin.flush()
    client.until(lambda c: c.count("received") > before, f"{count} records")


def wakeups(process, prefix):
    """Returns how often the threads whose names start with `prefix` have gone to sleep."""
    total = 0
    for path in pathlib.Path(f"/proc/{process.pid}/task").glob("*/status"):
        fields = dict(line.split(":", 1) for line in path.read_text().splitlines())
        if fields["Name"].strip().startswith(prefix):
            total += int(fields["voluntary_ctxt_switches"])
    return total


def expect_quiet(process, prefix="", per_second=WAKEUPS_MAX):
    """Waits for half a second with few wake-ups. Load on the machine can only lower the rate."""
    start_s, before = time.monotonic(), wakeups(process, prefix)

    def is_quiet():
        nonlocal start_s, before
        seconds, count = time.monotonic() - start_s, wakeups(process, prefix) - before
        if seconds < 0.5:
            return False
        start_s, before = start_s + seconds, before + count
        return count / seconds < per_second

    harness.until(is_quiet, "the process to stop polling")


def sleeps(bus, mode):
    client = start(bus, mode)
    exchange(client, RECORDS)
    other = [bus.worker("produce", "other", 1, 0, "worker.pause_us=1000")]
    other.append(bus.worker("consume", "other", 0, 0, "spin.us=0"))
    other[1].wait_for_lines("read", 10)
    expect_quiet(client)
    for worker in other:
        worker.stop()
    bus.kill()
    exchange(client, RECORDS)
    bus.start()
    exchange(client, RECORDS)
    client.popen.stdin.close()
    assert client.wait() == 0, client.tail()


def test_poll_sleeps(bus):
    """A blocking poll sleeps on all partitions."""
    sleeps(bus, "block")


def test_eventfd_sleeps(bus):
    """The eventfd sleeps on all partitions."""
    sleeps(bus, "eventfd")


def follows_traffic(bus, mode):
    """With fewer partitions than a wait set holds, only uneven traffic is worth a thread."""

    def has_parked():
        exchange(client, -200)
        return wakeups(client, "bus-watcher") > 0

    client = start(bus, mode, "medium")
    exchange(client, RECORDS)
    assert wakeups(client, "bus-watcher") == 0
    harness.until(has_parked, "the idle partitions to be parked")
    exchange(client, -RECORDS)
    assert wakeups(client, "bus-watcher") < 10

    # Each partition wakes the thread at most twice before it returns to the consumer.
    bus.kill()
    exchange(client, 2 * RECORDS)
    assert wakeups(client, "bus-watcher") < RECORDS
    bus.start()
    client.popen.stdin.close()
    assert client.wait() == 0, client.tail()


@pytest.mark.usefixtures("medium_topic")
def test_poll_follows_traffic(bus):
    """A poll sleeps only on the partitions in use."""
    follows_traffic(bus, "block")


@pytest.mark.usefixtures("medium_topic")
def test_eventfd_follows_traffic(bus):
    """The eventfd sleeps only on the partitions in use."""
    follows_traffic(bus, "eventfd")


def clear_doorbells(bus):
    for path in bus.doorbells():
        with open(path, "r+b") as doorbell:
            doorbell.write(bytes(128))


@pytest.mark.usefixtures("medium_topic")
@pytest.mark.parametrize("mode", ["block", "eventfd"])
def test_quiet_consumer(bus, mode):
    """A consumer without records wakes rarely, but still recovers from a lost wake-up."""
    client = start(bus, mode, "medium")
    exchange(client, 1)
    expect_quiet(client, per_second=15)  # the short sleep takes 20

    clear_doorbells(bus)
    exchange(client, 1)
    client.popen.stdin.close()
    assert client.wait() == 0, client.tail()


def test_hostile_reader(bus):
    """Tampering with the doorbells delays records only once.

    Any reader can clear the flags in the doorbells."""
    client = start(bus, "block")
    exchange(client, 1)
    assert len(bus.doorbells()) >= PARTITIONS
    clear_doorbells(bus)
    exchange(client, RECORDS)
    client.popen.stdin.close()
    assert client.wait() == 0, client.tail()


def test_calls(bus):
    """Polls, seeks and pauses reach idle partitions at once."""
    client = start(bus, "calls")
    assert client.wait() == 0, client.tail()


def test_parked_fetch(bus):
    """busd sleeps on all partitions of a Fetch.

    busd sleeps on all partitions of a Fetch, and an append to the last one wakes it."""
    writer = start(bus, "block")
    exchange(writer, PARTITIONS)  # so that each partition has had a direct writer
    writer.popen.stdin.close()
    assert writer.wait() == 0, writer.tail()

    ends = [row["end_offset"] for row in bus.partitions("wide")]
    body = struct.pack(">iiiibi", -1, 300000, 1, 1 << 20, 0, 1) + kafka_wire.text("wide")
    body += struct.pack(">i", PARTITIONS)
    body += b"".join(struct.pack(">iqi", i, end, 1024) for i, end in enumerate(ends))
    with kafka_wire.Client(bus.socket) as client:
        client.send(1, 4, body)
        tasks = pathlib.Path(f"/proc/{bus.busd.pid}/task")
        harness.until(
            lambda: [p.read_text() for p in tasks.glob("*/comm")].count("busd-watcher\n") == 3,
            "three watcher threads",
        )
        expect_quiet(bus.busd, "busd-watcher")
        before = wakeups(bus.busd, "busd-watcher")
        bus.busctl("produce", "-p", PARTITIONS - 1, "wide", stdin="the last one\n")
        assert b"the last one" in client.receive().raw
        harness.until(lambda: wakeups(bus.busd, "busd-watcher") > before, "a watcher to wake")


def test_linear_traffic(bus):
    """busctl's requests grow linearly.

    No command asks for the metadata of the whole topic once for each partition."""
    for arguments in (
        ("topic", "describe", "wide"),
        ("consume", "-e", "-o", "-1", "wide"),
        ("consume", "-e", "-G", "group", "wide"),
    ):
        _, moved = bus.trace_io(lambda: bus.busctl(*arguments, preexec=limit_files(128)))
        assert 0 < sum(size for _, size in moved) < 2000 * PARTITIONS, arguments


def test_without_descriptors(bus):
    """A client needs no descriptor for a segment.

    A client flushes a segment, and notices its deletion, after it has closed the file."""
    bus.busctl("topic", "create", "disk", "-p", 40, *SMALL)
    lines = "".join(f"{i}:value\n" for i in range(1000))
    bus.busctl("produce", "-k", ":", "disk", stdin=lines, preexec=limit_files(40))
    rows = bus.partitions("disk")
    assert all(row["durable_offset"] == row["end_offset"] > 0 for row in rows), rows
    reader = bus.worker("consume", "disk", 0, 0, "worker.from=-1", preexec=limit_files(40))
    maps, segment = pathlib.Path(f"/proc/{reader.pid}/maps"), f"disk-39/{0:020}.log"
    reader.until(lambda _: segment in maps.read_text(), "the segment to be mapped")
    open_files = [os.path.realpath(fd) for fd in pathlib.Path(f"/proc/{reader.pid}/fd").iterdir()]
    assert not [path for path in open_files if segment in path], open_files
    assert bus.worker("cut", "disk", 39, rows[39]["end_offset"]).wait() == 0
    reader.until(lambda _: segment not in maps.read_text(), "the segment to be released")


def test_restart(bus):
    """busd stops and starts again."""
    bus.expect_restart()
