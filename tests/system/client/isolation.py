# SPDX-License-Identifier: Apache-2.0
"""Tests the readers of transactional data: libbus on each source, busctl, share groups and the
console. The producer speaks Kafka's protocol, so that the test determines every batch."""

import shutil
import struct
import sys
import time

import cluster
import harness
import kafka_wire
import pytest
import web
from group_member import Member, mirror, poll_until
from kafka_wire import text

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, share  # noqa: E402

pytestmark = pytest.mark.undelayed("deleting hundreds of partitions would take minutes")

INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, END_TXN = 22, 24, 26
COORDINATOR_IS_BUSY = (14, 15, 16, 51)
TRANSACTIONAL = 16
INDEX_ENTRY = struct.Struct(">hqqqq")

brokers = cluster.Cluster(2, settings={"cluster.auto.rebalance": "false", **web.LISTENER})
first = fetching = None  # the leader of most topics, and a broker without mirrors


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global first, fetching
    with brokers:
        first, _ = brokers
        fetching = brokers.add({"mirrors.max": 0})
        brokers.wait_healthy()
        yield


class Producer:
    """Writes transactions to one partition."""

    def __init__(self, name, topic, partition=0):
        self.id, self.topic, self.partition = text(f"{topic}-{name}"), topic, partition
        self.where = struct.pack(">i", 1) + text(topic) + struct.pack(">ii", 1, partition)
        self.leader, self.sequence = brokers.leader(topic, partition), 0
        self.pair = self.call(INIT_PRODUCER_ID, struct.pack(">i", 600000), -12)[-10:]

    def call(self, key, body, error_at=-2):
        def attempt():
            with kafka_wire.Client(str(self.leader.socket)) as client:
                found = client.request(kafka_wire.FIND_COORDINATOR, 1, self.id + b"\1")
            _, error, _ = found.number("i"), found.number("h"), found.text()
            if error == 0:
                with kafka_wire.Client(str(brokers.node(found.number("i")).socket)) as client:
                    raw = client.request(key, 0, self.id + body).raw
                (error,) = struct.unpack_from(">h", raw, error_at)
            assert error == 0 or error in COORDINATOR_IS_BUSY, error
            return error == 0 and bytes(raw)

        return harness.until(attempt, "the coordinator")

    def send(self, *values):
        """Returns the offsets. Each value is also its key."""
        self.call(ADD_PARTITIONS_TO_TXN, self.pair + self.where)
        producer_id, epoch = struct.unpack(">qh", self.pair)
        records = batches.build(
            [(int(time.time() * 1000), v.encode(), v.encode(), []) for v in values],
            Attributes=TRANSACTIONAL,
            ProducerId=producer_id,
            ProducerEpoch=epoch,
            BaseSequence=self.sequence,
        )
        self.sequence += len(values)
        body = self.id + kafka_wire.produce(self.topic, records, partition=self.partition)[2:]
        with kafka_wire.Client(str(self.leader.socket)) as client:
            raw = client.request(kafka_wire.PRODUCE, 3, body).raw
        error, offset = struct.unpack_from(">hq", raw, -22)
        assert error == 0, error
        return list(range(offset, offset + len(values)))

    def end(self, commits):
        """Returns when the marker is visible."""

        def end_offset():
            return self.leader.partitions(self.topic)[self.partition]["end_offset"]

        before = end_offset()
        self.call(END_TXN, self.pair + bytes([commits]))
        harness.until(lambda: end_offset() > before, "the marker")


def create(topic, *options):
    first.busctl("topic", "create", topic, *(options or ("-r", 1)))


def interleave(topic):
    """Writes 9 offsets, of which a b c at 0, 1 and 4 are committed, and x y z are aborted."""
    good, bad = Producer("good", topic), Producer("bad", topic)
    good.send("a", "b")
    bad.send("x", "y")
    good.send("c")
    bad.end(False)
    good.end(True)
    bad.send("z")
    bad.end(False)
    return good


def assigned(broker, topic):
    member = Member(broker, "auto.offset.reset=none")
    member.do(f"assign {topic} 0 0")
    return member


