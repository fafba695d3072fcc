# SPDX-License-Identifier: Apache-2.0
"""Tests a group with two kinds of members: kcat (librdkafka) over TCP, and libbus.

With either as the leader, the partitions are distributed, every record is printed, and the
remaining member gets all partitions."""

import re

import kafka_bus
import tap
from kafka_bus import harness

PARTITIONS, COUNT = 4, 25
FORM = "%p %o\\n"


class Group:
    def __init__(self, door, name, strategy):
        self.door, self.name, self.sent = door, name, 0
        self.settings = []
        for setting in (f"partition.assignment.strategy={strategy}", "heartbeat.interval.ms=100"):
            self.settings += ["-X", setting]
        self.settings += ["-X", "auto.offset.reset=earliest"]
        door.bus.busctl("topic", "create", name, "-p", str(PARTITIONS))

    def kcat(self):
        command = ["kcat", "-u", "-b", self.door.address, "-G", self.name, "-f", FORM]
        return self.door.spawn([*command, *self.settings, self.name])

    def busctl(self):
        program = harness.BUILD / "tools/busctl/busctl"
        command = [program, "--socket", self.door.bus.socket, "consume", "-G", self.name, "-f", FORM]
        return self.door.spawn([*command, *self.settings, self.name])

    def has(self, local, count):
        """Waits until the libbus member reports that it owns `count` partitions."""

        def told(process):
            mine = set()
            for line in process.err().splitlines():
                places = re.findall(r"-(\d+)@", line)
                mine = mine | set(places) if "assigned" in line else mine - set(places)
            return len(mine) == count

        local.until(told, f"an assignment of {count} partitions")

    def is_read(self, *members):
        """Produces to all partitions and waits until every record so far has been read."""
        for partition in range(PARTITIONS):
            lines = "".join(f"{n}\n" for n in range(COUNT))
            self.door.bus.busctl("produce", "-p", str(partition), self.name, stdin=lines)
        self.sent += COUNT
        wanted = {f"{p} {o}" for p in range(PARTITIONS) for o in range(self.sent)}
        harness.until(
            lambda: wanted <= {line for member in members for line in member.lines()},
            "every record to be read",
            detail=lambda: "\n".join(member.tail() for member in members),
        )


def kcat_leads(door, strategy):
    group = Group(door, f"kcat-{strategy}", strategy)
    leader = group.kcat()
    group.is_read(leader)
    local = group.busctl()
    group.has(local, PARTITIONS // 2)
    group.is_read(leader, local)
    assert leader.stop() == 0, leader.tail()
    group.has(local, PARTITIONS)
    group.is_read(leader, local)
    assert local.stop() == 0, local.tail()


def libbus_leads(door, strategy):
    group = Group(door, f"libbus-{strategy}", strategy)
    leader = group.busctl()
    group.has(leader, PARTITIONS)
    group.is_read(leader)
    other = group.kcat()
    group.has(leader, PARTITIONS // 2)
    group.is_read(leader, other)
    assert leader.stop() == 0, leader.tail()
    group.is_read(leader, other)
    assert other.stop() == 0, other.tail()


kafka_bus.needs("kcat")
with kafka_bus.Door() as shared:
    for name in ("range", "roundrobin", "cooperative-sticky"):
        tap.run(f"{name}: kcat leads", kcat_leads, shared, name)
        tap.run(f"{name}: libbus leads", libbus_leads, shared, name)
tap.done()
