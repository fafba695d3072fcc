# SPDX-License-Identifier: Apache-2.0
"""The reserve of the disk, data.max.bytes and data.full.policy."""

import contextlib

import harness
import pytest
import small_disk
from small_disk import allocated, bus_on_disk

MIB = 1 << 20
LIMIT = 32 * MIB


def lines(size, keys=100):
    return "".join(f"{i % keys}:{'x' * 995}\n" for i in range(size // 1000))


@contextlib.contextmanager
def limited_bus(policy="block"):
    with harness.Bus(settings={"data.max.bytes": LIMIT, "data.full.policy": policy}) as bus:
        bus.start()
        yield bus


def create(bus, topic, *settings, partitions=1):
    bus.busctl("topic", "create", topic, "-p", str(partitions), *(f"-c{s}" for s in settings))


def fill(bus, topic):
    done = bus.busctl("produce", topic, stdin=lines(LIMIT), check=False)
    assert done.returncode == 1 and "is full" in done.stderr, done.stderr
    return done.stderr


def health(bus):
    return bus.busctl("health", check=False).stdout


def start_offset(bus, topic):
    return bus.partitions(topic)[0]["start_offset"]


@small_disk.needs("tmpfs")
@pytest.mark.undelayed("no cleaner keeps up on such a slow disk")
def test_compaction_keeps_up():
    """Compacted partitions take more updates than fit.

    No segment reaches the size at which writers roll it, and the cleaner would sleep."""
    with bus_on_disk("tmpfs", 24 * MIB) as (bus, _):
        create(bus, "t", "cleanup.policy=compact", partitions=32)
        bus.busctl("produce", "-k", ":", "t", stdin=lines(40 * MIB, 1000))
        assert "is full" not in bus.busd.err(), bus.busd.tail()


@small_disk.needs("tmpfs")
def test_many_partitions():
    """200 partitions share 64 MiB."""
    with bus_on_disk("tmpfs", 64 * MIB) as (bus, _):
        create(bus, "t", partitions=200)
        bus.busctl("produce", "-k", ":", "t", stdin=lines(30 * MIB, 5000))
        assert "is full" not in bus.busd.err(), bus.busd.tail()


def work_off(bus):
    """Commits offsets for the first time on this broker."""
    assert bus.busctl("consume", "--group", "g", "-e", "jobs").stdout == "a\nb\n"
    assert bus.busctl("consume", "--group", "g", "-e", "jobs").stdout == ""


def progress_on_full_disk(is_foreign):
    with bus_on_disk("tmpfs", 24 * MIB) as (bus, disk):
        create(bus, "jobs")
        create(bus, "t")
        bus.busctl("produce", "jobs", stdin="a\nb\n")
        if is_foreign:
            disk.fill()
        else:
            fill(bus, "t")
            bus.kill()
            bus.remove_shared_memory()
            disk.fill()
            bus.start()
        work_off(bus)


@small_disk.needs("tmpfs")
def test_commit_after_crash():
    """A group commits after a crash on a full disk."""
    progress_on_full_disk(is_foreign=False)


@small_disk.needs("tmpfs")
def test_commit_when_others_fill():
    """A group commits on a disk that others have filled."""
    progress_on_full_disk(is_foreign=True)


def test_limit_blocks():
    """data.max.bytes rejects records, but no commits."""
    with limited_bus() as bus:
        create(bus, "jobs")
        create(bus, "t")
        bus.busctl("produce", "jobs", stdin="a\nb\n")
        assert "data.max.bytes" in fill(bus, "t")
        assert LIMIT * 3 // 4 < allocated(bus.data) < LIMIT
        assert "of 32 MiB (data.max.bytes)" in health(bus), health(bus)
        assert "is left under the limit data.max.bytes" in health(bus), health(bus)
        bus.kill()
        bus.start()
        create(bus, "other")
        fill(bus, "other")
        assert allocated(bus.data) < LIMIT and start_offset(bus, "t") == 0
        bus.busctl("config", "set", "data.max.bytes=16m")
        work_off(bus)
        bus.busctl("config", "set", "data.max.bytes=64m")
        bus.busctl("produce", "t", stdin=lines(4 * MIB))


def test_dead_letters_use_reserve():
    """Dead letters use the reserve."""
    with limited_bus() as bus:
        bus.busctl("queue", "create", "jobs", "-c", "share.delivery.count.limit=1")
        bus.busctl("produce", "jobs", stdin="x" * 200000)
        create(bus, "t")
        fill(bus, "t")
        bus.busctl("work", "-c", "1", "jobs", "--", "false", check=False)
        harness.until(lambda: bus.partitions("jobs.dead")[0]["end_offset"] == 1, "the dead letter")


@pytest.mark.parametrize("direct", ["auto", "never"])
def test_oldest_records_go(direct):
    """data.full.policy deletes the oldest records, direct={direct}.

    The oldest records are in a log that is closed."""
    with limited_bus("delete") as bus:
        create(bus, "kept", "retention.ms=-1")
        create(bus, "state", "cleanup.policy=compact")
        create(bus, "tiny")
        bus.busctl("produce", "tiny", stdin="a\n")
        create(bus, "old")
        create(bus, "t")
        for topic in ("kept", "state", "old"):
            bus.busctl("produce", "-k", ":", topic, stdin=lines(3 * MIB, 5000))
        assert bus.stop() == 0, bus.busd.tail()
        bus.start()
        bus.busctl("produce", "-X", f"direct={direct}", "t", stdin=lines(2 * LIMIT))
        assert LIMIT // 2 < allocated(bus.data) < LIMIT
        assert start_offset(bus, "kept") == start_offset(bus, "state") == 0
        assert start_offset(bus, "old") > 0 and start_offset(bus, "t") > 0
        bus.wait_problem("disk_space", present=False)
        assert "early" not in health(bus), health(bus)
        assert "is full" not in bus.busd.err(), bus.busd.tail()
        bus.busctl("config", "set", "data.max.bytes=20m")
        harness.until(lambda: allocated(bus.data) < 20 * MIB, "the lower limit")
        fill(bus, "kept")
        assert start_offset(bus, "kept") == start_offset(bus, "tiny") == 0
        bus.busctl("config", "set", "data.max.bytes=64m")
        bus.kill()
        bus.start()
        assert "early" not in health(bus), health(bus)
