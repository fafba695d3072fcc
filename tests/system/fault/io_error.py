# SPDX-License-Identifier: Apache-2.0
"""The disk returns I/O errors.

A failed flush never results in an acknowledgement, however often it is retried. The partition is
offline for producers until busd restarts, consumers can still read it, and other partitions are
unaffected."""

import contextlib
import os
import re

import harness
import history
import pytest
import small_disk

SETTINGS = {**harness.SMALL_SEGMENTS, **harness.EAGER_CHECKPOINTS, "flush.interval.ms": 50}
FLUSH = "before:fdatasync@bad-0:1+:EIO"
THROTTLE = "worker.pause_us=200"  # keeps the test from filling the disk
# Settings that make a producer report errors quickly.
SHORT_TIMEOUTS = ("delivery.timeout.ms=1000", "max.block.ms=500", THROTTLE)


class Fixture:
    """A bus with one failing and one healthy partition, and a producer on each."""

    def __init__(self, bus, rules, *settings, producer_too=False):
        self.bus = bus
        self.switch = bus.directory / "on"
        self.shim = bus.environment(fault=rules, when=self.switch)
        bus.start(env=self.shim)
        for topic in ("bad", "other"):
            bus.busctl("topic", "create", topic, "-p", "1")
        env = self.shim if producer_too else bus.environment()
        self.producer = bus.worker("produce", "bad", 1, 0, *SHORT_TIMEOUTS, *settings, env=env)
        # No short timeouts here: a restart of busd may exceed them, and must not cause a failure.
        self.other = bus.worker("produce", "other", 2, 0, THROTTLE, *settings)
        self.reader = bus.worker("consume", "bad", 0, 0)
        for worker in (self.producer, self.other):
            worker.wait_for_lines("ack", 50)
        self.reader.wait_for_lines("read", 20)

    def on(self):
        self.switch.touch()

    def off(self):
        self.switch.unlink()


def failures(worker):
    return [line for line in worker.lines() if line.startswith("fail")]


def acks_after_failure(worker):
    """Returns the records acknowledged after the first failure."""
    lines = worker.lines()
    first = next(i for i, line in enumerate(lines) if line.startswith("fail"))
    return [line for line in lines[first:] if line.startswith("ack")]


def expect_offline(worker):
    """Asserts that every failure names the partition, and that the last one says it is offline."""
    worker.wait_for_lines("fail", 3)
    for line in failures(worker):
        assert "bad-0" in line, line
        assert re.search("KAFKA_STORAGE_ERROR|PARTITION_OFFLINE|REQUEST_TIMED_OUT", line), line
    last = failures(worker)[-1]
    assert "offline" in last and "flush" in last, last


def expect_kept(bus, fixture):
    """Asserts that no acknowledged record is lost. A batch retried after an error may be
    duplicated."""
    ends = [worker.stop() for worker in (fixture.producer, fixture.other, fixture.reader)]
    assert ends == [0, 0, 0], ends
    violations = history.check(
        [fixture.producer], bus.read_all("bad"), readers=[fixture.reader], duplicates_allowed=True
    )
    assert not violations, violations[:20]
    assert not failures(fixture.other), failures(fixture.other)
    history.expect_valid([fixture.other], bus.read_all("other"), duplicates_allowed=True)


def failed_flush(rules, *settings, producer_too=False, crash=False):
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus, rules, *settings, producer_too=producer_too)
        fixture.on()
        expect_offline(fixture.producer)
        bus.busd.wait_for_line("bad-0.*offline")
        # The disk appears to work again, but that proves nothing about earlier writes.
        fixture.off()
        fixture.producer.wait_for_lines("fail", 3)
        late = bus.worker("produce", "bad", 3, 1, *SHORT_TIMEOUTS, "acks=1", *settings)
        assert late.wait() in (0, 1), late.tail()
        assert late.count("ack") == 0 and "offline" in late.out(), late.tail()
        assert acks_after_failure(fixture.producer) == [], fixture.producer.tail()
        fixture.other.wait_for_lines("ack", 100)
        violations = history.check([fixture.producer], bus.read_all("bad"), duplicates_allowed=True)
        assert not violations, violations[:20]
        if crash:
            bus.kill()
        else:
            assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        fixture.producer.wait_for_lines("ack", 50)
        fixture.other.wait_for_lines("ack", 50)
        expect_kept(bus, fixture)


