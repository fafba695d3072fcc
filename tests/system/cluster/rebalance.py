#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Moving replicas: one broker grows to four while clients run, and an operator changes factors,
moves partitions and cancels moves. The cases share the cluster and its clients."""

import collections
import json
import os
import pty
import struct
import subprocess

import cluster
import cluster_load
import harness
import history
import pytest
from cluster_load import OFFSETS, TOPIC, call, connection
from wire_client.batches import build as build_batch

RATE = "cluster.rebalance.bytes.per.second"
KINDS = ("produce", "stream")
NOT_AVAILABLE, NOT_NEEDED, NO_REASSIGNMENT = 80, 84, 85

SETTINGS = {
    **cluster_load.SETTINGS,
    "leader.imbalance.check.interval.ms": 0,
    "listeners": "127.0.0.1:0",
}

pytestmark = pytest.mark.step


def rebalance(broker, *options):
    return json.loads(broker.busctl("--json", "cluster", "rebalance", *options).stdout)


def rows(broker, topic=None):
    """Returns the partitions in Metadata, of one topic or of all."""
    topics = call(broker, "Metadata", 12, Topics=topic and [{"Name": topic}])["Topics"]
    return [{**row, "Topic": t["Name"]} for t in topics for row in t["Partitions"]]


def replicas(broker, topic):
    return [row["ReplicaNodes"] for row in rows(broker, topic)]


def reassign(broker, topic, replicas, partition=0):
    """Starts a move, or with None cancels it. Returns the error code."""
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Replicas": replicas}]}]
    response = call(broker, "AlterPartitionReassignments", 0, Topics=topics)
    return response["Responses"][0]["Partitions"][0]["ErrorCode"]


def listed(broker):
    return call(broker, "ListPartitionReassignments", 0, Topics=None)["Topics"]


def wait_settled(brokers):
    """Waits until nothing moves, and each broker has the files of its replicas and no others."""

    def is_settled(broker):
        return not listed(broker) and not any(
            broker.partition_dir(row["Topic"], row["PartitionIndex"]).exists()
            for row in rows(broker)
            if broker.node not in row["ReplicaNodes"]
        )

    brokers.until(lambda: all(map(is_settled, brokers)), "the moves to end")


def move(brokers, topic, replicas, partition=0):
    assert reassign(brokers.node(1), topic, replicas, partition) == 0
    wait_settled(brokers)
    row = rows(brokers.node(1), topic)[partition]
    assert row["ReplicaNodes"] == replicas and row["LeaderId"] == replicas[0], row


def is_even(brokers):
    table = rows(brokers.node(1))
    replicas = collections.Counter(node for row in table for node in row["ReplicaNodes"])
    leaders = collections.Counter(row["LeaderId"] for row in table)
    counts = [[counter[broker.node] for broker in brokers] for counter in (replicas, leaders)]
    return not listed(brokers.node(1)) and all(max(c) - min(c) <= 1 for c in counts)


def min_isr(broker, topic):
    resource = {"ResourceType": 2, "ResourceName": topic}
    resource["ConfigurationKeys"] = ["min.insync.replicas"]
    (result,) = call(broker, "DescribeConfigs", 4, Resources=[resource])["Results"]
    return int(result["Configs"][0]["Value"])


def values(broker, topic):
    return broker.busctl("consume", topic, "--exit").stdout.split()


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(1, settings=SETTINGS) as shared:
        yield shared


def test_join(brokers):
    """Unreplicated partitions move to new brokers only on request, under load.

    The clients begin on a single broker, where they work in place."""
    a = brokers.node(1)
    a.busctl("topic", "create", "solo", "-p", 3)
    a.busctl("group", "reset", "old", "solo", "--to", "end", "--execute")
    settings = (*cluster_load.PRODUCER, f"worker.pause_us={3000 * cluster_load.SLOWDOWN}")
    producers = [a.worker(kind, "solo", n, 0, *settings) for n, kind in enumerate(KINDS, 1)]
    reader = a.worker("consume", "solo", 3, 0, "auto.offset.reset=none")

    def wait_progress():
        for process in (*producers, reader):
            before = len(process.lines())
            harness.until(
                lambda: len(process.lines()) > before + 20, "progress", detail=process.tail
            )

    wait_progress()
    for rack in "bc":
        before = replicas(a, "solo")
        brokers.add({"broker.rack": rack})
        brokers.until(
            lambda: len(rows(a, OFFSETS)[0]["IsrNodes"]) == len(list(brokers)),
            "the offsets to be replicated",
        )
        rebalance(a)
        assert replicas(a, "solo") == before
        rebalance(a, "--all")
        brokers.until(lambda: is_even(brokers), "an even load")
    wait_settled(brokers)
    assert len(rows(a, OFFSETS)[0]["IsrNodes"]) == 3
    wait_progress()
    for partition in range(3):  # and back, to the same clients
        move(brokers, "solo", [1], partition)
    wait_progress()
    for process in (*producers, reader):
        process.popen.terminate()
        assert process.wait() == 0, process.tail()
    late = a.worker("consume", "solo", 0, sum(p["end_offset"] for p in a.partitions("solo")))
    assert late.wait() == 0, late.tail()
    history.expect_valid(producers, late.lines(), [reader])
    assert not any(line.startswith(("fail", "error")) for p in producers for line in p.lines())
    assert "solo" in brokers.node(3).busctl("group", "describe", "old").stdout


def test_command(brokers):
    """Cluster rebalance plans, shows its progress and can be cancelled.

    All three partitions of "solo" are on the first broker."""
    a, before = brokers.node(1), rows(brokers.node(1))
    assert "solo" not in [m["topic"] for m in rebalance(a, "--dry-run")["moves"]]
    plan = rebalance(a, "--dry-run", "--all")
    assert rows(a) == before and plan["bytes"] > 0, plan
    assert [m["topic"] for m in plan["moves"] if m["bytes"]] == ["solo"] * 2, plan
    assert [b["rack"] for b in plan["brokers"]] == [None, "b", "c"]
    a.busctl("config", "set", f"{RATE}=1")
    terminal, slave = pty.openpty()
    command = [harness.BUILD / "tools/busctl/busctl", "--socket", a.socket]
    waiting = a.spawn(
        [*command, "cluster", "rebalance", "-a"], "moves", preexec=lambda: os.dup2(slave, 2)
    )
    os.close(slave)
    seen = b""
    while b"partitions left" not in seen:
        seen += os.read(terminal, 1000)
    assert b"[--" in seen and b"MiB" in seen, seen
    moves = {(m["topic"], m["partition"]) for m in rebalance(a, "--status")["moves"]}
    cancelled = rebalance(brokers.node(2), "--cancel")["moves"]
    assert {(m["topic"], m["partition"]) for m in cancelled} == moves
    assert waiting.wait() == 1
    os.close(terminal)
    wait_settled(brokers)
    assert replicas(a, "solo") == [[1]] * 3
    a.busctl("config", "unset", RATE)
    rebalance(a, "--all")
    assert is_even(brokers) and rebalance(a, "--all")["moves"] == []


def test_memory_topics(brokers):
    """A memory topic is on its creator's broker unless it needs more."""
    b, c = brokers.node(2), brokers.node(3)
    b.busctl("topic", "create", "m1", "-p", 3, "--memory", "4m")
    b.busctl("topic", "create", "m2", "--memory", "4m", "-r", 2)
    b.busctl("topic", "create", "m3", "--memory", "4m", "-c", "min.insync.replicas=2")
    assert replicas(b, "m1") == [[2]] * 3
    assert [len(replicas(b, name)[0]) for name in ("m2", "m3")] == [2, 3]

    def kafka(broker, name, version, topic, **timeout):
        with connection.Client(broker.kafka()[0]) as client:
            client.call(name, version, Topics=[topic], **timeout)

    def create(name, **settings):
        topic = {"Name": name, "NumPartitions": 3, "ReplicationFactor": -1}
        topic["Configs"] = [{"Name": key, "Value": value} for key, value in settings.items()]
        kafka(c, "CreateTopics", 5, topic, timeoutMs=60000)

    create("m4", **{"storage.type": "memory"})
    brokers.until(lambda: rows(b, "m4"), "the topic")
    more = {"Name": "m4", "Count": 6, "Assignments": None}
    kafka(b, "CreatePartitions", 2, more, TimeoutMs=60000)
    assert replicas(b, "m4") == [[3]] * 6
    c.busctl("config", "set", "log.storage.type=memory")
    create("m5")
    c.busctl("config", "unset", "log.storage.type")
    assert replicas(c, "m5") == [[3]] * 3
    c.busctl("topic", "delete", "--yes", "m1", "m2", "m3", "m4", "m5")


