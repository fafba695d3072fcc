#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Replication on three brokers: the ISR, the high watermark, fail-over, truncation and handover.
The client speaks Kafka's protocol to one broker at a time, and retries only if a case says so."""

import collections
import contextlib
import json
import pathlib
import re
import select
import signal
import sys
import time

import cluster
import cluster_load
import group_member
import harness
import pytest
import waiting

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "interop"))
from wire_client import batches, connection, fixture  # noqa: E402

NOT_LEADER, TIMED_OUT, NOT_ENOUGH_REPLICAS = 6, 7, 19
OUT_OF_RANGE, OUT_OF_ORDER = 1, 45
TOPIC, BROKER = 2, 4  # resource types


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3) as brokers:
        yield brokers


def call(broker, name, version, **values):
    with connection.Client(broker.socket) as client:
        return client.call(name, version, **values)


def configs(settings):
    return [{"Name": k.replace("_", "."), "Value": str(v)} for k, v in settings.items()]


def alter(broker, kind, name, **settings):
    changes = [{**row, "ConfigOperation": 0} for row in configs(settings)]
    resource = {"ResourceType": kind, "ResourceName": name, "Configs": changes}
    (row,) = call(broker, "IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
    assert row["ErrorCode"] == 0, row


def batch(*values, key=None, **fields):
    now = int(time.time() * 1000)
    return batches.build([(now, key, value, []) for value in values], **fields)


class Topic:
    """A topic of one partition, which is deleted at the end. The first replica is preferred."""

    def __init__(self, brokers, name, replicas, **settings):
        self.brokers, self.name, self.replicas = brokers, name, replicas
        topic = {
            "Name": name,
            "NumPartitions": -1,
            "ReplicationFactor": -1,
            "Assignments": [{"PartitionIndex": 0, "BrokerIds": [b.node for b in replicas]}],
            "Configs": configs(settings),
        }
        (row,) = call(replicas[0], "CreateTopics", 7, Topics=[topic])["Topics"]
        assert row["ErrorCode"] == 0, row
        self.id = row["TopicId"]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for broker in self.brokers:
            if not broker.busd.alive():
                broker.start()
        self.brokers.controller().busctl("topic", "delete", "--yes", self.name)
        self.brokers.wait_healthy()

    def state(self, via):
        """Returns the partition's row of Metadata."""
        request = {"Topics": [{"Name": self.name}], "AllowAutoTopicCreation": False}
        (topic,) = call(via, "Metadata", 12, **request)["Topics"]
        return topic["Partitions"][0] if topic["Partitions"] else {"LeaderId": -1, "IsrNodes": []}

    def wait(self, via, leader=None, isr=None):
        def matches():
            state = self.state(via)
            return (not leader or state["LeaderId"] == leader.node) and (
                not isr or sorted(state["IsrNodes"]) == sorted(b.node for b in isr)
            )

        harness.until(matches, f"leader {leader}, ISR {isr}", detail=lambda: str(self.state(via)))

    def send(self, broker, records, acks=-1, timeout_ms=60000):
        data = [{"Name": self.name, "PartitionData": [{"Index": 0, "Records": records}]}]
        response = call(broker, "Produce", 11, Acks=acks, TimeoutMs=timeout_ms, TopicData=data)
        return response["Responses"][0]["PartitionResponses"][0]

    def produce(self, broker, records, acks=-1):
        """Waits until the broker knows that it leads and has an ISR, which another broker may
        learn first. Returns the offset of the batch."""

        def attempt():
            row = self.send(broker, records, acks)
            return row["ErrorCode"] not in (NOT_LEADER, NOT_ENOUGH_REPLICAS) and row

        row = harness.until(attempt, f"{broker} to lead")
        assert row["ErrorCode"] == 0, row
        return row["BaseOffset"]

    def fetch(self, broker, **values):
        with connection.Client(broker.socket) as client:
            return fixture.fetch(client, self.name, self.id, MaxBytes=1 << 24, **values)

    def stored(self, broker):
        """Returns the offset, key and value of each record in a broker's files."""
        done = broker.busctl(
            "--json", "log", "dump", "-r", broker.partition_dir(self.name), check=False
        )
        rows = map(json.loads, done.stdout.splitlines())
        return [(row["offset"], row["key"], row["value"]) for row in rows]

    def wait_stored(self, brokers, expected, select=lambda record: record[2]):
        for broker in brokers:
            harness.until(
                lambda: [select(record) for record in self.stored(broker)] == expected,
                f"the log of {broker}",
                detail=lambda: str(self.stored(broker))[:2000],
            )


def ordered(brokers):
    """Returns the brokers with the controller last, so that a case can spare it."""
    controller = brokers.controller()
    return [*brokers.others(controller), controller]


@contextlib.contextmanager
def broker_setting(broker, name, value, default):
    alter(broker, BROKER, "", **{name: value})
    try:
        yield
    finally:
        alter(broker, BROKER, "", **{name: default})


def test_replicas_are_equal(brokers):
    """All replicas store the same records."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "equal", [a, b, c], max_message_bytes=4 << 20) as t:
        once = batch(b"once", ProducerId=7, ProducerEpoch=0, BaseSequence=0)
        assert [t.produce(a, once), t.produce(a, once)] == [0, 0]
        assert t.fetch(a)["HighWatermark"] == 1
        row = t.send(b, once)
        assert row["ErrorCode"] == NOT_LEADER and row["CurrentLeader"]["LeaderId"] == a.node, row
        assert t.fetch(b, version=10)["ErrorCode"] == NOT_LEADER
        assert t.fetch(b, offset=2)["ErrorCode"] == NOT_LEADER  # never out of range
        harness.until(lambda: t.fetch(b, version=11)["HighWatermark"] == 1, "the follower to serve")
        assert t.fetch(b)["Records"] == t.fetch(a)["Records"]
        values = ["x" * 700_000] + [str(i) for i in range(2000)]  # more than one message holds
        a.busctl("produce", "--acks", "1", t.name, stdin="\n".join(values))
        t.wait_stored(brokers, ["once"] + values)


def received_segments(follower, leader):
    """Returns the TCP segments with data on each connection that the follower has dialed."""
    table = follower.run("ss", "-HOtinp", "dst", f"{leader.address}:{cluster.PORT}").stdout
    row = rf"(\S+) +\S+ +users:.*pid={follower.busd.popen.pid},.* data_segs_in:(\d+)"
    return collections.Counter({address: int(n) for address, n in re.findall(row, table)})


@pytest.mark.needs("ss")
def test_watermark_only_for_readers(brokers):
    """Only a follower that needs each high watermark gets a message for that alone."""
    a, b, c = ordered(brokers)
    writes, sweep_s = 100, 0.05

    def expect_watermarks(topic, eager, after_write=lambda: None):
        before = [received_segments(follower, a) for follower in (b, c)]
        with connection.Client(a.socket) as client:
            start = time.monotonic()
            for _ in range(writes):
                assert fixture.produce(client, topic.name, batch(b"v"), acks=-1)["ErrorCode"] == 0
                after_write()
            sweeps = (time.monotonic() - start) / sweep_s  # each may send the watermark

        for follower, old in zip((b, c), before):
            extra = max((received_segments(follower, a) - old).values()) - writes
            if follower in eager:
                assert extra > writes / 2, follower
            else:
                assert extra < sweeps + 10, follower

    with Topic(brokers, "lazy", [a, b, c], flush_on_ack="false") as t:
        t.produce(a, batch(b"first"))
        t.wait(a, isr=[a, b, c])
        harness.until(lambda: t.fetch(b)["HighWatermark"] == 1, "the follower to serve")
        harness.until(lambda: t.fetch(c)["HighWatermark"] == 1, "the follower to serve")
        consumer = b.spawn(
            [b.program("busctl"), "--socket", b.socket, "consume", "-o", "0", t.name], "consume"
        )
        consumer.until(lambda _: "first" in consumer.out(), "the first record")

        waiting.let_time_pass(2.1)  # a Fetch counts as a reader for two seconds
        expect_watermarks(t, [b])
        expect_watermarks(t, [b, c], lambda: t.fetch(c))
        consumer.kill()

    # Without the leader, this ISR could not raise the high watermark.
    with Topic(brokers, "strict", [a, b, c], flush_on_ack="false", min_insync_replicas=3) as t:
        t.produce(a, batch(b"first"))
        expect_watermarks(t, [b, c])


def test_first_reader_of_follower(brokers):
    """The first consumer on a follower does not get a value that was replaced just before."""
    a, b, c = ordered(brokers)
    wait_s = 0.1  # of the follower for the high watermark; a loaded machine may take longer

    for attempt in range(10):  # a sweep may happen to bring it first
        with Topic(brokers, f"fresh{attempt}", [a, b, c], flush_on_ack="false") as t:
            t.produce(a, batch(b"old"))
            t.wait(b, isr=[a, b, c])
            member = group_member.Member(b, "consume.mode=latest")
            member.do("link")

            start = time.monotonic()
            t.produce(a, batch(b"new"))
            member.send(f"assign {t.name} 0 0")
            first = member.request("poll -1")[1]
            assert first == f"read {t.name} 0 1" or time.monotonic() - start >= wait_s
            member.end()


def test_stopped_follower(brokers):
    """A stopped follower leaves the ISR and returns."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "lag", [c, a], min_insync_replicas=2) as t:
        t.produce(c, batch(b"both"))
        with a.paused():
            assert t.send(c, batch(b"late"), timeout_ms=50)["ErrorCode"] == TIMED_OUT
            # With the longer limit, the follower would count as in sync again.
            with broker_setting(c, "replica.lag.time.max.ms", 100, 10000):
                t.wait(c, isr=[c])
                assert t.send(c, batch(b"refused"))["ErrorCode"] == NOT_ENOUGH_REPLICAS
                t.produce(c, batch(b"hidden"), acks=1)
                row = t.fetch(c)
            assert row["HighWatermark"] == 1 and len(batches.read(row["Records"])) == 1, row
        t.wait(c, isr=[c, a])
        assert t.produce(c, batch(b"again")) == 3
        t.wait_stored([a], ["both", "late", "hidden", "again"])


def test_batches_after_a_rejection(brokers):
    """Batches that follow a rejected one are retriable too.

    The client has not seen the first error when it sends the next batches."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "retry", [c, a], min_insync_replicas=2) as t:
        with connection.Client(c.socket) as client:

            def send(producer, *sequences):
                errors = []
                for n in sequences:
                    records = batch(b"%d" % n, ProducerId=producer, ProducerEpoch=0, BaseSequence=n)
                    data = [{"Name": t.name, "PartitionData": [{"Index": 0, "Records": records}]}]
                    response = client.call("Produce", 11, Acks=-1, TimeoutMs=60000, TopicData=data)
                    errors.append(response["Responses"][0]["PartitionResponses"][0]["ErrorCode"])
                return errors

            t.produce(c, batch(b"first"))
            assert send(1, 0) == send(3, 0) == [0]
            with a.paused(), broker_setting(c, "replica.lag.time.max.ms", 100, 10000):
                t.produce(c, batch(b"lag"), acks=1)
                t.wait(c, isr=[c])
                assert send(1, 1) == send(2, 0) == send(3, 1) == [NOT_ENOUGH_REPLICAS]
            t.wait(c, isr=[c, a])
            assert send(1, 2, 3, 1, 2, 3, 4) == [NOT_LEADER] * 2 + [0] * 4
            assert send(2, 1, 0, 1) == [NOT_LEADER, 0, 0]  # the log does not know this producer
            assert send(3, 2, 2) == [NOT_LEADER, OUT_OF_ORDER]  # it has given up batch 1
            client.call("ApiVersions", 3, ClientSoftwareName="renamed", ClientSoftwareVersion="2")
            assert send(1, 6, 5, 6) == [NOT_LEADER, 0, 0]  # batch 6 has overtaken batch 5
            assert send(1, 8, 9, 8) == [NOT_LEADER, NOT_LEADER, OUT_OF_ORDER]


def test_commit_needs_every_flush(brokers):
    """acks=all waits for the flush of a follower."""
    a, b, c = ordered(brokers)
    hold = a.directory / "hold"
    a.stop()
    a.start(env=a.environment(fault="before:fdatasync@.log:1+:hold", when=hold))
    brokers.wait_healthy()
    with Topic(brokers, "flush", [c, a, b]) as t:
        t.produce(c, batch(b"first"))
        hold.touch()
        try:
            assert t.send(c, batch(b"held"), timeout_ms=300)["ErrorCode"] == TIMED_OUT
        finally:
            hold.unlink()
        assert t.produce(c, batch(b"last")) == 2
        a.stop()


def test_old_leader_truncates(brokers):
    """A killed leader truncates what only it had."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "diverge", [a, b, c]) as t:
        t.produce(a, batch(b"committed"))
        epoch = t.state(a)["LeaderEpoch"]
        # Without a quorum, the followers stay in the ISR. What is sent to them dies with them.
        for follower in b, c:
            follower.busd.signal(signal.SIGSTOP)
            follower.busd.wait_stopped()
        t.produce(a, batch(b"lost", b"also lost"), acks=1)
        for broker in a, b, c:
            broker.kill()
        b.start()
        c.start()
        leader = brokers.leader(t.name, other_than=a)
        t.wait(leader, leader=leader, isr=[b, c])
        assert t.produce(leader, batch(b"new")) == 1
        row = t.fetch(leader, offset=2, LastFetchedEpoch=epoch)
        assert row["DivergingEpoch"] == {"Epoch": epoch, "EndOffset": 1}, row
        a.start()
        t.wait(leader, isr=[a, b, c])
        t.wait_stored(brokers, ["committed", "new"])


def test_out_of_range_needs_the_controller(brokers):
    """Only a confirmed leader says out of range.

    A leader that was replaced unawares would make a consumer of its successor reset."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "range", [a, b, c]) as t, connection.Client(a.socket) as client:
        t.produce(a, batch(b"only"))
        partitions = [{"Partition": 0, "FetchOffset": 5, "PartitionMaxBytes": 1000}]
        topics = [{"Topic": t.name, "Partitions": partitions}]
        with b.paused(), c.paused():
            client.send("Fetch", 4, ReplicaId=-1, Topics=topics)
            assert t.fetch(a)["HighWatermark"] == 1
            assert not select.select([client.link], [], [], 0)[0]
        (topic,) = client.receive()["Responses"]
        assert topic["Partitions"][0]["ErrorCode"] == OUT_OF_RANGE, topic


def test_unclean_election(brokers):
    """An unclean election happens only if it is enabled."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "unclean", [a, b], min_insync_replicas=1) as t:
        t.produce(a, batch(b"both"))
        b.stop()
        t.wait(a, isr=[a])
        t.produce(a, batch(b"lost"))
        a.kill()
        b.start()
        harness.until(lambda: t.state(b)["LeaderId"] == -1, "a partition without a leader")
        alter(b, TOPIC, t.name, unclean_leader_election_enable="true")
        assert t.produce(b, batch(b"new")) == 1
        a.start()
        t.wait(b, leader=b, isr=[a, b])
        t.wait_stored([a, b], ["both", "new"])


def test_handover(brokers):
    """A handover loses no record with acks=1."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "handover", [a, b, c]) as t:
        acknowledged = {t.produce(a, batch(b"0"), acks=1): "0"}

        def write_until_moved(leader):
            with contextlib.suppress(connection.Closed, OSError):
                while True:
                    value = str(len(acknowledged))
                    row = t.send(leader, batch(value.encode()), acks=1)
                    if row["ErrorCode"] == NOT_LEADER and t.state(c)["LeaderId"] != leader.node:
                        return
                    assert row["ErrorCode"] in (0, NOT_LEADER), row
                    if row["ErrorCode"] == 0:
                        assert acknowledged.setdefault(row["BaseOffset"], value) == value

        # A fence would elect `b`, but only `c` can have the whole log.
        with b.paused():
            t.produce(a, batch(b"1"), acks=1)
            acknowledged[1] = "1"
            a.busd.signal(signal.SIGTERM)
            write_until_moved(a)
        assert a.busd.wait() == 0
        t.wait(c, leader=c)
        a.start()
        t.wait(c, isr=[a, b, c])
        with broker_setting(c, "leader.imbalance.check.interval.ms", 50, 30000):
            write_until_moved(c)
        t.wait(c, leader=a)
        t.wait_stored(brokers, list(acknowledged.items()), lambda record: (record[0], record[2]))


def test_restart_keeps_the_epoch(brokers):
    """A restart within the grace keeps the leader and its epoch."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "restart", [a, b, c]) as t:
        t.produce(a, batch(b"before"))
        before = t.state(c)
        with broker_setting(c, "broker.restart.grace.ms", 600000, 200):
            a.kill()
            a.start()
            assert t.produce(a, batch(b"after")) == 1
        assert t.state(c) == before


def test_lost_log(brokers):
    """A leader that has lost its files steps down."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "lost", [a, b, c]) as t:
        t.produce(a, batch(b"kept"))
        harness.until(lambda: t.stored(a), "the record")
        with broker_setting(c, "broker.restart.grace.ms", 600000, 200):
            a.kill()
            for path in a.partition_dir(t.name).glob("*.log"):
                path.unlink()
            a.start()
            t.wait(c, leader=b, isr=[a, b, c])
        t.wait_stored(brokers, ["kept"])


def test_failed_flush(brokers):
    """A leader whose flush fails steps down."""
    a, b, c = ordered(brokers)
    fail = a.directory / "fail"
    a.stop()
    a.start(env=a.environment(fault="before:fdatasync@.log:1+:EIO", when=fail))
    brokers.wait_healthy()
    with Topic(brokers, "eio", [a, b, c]) as t:
        t.produce(a, batch(b"first"))
        fail.touch()
        assert t.send(a, batch(b"in doubt"))["ErrorCode"] != 0
        t.wait(c, leader=b, isr=[b, c])
        t.produce(b, batch(b"last"))
        fail.unlink()
        a.stop()
        a.start()
        t.wait(c, isr=[a, b, c])


def test_invalid_direct_batch(brokers):
    """The wrong epoch of a direct writer is corrected."""
    a, b, c = ordered(brokers)
    with Topic(brokers, "invalid", [c, a], min_insync_replicas=2) as t:
        t.produce(c, batch(b"valid"))
        expected = [t.state(c)["LeaderEpoch"]] * 3
        a.stop()
        c.busctl("produce", "--acks", "1", t.name, stdin="invalid")
        # A direct writer can stamp any epoch, which the CRC does not cover.
        (path,) = [
            p for p in c.partition_dir(t.name).glob("0*.log") if b"invalid" in p.read_bytes()
        ]
        with open(path, "r+b") as segment:
            segment.seek(segment.read().index(b"invalid") - 67 + 12)
            segment.write((99).to_bytes(4, "big"))
        a.start()
        t.wait(c, leader=c, isr=[a, c])
        assert t.produce(c, batch(b"next")) == 2
        t.wait_stored([a, c], ["valid", "invalid", "next"])

        def epochs(broker):
            stored = cluster_load.stored_batches(broker, t.name, 0)
            return [int.from_bytes(raw[12:16], "big") for _, raw in stored]

        assert epochs(a) == expected, epochs(a)
        harness.until(lambda: epochs(c) == expected, "the repair of the leader's batch")


def test_full_follower(brokers):
    """A follower with a full disk leaves the ISR and returns."""
    a, b, c = ordered(brokers)
    full = a.directory / "full"
    a.stop()
    a.start(env=a.environment(fault="before:fallocate@topics:1+:ENOSPC", when=full))
    brokers.wait_healthy()
    full.touch()
    with broker_setting(c, "replica.lag.time.max.ms", 600000, 10000):
        with Topic(brokers, "full", [c, a, b]) as t:
            t.produce(c, batch(b"x" * 200_000))
            t.wait(c, isr=[b, c])
            full.unlink()
            t.wait(c, isr=[a, b, c])
            a.stop()


def test_cleanup(brokers):
    """A follower that missed a cleanup copies the log again."""
    a, b, c = ordered(brokers)
    compacted = {"cleanup_policy": "compact,delete", "delete_retention_ms": 0}
    with Topic(brokers, "cleanup", [c, a, b], **compacted) as t:

        def keys(broker):
            return [record[1] for record in t.stored(broker)]

        def delete_records(offset):
            topics = [{"Name": t.name, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
            (topic,) = call(c, "DeleteRecords", 2, Topics=topics, TimeoutMs=60000)["Topics"]
            assert topic["Partitions"][0]["ErrorCode"] == 0, topic

        # By this timestamp, a would seem to have missed nothing.
        t.produce(c, batches.build([(int(time.time() + 86400) * 1000, b"deleted", b"1", [])]))
        a.stop()
        for key, value in (b"deleted", None), (b"kept", b"1"), (b"kept", b"2"):
            t.produce(c, batch(value, key=key))
        harness.until(
            lambda: c.busctl("topic", "compact", t.name) and keys(c) == ["kept"], "compaction"
        )
        a.start()  # it never sees the tombstone, so it must not keep the key
        t.wait(c, isr=[a, b, c])
        assert keys(a) == ["kept"]

        a.stop()
        end = t.produce(c, batch(b"1", key=b"skipped")) + 1
        delete_records(end)
        t.produce(c, batch(b"1", key=b"last"))
        a.start()  # its log ends before the leader's starts
        t.wait(c, isr=[a, b, c])
        assert keys(a) == ["last"]
