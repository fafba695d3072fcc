# SPDX-License-Identifier: Apache-2.0
"""Maintenance does not block clients: segments are deleted in the background, and the cleaner
runs at low priority."""

import os
import pathlib
import shutil

import harness
import pytest

SETTINGS = {
    **harness.SMALL_SEGMENTS,
    **harness.EAGER_CHECKPOINTS,
    "flush.interval.ms": 50,
    "log.retention.check.interval.ms": 100,
}
RECORDS = 10000  # 1000 bytes each: a little over two segments


def fill(bus, topic, *settings):
    bus.busctl("topic", "create", topic, "-c", "segment.bytes=4194304", *settings)
    bus.busctl("produce", "-k", ":", topic, stdin=f"k:{0:1000}\n" * RECORDS)


def trigger_retention(bus):
    if shutil.disk_usage(bus.directory).free < 4 << 30:
        pytest.skip("the disk is so full that segments are deleted synchronously")
    fill(bus, "old", "-c", "retention.bytes=1")


def compact(bus):
    fill(bus, "keys", "-c", "cleanup.policy=compact")
    bus.busctl("topic", "compact", "keys")


def trash(bus):
    return list((bus.data / "trash").iterdir())


def start_slow_disk(bus):
    """Starts busd and blocks its deleter thread in unlink(). Removing the returned file releases
    it."""
    when, faults = bus.directory / "now", bus.directory / "faults"
    when.touch()
    bus.start(env=bus.environment(fault="before:unlink@/trash:1:hold", when=when))
    trigger_retention(bus)
    harness.until(lambda: faults.exists() and faults.read_text(), "a segment deletion to start")
    return when


def test_deletion_does_not_block():
    """Producers, consumers and compaction continue while a segment is deleted."""
    with harness.Bus(settings=SETTINGS) as bus:
        when = start_slow_disk(bus)
        compact(bus)
        assert bus.busctl("consume", "-e", "-f", "%o", "keys").stdout == str(RECORDS - 1)
        assert len(trash(bus)) >= 4, trash(bus)  # one from retention, three from compaction
        when.unlink()
        harness.until(lambda: not trash(bus), "the trash to be emptied")
        assert bus.stop() == 0, bus.busd.tail()


def test_after_a_kill():
    """A restarted busd completes pending deletions."""
    with harness.Bus(settings=SETTINGS) as bus:
        start_slow_disk(bus)
        bus.kill()
        assert trash(bus)
        bus.start("--set", "log.retention.check.interval.ms=3600000")
        harness.until(lambda: not trash(bus), "the restarted busd to empty the trash")


def test_priorities():
    """The cleaner runs at low priority."""
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        compact(bus)
        tasks = pathlib.Path(f"/proc/{bus.busd.pid}/task")
        threads = {(task / "comm").read_text().strip(): task for task in tasks.iterdir()}
        cleaner = int(threads["busd-cleaner"].name)
        assert os.sched_getscheduler(cleaner) == os.SCHED_BATCH
        assert os.getpriority(os.PRIO_PROCESS, cleaner) == min(os.nice(0) + 5, 19)