@pytest.fixture(scope="module")
def load(brokers):
    """Starts clients on the brokers that the cluster has when a case first needs them."""
    clients = cluster_load.Load(brokers)
    for broker in brokers:
        clients.start_clients(broker)
    clients.wait_recovered()
    return clients


def test_factor(brokers, load):
    """The replication factor falls to one and rises again under load."""
    a = brokers.node(1)
    done = a.busctl("topic", "alter", TOPIC, "-r", 4, check=False)
    assert done.returncode == 1 and "larger than the number of brokers" in done.stderr
    a.busctl("topic", "alter", TOPIC, "-c", "min.insync.replicas=3")
    a.busctl("topic", "alter", TOPIC, "-r", 2)
    a.busd.wait_for_line("min.insync.replicas=3 is capped at its replication factor, 2")
    load.wait_acks()
    a.busctl("topic", "alter", TOPIC, "-r", 3)
    assert min_isr(a, TOPIC) == 3
    a.busctl("config", "unset", "-t", TOPIC, "min.insync.replicas")
    done = a.busctl("topic", "alter", TOPIC, "-r", 1)
    assert "is now 1 instead of 2" in done.stderr and min_isr(a, TOPIC) == 1
    assert {len(row["ReplicaNodes"]) for row in rows(a, TOPIC)} == {1}
    load.wait_acks()
    move(brokers, TOPIC, [rows(a, TOPIC)[0]["LeaderId"] % 3 + 1])
    load.wait_acks()
    load.wait_reads()
    a.busctl("topic", "alter", TOPIC, "-r", 3)
    assert min_isr(a, TOPIC) == 2
    load.wait_recovered()


