# SPDX-License-Identifier: Apache-2.0
"""Tests Kafka 4's consumer group protocol (KIP-848) with a current librdkafka: alone, in a group
with libbus and classic members, and across a fail-over of the coordinator.

Records are produced throughout. Each case ends by checking that all of them were read, and that no
partition had two owners at any time."""

import dataclasses
import itertools
import json
import subprocess
import time

import cluster
import group_member
import harness
import pytest

import jobs
import kafka_bus
from wire_client import connection

PARTITIONS = 6
LAG_MAX = 5 * PARTITIONS  # the load pauses while this many records are unread
CLASSIC = {"assignor": "range", "session_ms": 10000}


def call(bus, name, version, **values):
    with connection.Client(bus.kafka()[0], transport="tcp") as client:
        return client.call(name, version, **values)


@dataclasses.dataclass
class Ownership:
    """A time during which a member has certainly owned a partition, on the monotonic clock."""

    member: object
    partition: int
    start_ns: int
    end_ns: int


class Member:
    """What a member has owned and read. A subclass reports its events from update()."""

    def __init__(self, process):
        self.process = process
        self.owned, self.history, self.read = {}, [], set()

    def __repr__(self):
        return self.process.name

    def on_assigned(self, partitions, time_ns):
        for partition in partitions:
            self.owned[partition] = Ownership(self, partition, time_ns, time_ns)
            self.history.append(self.owned[partition])

    def on_revoked(self, partitions, time_ns):
        for partition in partitions:
            self.owned.pop(partition).end_ns = time_ns

    def on_record(self, partition, offset, time_ns):
        assert partition in self.owned, f"{self} read partition {partition} without owning it"
        self.owned[partition].end_ns = time_ns
        self.read.add((partition, offset))

    def has_read(self, min_offset):
        """Returns true if the member has read that far in every partition that it owns."""
        return set(self.owned) <= {p for p, offset in self.read if offset >= min_offset}


class KafkaMember(Member):
    def __init__(self, bus, client, **work):
        super().__init__(jobs.start(bus, client, "group", servers="%s:%d" % bus.kafka()[0], **work))
        self.client, self.seen = client, 0

    def update(self):
        assert self.process.alive(), self.process.tail()
        self.read_events()

    def read_events(self):
        lines = self.process.lines()[self.seen :]
        self.seen += len(lines)
        for event in map(json.loads, lines):
            if event["event"] == "record":
                self.on_record(event["partition"], event["offset"], event["time_ns"])
                continue
            if self.client == "kafkajs":  # it gives up all partitions, without saying when
                self.owned.clear()
            handle = self.on_assigned if event["event"] == "assigned" else self.on_revoked
            handle(event["partitions"], event["time_ns"])

    def stop(self):
        assert self.process.stop() == 0, self.process.tail()
        self.read_events()


class LocalMember(Member):
    """A libbus member. Its events happen between the start and the end of a poll."""

    def __init__(self, bus, name):
        self.member = group_member.Member(bus, f"group.id={name}", "enable.auto.commit=true")
        super().__init__(self.member.process)
        self.member.do(f"subscribe {name}")

    def update(self):
        before_ns = time.monotonic_ns()
        for word, *fields in map(str.split, self.member.do("poll 10")):
            if word == "assigned":
                self.on_assigned([int(fields[1])], time.monotonic_ns())
            elif word in ("revoked", "lost"):
                self.on_revoked([int(fields[1])], before_ns)
            elif word == "read":
                self.on_record(int(fields[1]), int(fields[2]), before_ns)

    def stop(self):
        self.member.end()


