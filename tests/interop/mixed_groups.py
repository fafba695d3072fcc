# SPDX-License-Identifier: Apache-2.0
"""Tests a group with two kinds of members: kcat (librdkafka) with the classic protocol over TCP,
and libbus. Whichever joins first, the partitions are distributed, every record is printed, and
the remaining member gets all partitions."""

import re

import harness
import pytest

import kafka_bus

PARTITIONS, COUNT = 4, 25
FORMAT = "%p %o\\n"

pytestmark = pytest.mark.needs("kcat")


class Group:
    def __init__(self, broker, name, strategy):
        self.broker, self.name, self.sent = broker, name, 0
        self.subscription = name
        self.strategy = strategy
        self.settings = ["-X", "auto.offset.reset=earliest"]
        broker.bus.busctl("topic", "create", name, "-p", str(PARTITIONS))

    def kcat(self):
        command = ["kcat", "-u", "-b", self.broker.address, "-G", self.name, "-f", FORMAT]
        command += ["-X", f"partition.assignment.strategy={self.strategy}"]
        command += ["-X", "heartbeat.interval.ms=100"]
        return self.broker.spawn([*command, *self.settings, self.subscription])

    def busctl(self):
        program = harness.BUILD / "tools/busctl/busctl"
        command = [
            program,
            "--socket",
            self.broker.bus.socket,
            "--verbose",
            "consume",
            "-G",
            self.name,
            "-f",
            FORMAT,
        ]
        return self.broker.spawn([*command, *self.settings, self.subscription])

    def wait_assigned(self, local, count):
        """Waits until the libbus member reports that it owns `count` partitions."""

        def has_count(process):
            mine = set()
            for line in process.err().splitlines():
                partitions = re.findall(r"-(\d+)@", line)
                mine = mine | set(partitions) if "assigned" in line else mine - set(partitions)
            return len(mine) == count

        local.until(has_count, f"an assignment of {count} partitions")

    def produce_and_read(self, *members):
        """Produces to all partitions and waits until every record so far has been read."""
        for partition in range(PARTITIONS):
            lines = "".join(f"{n}\n" for n in range(COUNT))
            self.broker.bus.busctl("produce", "-p", str(partition), self.name, stdin=lines)
        self.sent += COUNT
        expected = {f"{p} {o}" for p in range(PARTITIONS) for o in range(self.sent)}
        harness.until(
            lambda: expected <= {line for member in members for line in member.lines()},
            "every record to be read",
            detail=lambda: "\n".join(member.tail() for member in members),
        )


@pytest.fixture(scope="module")
def broker():
    with kafka_bus.Broker() as shared:
        yield shared


@pytest.mark.parametrize("strategy", ["range", "roundrobin", "cooperative-sticky"])
def test_kcat_first(broker, strategy):
    """{strategy}: kcat joins first."""
    group = Group(broker, f"kcat-{strategy}", strategy)
    first = group.kcat()
    group.produce_and_read(first)
    local = group.busctl()
    group.wait_assigned(local, PARTITIONS // 2)
    group.produce_and_read(first, local)
    assert first.stop() == 0, first.tail()
    group.wait_assigned(local, PARTITIONS)
    group.produce_and_read(first, local)
    assert local.stop() == 0, local.tail()


@pytest.mark.parametrize("strategy", ["range", "roundrobin", "cooperative-sticky"])
def test_libbus_first(broker, strategy):
    """{strategy}: libbus joins first."""
    group = Group(broker, f"libbus-{strategy}", strategy)
    first = group.busctl()
    group.wait_assigned(first, PARTITIONS)
    group.produce_and_read(first)
    other = group.kcat()
    group.wait_assigned(first, PARTITIONS // 2)
    group.produce_and_read(first, other)
    assert first.stop() == 0, first.tail()
    group.produce_and_read(first, other)
    assert other.stop() == 0, other.tail()


@pytest.mark.parametrize("first_kind", ["kcat", "busctl"])
def test_patterns(broker, first_kind):
    """Patterns: {first_kind} joins first.

    Both members subscribe by pattern, and a second topic comes and goes."""
    group = Group(broker, f"pattern-{first_kind}", "range")
    group.subscription = f"^{group.name}.*"
    first = getattr(group, first_kind)()
    group.produce_and_read(first)
    local, other = (first, group.kcat()) if first_kind == "busctl" else (group.busctl(), first)
    group.wait_assigned(local, PARTITIONS // 2)
    broker.bus.busctl("topic", "create", f"{group.name}-new")
    broker.bus.busctl("produce", f"{group.name}-new", stdin="x\n")
    local.until(
        lambda p: f"{group.name}-new-0@" in p.err() or "-new [0]" in other.err(), "the topic"
    )
    broker.bus.busctl("topic", "delete", "-y", f"{group.name}-new")
    group.produce_and_read(local, other)
    other.stop()
    assert local.stop() == 0, local.tail()