def test_busd_cannot_flush():
    """busd cannot flush for a producer."""
    failed_flush(FLUSH, "direct=never")


def test_one_flush_of_busd_fails():
    """A single flush by busd fails."""
    failed_flush("after:fdatasync@bad-0:1:EIO", "direct=never")


def test_busd_cannot_flush_and_is_killed():
    """busd cannot flush, and is killed."""
    failed_flush(FLUSH, "direct=never", crash=True)


def test_direct_producer_cannot_flush():
    """A direct producer cannot flush."""
    failed_flush(FLUSH, producer_too=True)


def test_one_flush_of_producer_fails():
    """A single flush by a direct producer fails."""
    failed_flush("after:fdatasync@bad-0:1:EIO", producer_too=True, crash=True)


@pytest.mark.root
def test_failed_flush_in_old_generation():
    """A flush fails after its shm generation was replaced.

    A new shm generation starts during a flush that then fails. It must go offline as well."""
    with harness.Bus(settings={**SETTINGS, "topic.access.direct": "*"}) as bus:
        bus.start()
        bus.busctl("topic", "create", "bad", "-p", "1")
        command = [bus.program("busctl"), "--socket", bus.socket, "consume", "bad"]
        guest = bus.spawn(command, "guest", preexec=harness.drop_root)
        rules = "before:fdatasync@bad-0:1:EIO;before:fdatasync@bad-0:1:hold"
        held = bus.directory / "held"
        env = bus.environment(fault=rules, when=held)
        producer = bus.worker("produce", "bad", 1, 0, *SHORT_TIMEOUTS, env=env)
        harness.until(guest.lines, "the consumer to attach")
        held.touch()
        harness.until((bus.directory / "faults").exists, "a flush to start")
        before = bus.generations()
        bus.busctl("acl", "add", "-x", "nobody", "-d", "-t", "bad", "-o", "read")
        harness.until(lambda: bus.generations() != before, "a new shm generation")
        held.unlink()
        producer.wait_for_lines("fail", 1)
        bus.busd.wait_for_line("bad-0.*offline")
        late = bus.worker("produce", "bad", 2, 1, *SHORT_TIMEOUTS, "acks=1")
        assert late.wait() in (0, 1), late.tail()
        assert late.count("ack") == 0 and "offline" in late.out(), late.tail()


@small_disk.needs("ext4")
@pytest.mark.parametrize("setting", ["direct=auto", "direct=never"])
def test_unrecorded_failure(setting):
    """An unrecorded flush error, {setting}.

    The test acts as a direct producer that is killed right after its flush has failed. The error is
    the kernel's own: the file system is in a sparse image that cannot grow."""
    with harness.Bus(settings={"flush.interval.ms": "1h"}) as bus, contextlib.ExitStack() as stack:
        host = small_disk.Disk(bus.directory, "tmpfs")
        stack.callback(host.close)
        disk = small_disk.Disk(host.path, "ext4", 64 << 20, ("-O", "^has_journal"))
        stack.callback(disk.close)
        bus.data = disk.path / "data"
        bus.start()
        stack.callback(bus.remove_shared_memory)
        stack.callback(bus.busd.kill)
        bus.busctl("topic", "create", "bad", "-p", "1")
        assert bus.worker("produce", "bad", 1, 1).wait() == 0

        # The kernel may write the record back at any time, so the image must be full before it.
        host.fill()
        assert bus.worker("produce", "bad", 2, 1, "acks=1", "worker.size=100000").wait() == 0
        with open(bus.data / f"topics/bad-0/{0:020}.log", "rb") as file:
            with contextlib.suppress(OSError):
                os.fdatasync(file)
                raise AssertionError("the flush has succeeded")
        host.empty()
        late = bus.worker("produce", "bad", 3, 1, *SHORT_TIMEOUTS, setting)
        assert late.wait() in (0, 1) and late.count("ack") == 0, late.tail()
        bus.wait_problem("storage_error", text="offline after")