def test_controller_dies(brokers, load):
    """Moves outlast their controller, and respect racks."""
    a = brokers.node(1)
    a.busctl("config", "set", f"{RATE}=1")
    new = brokers.add({"broker.rack": "c"})
    (row, *_) = brokers.until(
        lambda: [p for t in listed(a) for p in t["Partitions"] if p["AddingReplicas"]], "a move"
    )
    assert row["AddingReplicas"] == [new.node] and len(row["RemovingReplicas"]) == 1, row
    victim = brokers.controller()
    load.down.add(victim)
    victim.busd.kill()
    brokers.controller().busctl("config", "unset", RATE)
    victim.start()
    load.down.remove(victim)
    wait_settled(brokers)
    load.wait_recovered()
    rebalance(a)  # the kill has moved some leaders
    for row in rows(a, TOPIC):
        assert {1, 2} < set(row["ReplicaNodes"]), f"two replicas are in one rack: {row}"
    assert all(any(node in row["ReplicaNodes"] for row in rows(a, TOPIC)) for node in (3, 4))


def test_offsets(brokers, load):
    """__consumer_offsets moves, and no client has lost anything.

    A broker forgets the offsets with its replica, and reads them again if that returns."""
    for replicas in ([4, 3, 2], [1, 2, 3], [4, 1, 2], [3]):
        assert reassign(brokers.node(1), OFFSETS, replicas) == 0
        wait_settled(brokers)
        load.wait_recovered()  # the controller restores the third replica
    load.finish()


def test_elections(brokers):
    """ElectLeaders returns when the preferred leader has taken over."""
    a, b = brokers.node(1), brokers.node(2)
    a.busctl("topic", "create", "e", "-r", 1)
    move(brokers, "e", [2, 1])

    def elect():
        topics = [{"Topic": "e", "Partitions": [0]}]
        response = call(a, "ElectLeaders", 2, ElectionType=0, TopicPartitions=topics)
        return response["ReplicaElectionResults"][0]["PartitionResult"][0]["ErrorCode"]

    assert elect() == NOT_NEEDED and reassign(a, "e", None) == NO_REASSIGNMENT
    assert b.busd.stop() == 0
    brokers.wait_isr("e", [a])
    assert elect() == NOT_AVAILABLE
    b.start()
    brokers.wait_isr("e", [a, b])
    assert elect() == 0 and rows(a, "e")[0]["LeaderId"] == 2