class Group:
    """A group and a topic with the same name. All clients connect to `bus` first."""

    def __init__(self, bus, name):
        jobs.require("current-librdkafka")
        self.bus, self.name = bus, name
        self.members, self.former, self.rounds = [], [], 0
        bus.busctl("topic", "create", name, "-p", PARTITIONS)
        command = [harness.BUILD / "tools/busctl/busctl", "--socket", bus.socket, "produce", "-J"]
        self.producer = bus.spawn([*command, name], "producer", stdin=subprocess.PIPE)

    def start(self, kind, **settings):
        """Starts a member. `settings` are those of librdkafka, with underscores for dots."""
        work = {"group": self.name, "topics": [self.name]}
        work["settings"] = {name.replace("_", "."): value for name, value in settings.items()}
        if kind == "libbus":
            return LocalMember(self.bus, self.name)
        if kind == "kafkajs":  # it would retry an explicit commit at a former coordinator
            return KafkaMember(self.bus, kind, **work, **CLASSIC, auto_commit=True)
        work |= {"protocol": kind} if kind == "consumer" else {**CLASSIC, "assignor": kind}
        return KafkaMember(self.bus, "current-librdkafka", **work)

    def join(self, *kinds, **settings):
        """Adds members, and returns the last one once the group has settled."""
        self.members += [self.start(kind, **settings) for kind in kinds]
        self.wait_balanced()
        return self.members[-1]

    def leave(self, member):
        self.members.remove(member)
        self.former.append(member)
        member.stop()

    def unread(self):
        sent = set(itertools.product(range(PARTITIONS), range(self.rounds)))
        return sent.difference(*(member.read for member in self.members + self.former))

    def produce(self):
        """Sends one record to each partition."""
        rows = (json.dumps({"partition": p, "value": "x"}) for p in range(PARTITIONS))
        self.producer.popen.stdin.write("".join(f"{row}\n" for row in rows).encode())
        self.producer.popen.stdin.flush()
        self.rounds += 1

    def until(self, predicate, what, produces=True):
        def step():
            if produces and len(self.unread()) < LAG_MAX:
                self.produce()
            for member in self.members:
                member.update()
            return predicate()

        def detail():
            return "\n".join(f"{m} owns {sorted(m.owned)}: {m.process.err()}" for m in self.members)

        harness.until(step, what, detail=detail)

    def wait_balanced(self):
        """Waits until the members have equal parts, and each has read new records from its own."""
        offset = self.rounds

        def is_balanced():
            counts = [len(member.owned) for member in self.members]
            owned = sorted(partition for member in self.members for partition in member.owned)
            return (
                owned == list(range(PARTITIONS))
                and max(counts) - min(counts) <= 1
                and all(member.has_read(offset) for member in self.members)
            )

        self.until(is_balanced, "a balanced assignment")

    def expect_type(self, expected):
        rows = call(self.bus, "ListGroups", 5)["Groups"]
        assert [row["GroupType"] for row in rows if row["GroupId"] == self.name] == [expected], rows

    def end(self):
        self.producer.popen.stdin.close()
        assert self.producer.wait() == 0, self.producer.tail()
        self.until(lambda: not self.unread(), "every record to be read", produces=False)
        for member in list(self.members):
            self.leave(member)
        history = [ownership for member in self.former for ownership in member.history]
        for a, b in itertools.combinations(history, 2):
            if a.partition == b.partition and a.member is not b.member:
                assert a.end_ns <= b.start_ns or b.end_ns <= a.start_ns, f"two owners: {a}, {b}"


# ---- one broker ---------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def bus():
    with kafka_bus.Broker() as broker:
        yield broker.bus


def test_alone(bus):
    """Members join and leave, and each record is read once."""
    group = Group(bus, "alone")
    first = group.join("consumer")
    group.expect_type("consumer")
    group.join("consumer", "consumer")
    assert all(ownership in first.history[:PARTITIONS] for ownership in first.owned.values())
    group.leave(first)
    group.wait_balanced()
    group.end()
    counts = [len(member.read) for member in group.former]
    assert sum(counts) == PARTITIONS * group.rounds, "two members read the same record"


def test_range_assignor(bus):
    """The range assignor gives each member adjacent partitions."""
    group = Group(bus, "range")
    group.join("consumer", "consumer", group_remote_assignor="range")
    assert sorted(sorted(member.owned) for member in group.members) == [[0, 1, 2], [3, 4, 5]]
    (row,) = call(bus, "ConsumerGroupDescribe", 1, GroupIds=["range"])["Groups"]
    assert row["AssignorName"] == "range", row
    group.end()