def test_failed_flush_at_start():
    """Recovery cannot flush.

    If recovery cannot flush the log, the partition is offline until a later recovery can."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        bus.busctl("topic", "create", "bad", "-p", "1")
        worker = bus.worker("produce", "bad", 1, 100)
        assert worker.wait() == 0, worker.tail()
        bus.kill()
        bus.remove_shared_memory()
        bus.start(env=bus.environment(fault="before:fdatasync@bad-0:1+:EIO"))
        late = bus.worker("produce", "bad", 2, 3, *SHORT_TIMEOUTS)
        assert late.wait() in (0, 1) and late.count("ack") == 0, late.tail()
        assert "bad-0" in late.out() and "offline" in late.out(), late.tail()
        history.expect_valid([worker], bus.read_all("bad"), min_acked=100)
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        late = bus.worker("produce", "bad", 3, 50)
        assert late.wait() == 0, late.tail()
        history.expect_valid([worker, late], bus.read_all("bad"), min_acked=150)


def test_unreadable():
    """A segment cannot be read.

    A segment read error is reported to the affected client, which succeeds once the error
    clears."""
    with harness.Bus(settings=SETTINGS) as bus:
        fixture = Fixture(bus, "before:pread@bad-0/0:1+:EIO", "worker.size=2000")
        fixture.producer.wait_for_lines("ack", 1000)
        fixture.on()
        lookup = bus.busctl("consume", "bad", "-o", "@1000", "-c", "1", check=False)
        assert lookup.returncode == 1 and "bad" in lookup.stderr, lookup
        assert "a storage error occurred" in lookup.stderr, lookup
        bus.busd.wait_for_line("bad-0.*Input/output error")
        assert bus.busctl("consume", "other", "-o", "@1000", "-c", "1").stdout
        fixture.other.wait_for_lines("ack", 50)
        fixture.producer.wait_for_lines("ack", 50)
        fixture.off()
        assert bus.busctl("consume", "bad", "-o", "@1000", "-c", "1").stdout
        expect_kept(bus, fixture)


def test_unreadable_at_start():
    """Recovery cannot read.

    busd starts and serves other partitions while one is unreadable, and recovers that one
    later."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        for topic in ("bad", "other"):
            bus.busctl("topic", "create", topic, "-p", "1")
        before = [bus.worker("produce", topic, 1, 100) for topic in ("bad", "other")]
        assert [worker.wait() for worker in before] == [0, 0]
        bus.kill()
        bus.remove_shared_memory()
        switch = bus.directory / "on"
        switch.touch()
        bus.start(env=bus.environment(fault="before:pread@bad-0:1+:EIO", when=switch))
        late = bus.worker("produce", "bad", 2, 1, *SHORT_TIMEOUTS)
        assert late.wait() in (0, 1) and late.count("ack") == 0, late.tail()
        assert "bad-0" in late.out() and "Input/output error" in late.out(), late.tail()
        other = bus.worker("produce", "other", 3, 50)
        assert other.wait() == 0 and other.count("ack") == 50, other.tail()
        switch.unlink()
        late = bus.worker("produce", "bad", 4, 50)
        assert late.wait() == 0 and late.count("ack") == 50, late.tail()
        history.expect_valid([before[0], late], bus.read_all("bad"), min_acked=150)
        history.expect_valid([before[1], other], bus.read_all("other"), min_acked=150)


@pytest.mark.parametrize("call", ["pwrite", "write", "fdatasync"])
def test_metadata(call):
    """LMDB fails in {call}.

    If LMDB cannot write, metadata changes fail, producing continues, and a restart recovers."""
    with harness.Bus(settings=SETTINGS) as bus:
        long_timeouts = ("delivery.timeout.ms=120000", "max.block.ms=60000")  # busd is restarted
        fixture = Fixture(bus, f"before:{call}@data.mdb:1+:EIO", *long_timeouts)
        bus.busctl("topic", "create", "before")
        bus.wait_first_checkpoint("bad")
        fixture.on()
        for _ in range(3):
            rejected = bus.busctl("topic", "create", "late", check=False)
            assert rejected.returncode == 1, rejected
            assert "data.mdb" in rejected.stderr or "meta" in rejected.stderr, rejected
        fixture.producer.wait_for_lines("ack", 500)
        bus.wait_problem("storage_error", text="the metadata")
        fixture.off()
        assert "late" not in bus.busctl("topic", "list").stdout.split()
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        listed = bus.busctl("topic", "list").stdout.split()
        assert "before" in listed and "bad" in listed and "late" not in listed, listed
        bus.busctl("topic", "create", "late")
        fixture.producer.wait_for_lines("ack", 50)
        assert not failures(fixture.producer), failures(fixture.producer)
        expect_kept(bus, fixture)