def expect(member, topic, offsets, end):
    poll_until(lambda: member.offset(f"position {topic} 0") >= end, member)
    member.do("poll 10")
    assert member.offset(f"position {topic} 0") == end
    assert [offset for _, _, offset in member.read] == offsets, member.read
    member.read.clear()


def sources(topic, *options):
    create(topic, *options)
    members = [assigned(broker, topic) for broker in brokers]
    at = mirror(first, topic, members[1]) if topic == "mirrored" else 0
    good = interleave(topic)
    pending = good.send("d")
    first.busctl("produce", topic, stdin="plain\n")
    for member in members:
        expect(member, topic, [*range(at + 2), at + 4], at + 9)
        assert member.offset(f"end {topic} 0") == at + 9
    good.end(True)
    for member in members:
        expect(member, topic, [*pending, at + 10], at + 12)
    assert at == 0 or "mirror" in members[1].do(f"path {topic} 0")[0]
    for member in members:
        member.end()


def test_mirrored():
    """read_committed in place, in a mirror and fetched."""
    sources("mirrored")


def test_replicated():
    """read_committed on a leader and on followers."""
    sources("replicated", "-r", 3)


def test_in_memory():
    """read_committed in memory."""
    sources("memory", "-r", 1, "--memory", "4m")


def consume(broker, *options):
    return "".join(broker.busctl("consume", "-e", *options).stdout.split())


def test_commands():
    """busctl consume and replay, and the console."""
    create("cli")
    good = interleave("cli")
    for broker in first, fetching:
        for options, values in ([], "abxycz"), (["-l"], "z"), (["-lo0"], "z"), (["-o-3"], "ycz"):
            assert consume(broker, "--uncommitted", *options, "cli") == values, options
    good.send("d")
    for broker in first, fetching:
        for options, values in ([], "abc"), (["-l"], "c"), (["-o", -2], "bc"), (["-o", -5], "abc"):
            assert consume(broker, *options, "cli") == values, options
    for into, options, values in ("copy", [], "abc"), ("raw", ["--uncommitted"], "abxyczd"):
        done = first.busctl("replay", "cli", "--into", into, "--create", "-s", "max", *options)
        assert done.stderr.count("hides the records from offset 9") == (not options), done
        assert consume(first, into) == values
    page = web.get(first, "/api/records?topic=cli&offset=0").json()
    shown = {record["offset"]: record.get("transaction") for record in page["records"]}
    assert shown == {**dict.fromkeys((0, 1, 4)), **dict.fromkeys((2, 3, 7), "aborted"), 9: "open"}

    # A member commits the position after a marker, although it has printed nothing new.
    process = spawn("consume", "-G", "g", "cli")
    observer = Member(first)
    harness.until(lambda: observer.offset("committed cli 0") == 9, "the first commit")
    good.end(False)
    harness.until(lambda: observer.offset("committed cli 0") == 11, "the second commit")
    process.stop()
    observer.end()
    assert process.lines() == ["a", "b", "c"]


def spawn(*arguments):
    return first.spawn([first.program("busctl"), "--socket", first.socket, *arguments], "busctl")


def test_parked():
    """A marker wakes a consumer of many partitions."""
    create("wide", "-r", 1, "-p", 130, "-c", "segment.bytes=1m")
    producer = Producer("p", "wide", 0)
    producer.send("late")
    first.busctl("produce", "-p", 1, "wide", stdin="early\n")
    process = spawn("consume", "-c", 2, "wide")
    process.wait_for_line("early")
    producer.end(True)
    assert process.wait() == 0 and process.lines() == ["early", "late"], process.tail()
    first.busctl("topic", "delete", "-y", "wide")