def test_late_flush(brokers):
    """A producer flushes records whose partition has moved away.

    Without a delivery callback, a direct writer flushes only when it is told to."""
    a = brokers.node(1)
    a.busctl("topic", "create", "f", "-r", 1)
    for target in ([2], [2, 1]):
        move(brokers, "f", [1])
        end = a.partitions("f")[0]["end_offset"]
        producer = a.worker("script", "f", 1, 0, "worker.partition=0", stdin=subprocess.PIPE)
        producer.popen.stdin.write(b"1 - 61\n")
        producer.popen.stdin.flush()
        harness.until(lambda: a.partitions("f")[0]["end_offset"] > end, "the record")
        move(brokers, "f", target)
        producer.popen.stdin.close()
        assert producer.wait() == 0, producer.tail()


def test_strays(brokers):
    """A replica that moved while its broker was down is deleted."""
    a, b = brokers.node(1), brokers.node(2)
    b.busd.kill()
    assert reassign(a, "e", [1, 3]) == 0
    brokers.until(lambda: not listed(a), "the move to end")
    assert b.partition_dir("e").exists()
    b.start()
    wait_settled(brokers)


def test_irregular_logs(brokers):
    """A log with a trailing gap or a stale epoch can be moved."""
    a = brokers.node(1)
    for topic in ("stalled", "gap"):
        a.busctl("topic", "create", topic, "-r", 1)
    move(brokers, "stalled", [1, 2])  # only to raise the epoch
    move(brokers, "stalled", [1])
    for topic in ("stalled", "gap"):
        for value in "abc":
            a.busctl("produce", topic, stdin=value + "\n")
    assert a.busd.stop() == 0
    a.remove_shared_memory()
    for topic, index, at, patch in (
        ("stalled", 1, 12, struct.pack(">i", 0)),  # the epoch of a writer that had stalled
        ("gap", 2, 0, bytes(61)),  # a flushed batch is lost
    ):
        batches = cluster_load.stored_batches(a, topic, 0)
        paths = cluster_load.segments(a, topic, 0)
        (path,) = [path for path in paths if batches[0][1] in path.read_bytes()]
        with open(path, "r+b") as file:
            file.seek(sum(len(raw) for _, raw in batches[:index]) + at)
            file.write(patch)
    a.start()
    brokers.wait_healthy()
    assert a.partitions("gap")[0]["end_offset"] == 3
    for topic, expected in (("stalled", "abcd"), ("gap", "abd")):
        move(brokers, topic, [2])
        a.busctl("produce", topic, stdin="d\n")
        for reader in (a, brokers.node(2)):
            assert values(reader, topic) == list(expected)


def test_corrupt_leader(brokers):
    """A new replica gets a batch that is intact only on a follower."""
    a = brokers.node(1)
    a.busctl("topic", "create", "flipped", "-r", 1)
    for value in "abc":
        a.busctl("produce", "flipped", stdin=value + "\n")
    move(brokers, "flipped", [1, 2])
    batches = cluster_load.stored_batches(a, "flipped", 0)
    with open(cluster_load.segments(a, "flipped", 0)[0], "r+b") as file:
        file.seek(len(batches[0][1]) + len(batches[1][1]) - 2)
        file.write(b"x")
    move(brokers, "flipped", [1, 2, 3])
    assert cluster_load.stored_batches(brokers.node(3), "flipped", 0) == batches


