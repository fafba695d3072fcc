# SPDX-License-Identifier: Apache-2.0
"""Fault F11: the wall clock jumps forward and back by a day. Nothing expires early, and no group
rebalances."""

import re
import struct

import harness
import tap
from workload import Workload, send

SETTINGS = {
    **harness.SMALL_SEGMENTS,
    "flush.interval.ms": 50,
    "log.retention.check.interval.ms": 100,
}
DAY_S = 86400
JUMPS = (1, 0, -1, 0, 1)


def start_offset(bus):
    return bus.partitions("t")[0]["start_offset"]


def set_clock(path, days):
    """Sets the wall clock of a busd that runs under the shim `days` days ahead."""
    if not path.exists():
        path.write_bytes(bytes(8))
    with open(path, "r+b") as file:
        file.write(struct.pack("=q", days * DAY_S))


def nothing_expires():
    workload = Workload()
    with harness.Bus(settings=SETTINGS) as bus:
        clock = bus.directory / "clock"
        set_clock(clock, 0)
        bus.start(
            env=bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
        )
        bus.busctl("topic", "create", "t", "-c", f"retention.ms={DAY_S * 500}")
        send(bus, workload, 15000)
        bus.busctl("topic", "create", "open", "-c", f"segment.ms={DAY_S * 500}")
        bus.busctl("produce", "open", stdin="young\n")
        for days in JUMPS:
            seen = len(re.findall("wall clock jumped", bus.busd.err()))
            set_clock(clock, days)
            bus.busd.until(
                lambda p: len(re.findall("wall clock jumped", p.err())) > seen,
                "the jump to be detected",
            )
        # Wait for a complete retention check at the new time.
        bus.busctl("topic", "create", "u", "-c", "retention.bytes=0")
        bus.busctl("produce", "u", stdin="x" * 900000 + "\n" + "y" * 900000 + "\n")
        harness.until(lambda: bus.partitions("u")[0]["start_offset"] > 0, "a retention check")
        assert start_offset(bus) == 0, bus.busd.tail()
        segments = sorted(path.name for path in bus.partition_dir("open").glob("0*.log"))
        assert segments == [f"{0:020d}.log"], "a segment was rolled early"
        # The jump is remembered across a restart.
        assert bus.stop() == 0
        bus.start(
            env=bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
        )
        bus.busctl("produce", "u", stdin="x" * 900000 + "\n" + "y" * 900000 + "\n")
        harness.until(lambda: bus.partitions("u")[0]["start_offset"] > 1, "a retention check")
        assert start_offset(bus) == 0, bus.busd.tail()
        # Records that really are too old are still deleted.
        bus.busctl("topic", "alter", "t", "-c", "retention.ms=1")
        harness.until(lambda: start_offset(bus) > 0, "the log start to advance")


def events(members, *words):
    lines = [line for member in members for line in member.lines()]
    return [line for line in lines if line.split(" ")[0] in words]


def nothing_rebalances():
    settings = {
        "group.min.session.timeout.ms": 500,
        "group.initial.rebalance.delay.ms": 0,
        "offsets.retention.minutes": 60,
        "offsets.retention.check.interval.ms": 10,
    }
    with harness.Bus(settings=settings) as bus:
        clock = bus.directory / "clock"
        set_clock(clock, 0)
        env = bus.environment(extra={"LD_PRELOAD": str(harness.SHIM), "SHMBUS_WALL": str(clock)})
        bus.start(env=env)
        bus.busctl("topic", "create", "t", "-p", "4")
        # This group has no members. By the jumping clock, its offset would be a day old.
        bus.busctl("topic", "create", "old")
        bus.busctl("produce", "old", stdin="a\nb\nc\n")
        bus.busctl("group", "reset", "--execute", "idle", "old", "--to", "end")
        members = [
            bus.worker(
                "group",
                "t",
                number,
                0,
                "group.id=g",
                "session.timeout.ms=10000",
                "heartbeat.interval.ms=100",
                "auto.commit.interval.ms=100",
                "auto.offset.reset=earliest",
                env=env,
            )
            for number in range(2)
        ]
        harness.until(lambda: len(events(members, "assigned")) >= 4, "the assignment")
        producer = bus.worker("produce", "t", 7, 0, "worker.pause_us=1000", env=env)
        harness.until(lambda: all(m.count("read") > 10 for m in members), "records")
        before = events(members, "assigned", "revoked", "lost")
        for days in JUMPS:
            seen = len(re.findall("wall clock jumped", bus.busd.err()))
            set_clock(clock, days)
            bus.busd.until(
                lambda p: len(re.findall("wall clock jumped", p.err())) > seen,
                "the jump to be detected",
            )
            counts = [m.count("read") for m in members]
            # After several heartbeats and commits, the assignment is unchanged.
            harness.until(
                lambda: all(m.count("read") > n + 300 for m, n in zip(members, counts)),
                "more records",
            )
            assert events(members, "assigned", "revoked", "lost", "error") == before
        (idle,) = bus.json("group", "describe", "idle")
        assert [row["committed"] for row in idle["partitions"]] == [3], idle
        assert producer.stop() == 0
        for member in members:
            assert member.stop() == 0, member.tail()


tap.run("nothing expires when the wall clock jumps", nothing_expires)
tap.run("no group rebalances when the wall clock jumps", nothing_rebalances)
tap.done()