def test_queues():
    """Share groups follow share.isolation.level."""

    def work(broker, group, count):
        return "".join(
            broker.busctl("work", "--print", "-c", count, "-t", "jobs", group).stdout.split()
        )

    def wait_until_empty(group):
        harness.until(lambda: first.json("queue", "describe", group)[0]["waiting"] == 0, "no jobs")

    create("jobs")
    level = "share.isolation.level=read_uncommitted"
    first.busctl("queue", "create", "all", "--topic", "jobs", "-c", level)
    for group in "near", "far", "wire":
        first.busctl("queue", "create", group, "--topic", "jobs")
    good = interleave("jobs")
    assert work(first, "all", 6) == "abxycz"
    wait_until_empty("all")
    good.send(*["lost"] * 3000)
    good.end(False)
    pending = good.send("d")
    assert work(first, "near", 3) == work(fetching, "far", 3) == "abc"
    wait_until_empty("near")
    with kafka_wire.Client(str(first.socket)) as client:
        coordinator = brokers.node(client.coordinator("wire")[0])
    with connection.Client(coordinator.socket) as client:
        joined = share.heartbeat(client, "wire", "m", topics=["jobs"])
    (topic,) = joined["Assignment"]["TopicPartitions"]
    with share.Worker(connection.Client(first.socket), "wire", topic["TopicId"]) as worker:
        assert [offset for offset, *_ in worker.take()] == [0, 1, 4]
        assert worker.take(MaxWaitMs=50) == []
        worker.start_fetch()
        good.end(True)
        assert [offset for offset, *_ in worker.finish_take()] == pending
    assert work(first, "near", 1) == work(fetching, "far", 1) == "d"


def test_compaction():
    """A reader stalls across two compactions.

    The reader keeps the first file, while busd removes its aborted record and the marker."""

    def compact():
        first.busctl("produce", "--key", "filler", "keys", stdin="0\n")
        first.busctl("topic", "compact", "keys")

    def removes_marker():
        producer.send("later")  # the cleaner keeps what may be a producer's last batch
        producer.end(True)
        compact()
        dump = first.busctl("log", "dump", first.partition_dir("keys"), check=False)
        return dump.returncode == 0 and "abort" not in dump.stdout.split()

    create("keys", "-r", 1, "-c", "cleanup.policy=compact", "-c", "delete.retention.ms=0")
    member, producer = assigned(first, "keys"), Producer("p", "keys")
    producer.send("aborted")
    expect(member, "keys", [], 0)
    for _ in range(3):  # the marker must be in a file that the reader has not mapped
        compact()
    producer.end(False)
    (kept,) = producer.send("kept")
    producer.end(True)
    harness.until(removes_marker, "the removal of the marker")
    poll_until(lambda: member.read, member)
    assert member.read[0][2] == kept, member.read
    member.end()


@pytest.mark.step
def test_without_busd():
    """read_committed without busd."""
    create("down")
    member = assigned(first, "down")
    interleave("down").send("d")
    assert member.offset("end down 0") == 9
    create("plain")
    first.busctl("produce", "plain", stdin="a\n")
    plain = assigned(first, "plain")
    assert first.stop() == 0
    assert plain.offset("end plain 0") == 1
    plain.end()
    expect(member, "down", [0, 1, 4], 9)
    member.end()


@pytest.mark.step
def test_log_files():
    """busctl log shows and verifies transactions."""
    first.busctl("log", "verify", first.data)
    directory = first.directory / "copy-0"
    shutil.copytree(first.partition_dir("down"), directory)
    parts = [row["transaction"] for row in first.json("log", "dump", directory)]
    # A new coordinator may have repeated a marker while the broker stopped.
    assert parts[:8] == "data data data abort commit data abort data".split(), parts
    index = directory / "aborted.txnindex"
    rows = first.json("log", "dump", index)
    assert [(row["first_offset"], row["last_offset"]) for row in rows] == [(2, 5), (7, 8)], rows
    one, two = INDEX_ENTRY.iter_unpack(index.read_bytes())
    for entries, words in (
        ([one], "has no entry"),
        ([one, (0, two[1] + 1, *two[2:])], "no abort marker"),
        ([one, (0, two[1], 6, *two[3:])], "other offsets"),
        ([one, (1, *two[1:])], "invalid"),
    ):
        index.write_bytes(b"".join(INDEX_ENTRY.pack(*entry) for entry in entries))
        harness.expect_failure(first.busctl("log", "verify", index, check=False), 1, words)