def test_static_member(bus):
    """The restart of a static member moves no partition, and a second instance is rejected while
    the first runs."""
    group = Group(bus, "static")
    other = group.join("consumer")
    static = group.join("consumer", group_instance_id="one")
    partitions, changes = set(static.owned), len(other.history)
    second = group.start("consumer", group_instance_id="one").process
    assert second.wait() != 0 and "instance" in second.err().lower(), second.tail()
    group.leave(static)
    assert set(group.join("consumer", group_instance_id="one").owned) == partitions
    assert len(other.history) == changes
    group.end()


def test_pattern(bus):
    """The broker resolves a pattern, also for a topic that is created later."""

    def create(topic):
        bus.busctl("topic", "create", topic)
        bus.busctl("produce", topic, stdin="x\n")

    def wait_topics(expected):
        def topics():
            events = map(json.loads, member.lines())
            return {event["topic"] for event in events if event["event"] == "record"}

        member.until(lambda _: topics() == expected, f"records of {expected}")

    create("match-1")
    create("match-no")
    work = {"group": "pattern", "topics": [r"^match-\d+"], "protocol": "consumer"}
    member = KafkaMember(bus, "current-librdkafka", **work).process
    wait_topics({"match-1"})
    create("match-22")
    wait_topics({"match-1", "match-22"})
    assert member.stop() == 0, member.tail()


@pytest.mark.parametrize("order", ["consumer, libbus, kafkajs", "kafkajs, consumer, libbus"])
def test_mixed(bus, order):
    """A mixed group: {order}.

    The members join in this order, and all but the last leave in it."""
    jobs.require("kafkajs")
    kinds = order.split(", ")
    group = Group(bus, f"{kinds[0]}-first")
    for kind in kinds:
        group.join(kind)
    group.expect_type("consumer")
    for member in group.members[:-1]:
        group.leave(member)
        group.wait_balanced()
    group.end()


@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_rolling(bus, assignor):
    """A group changes from {assignor} to the new protocol and back, one member at a time."""
    group = Group(bus, f"rolling-{assignor}")
    group.join(assignor, assignor)
    group.expect_type("classic")
    for kind in ("consumer", assignor):
        for member in list(group.members):
            group.leave(member)
            group.join(kind)
        group.expect_type("consumer")
    group.end()


# ---- three brokers ------------------------------------------------------------------------------


def test_failover():
    """A mixed group survives a fail-over of its coordinator.

    Kills the coordinator. Its successor moves no partition, and then assigns to a new member."""
    jobs.require("current-librdkafka")
    jobs.require("kafkajs")
    settings = {"listeners": "127.0.0.1:0", "leader.imbalance.check.interval.ms": 0}
    with cluster.Cluster(3, settings=settings) as brokers:

        def find_coordinator():
            response = call(brokers.observer(), "FindCoordinator", 3, Key="failover")
            return not response["ErrorCode"] and brokers.node(response["NodeId"])

        coordinator = brokers.until(find_coordinator, "a coordinator")
        coordinator.settings["listeners"] = "%s:%d" % coordinator.kafka()[0]
        group = Group(brokers.others(coordinator)[0], "failover")
        group.join("consumer", "libbus", "kafkajs")
        modern = group.members[:2]
        changes = [len(member.history) for member in modern]
        brokers.wait_healthy()
        assert find_coordinator() is coordinator
        coordinator.busd.kill()
        for _ in range(2):  # librdkafka reads the second record after it has committed the first
            group.produce()
        offset = group.rounds - 1
        group.until(lambda: all(member.has_read(offset) for member in modern), "new records")
        assert [len(member.history) for member in modern] == changes
        # kafkajs retries a dead coordinator for a minute, but follows NOT_COORDINATOR at once.
        assert brokers.until(find_coordinator, "a new coordinator") is not coordinator
        coordinator.start()
        group.wait_balanced()
        group.join("consumer")
        group.leave(group.members[0])
        group.wait_balanced()
        group.end()