def test_producers_on_followers(brokers):
    """A follower describes the producers in its log."""
    a = brokers.node(1)
    a.busctl("topic", "create", "tracked", "-r", 3)
    leader = brokers.node(rows(a, "tracked")[0]["LeaderId"])
    batch = build_batch([(0, None, b"v", [])], ProducerId=7, ProducerEpoch=0, BaseSequence=0)
    data = [{"Name": "tracked", "PartitionData": [{"Records": batch}]}]

    def produce():
        response = call(leader, "Produce", 9, Acks=-1, TimeoutMs=10000, TopicData=data)
        return response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0

    brokers.until(produce, "the leader to accept the batch")
    topics = [{"Name": "tracked", "PartitionIndexes": [0]}]

    def has_producer(node):
        response = call(brokers.node(node), "DescribeProducers", 0, Topics=topics)
        return len(response["Topics"][0]["Partitions"][0]["ActiveProducers"]) == 1

    nodes = replicas(a, "tracked")[0]
    brokers.until(lambda: all(map(has_producer, nodes)), "the producer on each replica")


def test_one_broker(brokers):
    """A setting of one broker overrides that of all."""
    a, b = brokers.node(1), brokers.node(2)

    def state(node):
        rows = a.json("config", "list", "--broker", node)
        return next((r["value"], r["source"]) for r in rows if r["name"] == "num.partitions")

    assert b.busd.stop() == 0
    a.busctl("config", "set", "--broker", 2, "num.partitions=5")
    a.busctl("config", "set", "num.partitions=2")
    b.start()
    brokers.wait_healthy()
    assert [state(1), state(2)] == [("2", "dynamic"), ("5", "broker")]
    b.busctl("topic", "create", "five")
    assert len(rows(b, "five")) == 5
    a.busctl("config", "unset", "num.partitions")


def test_kafka_throttles(brokers):
    """Kafka's throttles apply to the replicas that they list.

    Sets and deletes what kafka-reassign-partitions does for --throttle and --verify."""
    a = brokers.node(1)
    a.busctl("topic", "create", "slow", "-r", 1)
    move(brokers, "slow", [1])
    for _ in range(3):
        a.busctl("produce", "slow", stdin="v" * 1000 + "\n")

    def alter(kind, name, setting, value):
        config = {"Name": setting, "ConfigOperation": int(value is None), "Value": value}
        resource = {"ResourceType": kind, "ResourceName": name, "Configs": [config]}
        (row,) = call(a, "IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
        assert row["ErrorCode"] == 0, row

    for side, node in (("leader", 1), ("follower", 2)):
        rate, replica_list = (f"{side}.replication.throttled.{s}" for s in ("rate", "replicas"))
        alter(4, str(node), rate, None)
        alter(4, str(node), rate, "1")
        move(brokers, "slow", [1, 2])  # not listed
        move(brokers, "slow", [1])
        alter(2, "slow", replica_list, f"0:{node}")
        assert reassign(a, "slow", [1, 2]) == 0
        a.busctl("topic", "create", side, "-r", 1)
        a.busctl("produce", side, stdin="v\n")
        for replicas in ([1, 2], [1, 2, 3]):  # the same leader, with the same follower or not
            assert reassign(a, side, replicas) == 0
            brokers.until(lambda: len(listed(a)) == 1, "the move without a throttle")
        assert listed(a), side
        alter(4, str(node), rate, None)
        wait_settled(brokers)
        move(brokers, "slow", [1])
        alter(2, "slow", replica_list, None)

    # A throttle also replaces a lower rate of the cluster.
    a.busctl("config", "set", f"{RATE}=1")
    alter(4, "1", "leader.replication.throttled.rate", "1000000000")
    alter(2, "slow", "leader.replication.throttled.replicas", "*")
    move(brokers, "slow", [1, 2])


def test_fast_retention(brokers):
    """A move ends although records are deleted faster than the rate."""
    a = brokers.node(1)
    a.busctl("topic", "create", "brief", "-r", 1)
    a.busctl("config", "set", f"{RATE}=1000")

    def renew():
        """Replaces the log by two batches, each of which takes a second to copy."""
        start = a.partitions("brief")[0]["end_offset"]
        for _ in range(2):
            a.busctl("produce", "brief", stdin="v" * 1000 + "\n")
        topics = [{"Name": "brief", "Partitions": [{"PartitionIndex": 0, "Offset": start}]}]
        call(a, "DeleteRecords", 2, Topics=topics, TimeoutMs=1000)
        return not listed(a)

    renew()
    assert reassign(a, "brief", [1, 2]) == 0
    brokers.until(renew, "the move to end")
