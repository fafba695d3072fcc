# SPDX-License-Identifier: Apache-2.0
"""Upkeep is in nobody's way: who frees removed segments, and how busd's threads stand back."""

import os
import pathlib
import re
import shutil

import harness
import tap

SETTINGS = {
    **harness.SMALL,
    "flush.interval.ms": 50,
    "log.retention.check.interval.ms": 100,
}
RECORDS = 10000  # of 1000 bytes: two segments and a bit


def fill(bus, topic, *settings):
    bus.busctl("topic", "create", topic, "-c", "segment.bytes=4194304", *settings)
    bus.busctl("produce", "-k", ":", topic, stdin=f"k:{0:1000}\n" * RECORDS)


def retain(bus):
    if shutil.disk_usage(bus.folder).free < 4 << 30:
        raise tap.Skip("on a disk this full segments are freed at once")
    fill(bus, "old", "-c", "retention.bytes=1")


def compact(bus):
    fill(bus, "keys", "-c", "cleanup.policy=compact")
    bus.busctl("topic", "compact", "keys")


def trash(bus):
    return list((bus.data / "trash").iterdir())


def start_slow_disk(bus):
    """Returns when the remover hangs in the disk, where it stays as long as the returned file does."""
    when, faults = bus.folder / "now", bus.folder / "faults"
    when.touch()
    bus.start(env=bus.environment(fault="before:unlink@/trash:1:hold", when=when))
    retain(bus)
    harness.until(lambda: faults.exists() and faults.read_text(), "a segment is being freed")
    return when


def nobody_waits():
    with harness.Bus(settings=SETTINGS) as bus:
        when = start_slow_disk(bus)
        compact(bus)
        assert bus.busctl("consume", "-e", "-f", "%o", "keys").stdout == str(RECORDS - 1)
        assert len(trash(bus)) >= 4, trash(bus)  # one of retention, three of compaction
        when.unlink()
        harness.until(lambda: not trash(bus), "all space is free again")
        assert bus.stop() == 0, bus.busd.tail()


def after_a_kill():
    with harness.Bus(settings=SETTINGS) as bus:
        start_slow_disk(bus)
        bus.kill()
        assert trash(bus)
        bus.start("--set", "log.retention.check.interval.ms=3600000")
        harness.until(lambda: not trash(bus), "the next busd frees it")


def slice_ns(thread):
    about = thread / "sched"
    found = about.exists() and re.search(r"^se\.slice\s*:\s*(\d+)", about.read_text(), re.M)
    if not found or [int(n) for n in re.findall(r"\d+", os.uname().release)[:2]] < [6, 12]:
        raise tap.Skip("threads do not choose their time slice on this kernel")
    return int(found[1])


def priorities():
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        compact(bus)
        tasks = pathlib.Path(f"/proc/{bus.busd.pid}/task")
        threads = {(task / "comm").read_text().strip(): task for task in tasks.iterdir()}
        cleaner = int(threads["busd-cleaner"].name)
        assert os.sched_getscheduler(cleaner) == os.SCHED_BATCH
        assert os.getpriority(os.PRIO_PROCESS, cleaner) == 19
        usual = slice_ns(tasks / str(bus.busd.pid))
        for name in ("busd-keeper", "busd-remover", "busd-cleaner"):
            harness.until(lambda name=name: slice_ns(threads[name]) > usual, f"{name} is patient")


tap.run("writers, readers and compaction go on while a segment is freed", nobody_waits)
tap.run("what a killed busd had removed is freed by the next", after_a_kill)
tap.run("cleaner, keeper and remover stand back", priorities)
tap.done()
