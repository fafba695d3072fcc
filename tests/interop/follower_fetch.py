# SPDX-License-Identifier: Apache-2.0
"""Tests fetching from followers (KIP-392): client.rack selects an in-sync follower, and a consumer
returns to the leader when that follower can no longer serve it."""

import json
import signal

import cluster
import harness
import pytest

import jobs
from wire_client import batches, connection, fixture
from wire_client.fixture import expect_fields

NOT_LEADER_OR_FOLLOWER = 6
SETTINGS = {"listeners": "127.0.0.1:0", "leader.imbalance.check.interval.ms": 0}


def connect(broker):
    return connection.Client(broker.kafka()[0], transport="tcp")


def rack(broker):
    return broker.settings["broker.rack"]


def create(brokers, topic):
    """Creates a topic with one record. Returns its leader and its two followers."""
    brokers.node(1).busctl("topic", "create", topic, "-r", 3)
    leader = brokers.leader(topic)
    leader.busctl("produce", topic, stdin="first\n")
    return leader, *brokers.others(leader)


def fetch(broker, topic, client_rack, version=12, **values):
    with connect(broker) as client:
        topic_id = fixture.named(client, topic, True)["TopicId"]
        return fixture.fetch(client, topic, topic_id, version, RackId=client_rack, **values)


def wait_redirected(broker, topic, client_rack, node):
    """Returns the first response that names `node` as the preferred read replica (-1: none)."""
    row = {}

    def is_redirected():
        try:
            row.update(fetch(broker, topic, client_rack))
        except (connection.Closed, ConnectionError):  # for a moment, when a lease has ended
            return False
        return row["PreferredReadReplica"] == node

    what = f"{broker} to name the read replica {node}"
    harness.until(is_redirected, what, detail=lambda: f"{row}\n{broker.busd.tail()}")
    return row


def expect_served(broker, topic, client_rack, version=12):
    row = fetch(broker, topic, client_rack, version, MinBytes=1, MaxWaitMs=30000)
    expect_fields(row, {"ErrorCode": 0, "PreferredReadReplica": -1})
    assert batches.read(row["Records"]), row


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(0, settings=SETTINGS) as shared:
        for node in (1, 2, 3):
            shared.add({"broker.rack": f"rack-{node}"}, wait=node == 3)
        yield shared


def test_selection(brokers):
    """The leader names the in-sync follower in the client's rack."""
    leader, *followers = create(brokers, "selection")
    for follower in followers:
        wait_redirected(leader, "selection", rack(follower), follower.node)
        for version in (11, 18):
            row = fetch(leader, "selection", rack(follower), version)
            redirect = {"PreferredReadReplica": follower.node, "Records": b""}
            expect_fields(row, {"ErrorCode": 0, "HighWatermark": 1, **redirect})
            expect_served(follower, "selection", rack(follower), version)
    for client_rack in ("", "elsewhere", rack(leader)):
        expect_served(leader, "selection", client_rack)
    row = fetch(leader, "selection", rack(followers[0]), offset=5, CurrentLeaderEpoch=-1)
    expect_fields(row, {"ErrorCode": 1, "PreferredReadReplica": -1})


def remove_replica(brokers, topic, follower):
    leader = brokers.leader(topic)
    replicas = [leader.node, *(other.node for other in brokers.others(leader, follower))]
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]
    with connect(leader) as client:
        response = client.call("AlterPartitionReassignments", 0, Topics=topics)
    expect_fields(response["Responses"][0]["Partitions"][0], {"ErrorCode": 0})
    wait_redirected(follower, topic, rack(follower), leader.node)


def kill(brokers, topic, follower):
    follower.busd.kill()
    brokers.wait_isr(topic, brokers.others(follower))


def returns_to_leader(brokers, client, fault):
    topic = f"{client}-{fault.__name__}"
    leader, follower, _ = create(brokers, topic)
    wait_redirected(leader, topic, rack(follower), follower.node)
    consumer = jobs.start(
        leader,
        client,
        "consume",
        servers="%s:%d" % leader.kafka()[0],
        settings={"client.rack": rack(follower), "debug": "topic"},
        topic=topic,
        partitions=[0],
        count=2,
    )
    consumer.until(lambda process: process.lines(), "the first record")
    assert f"from broker {leader.node} to {follower.node}" in consumer.err(), consumer.tail()
    try:
        fault(brokers, topic, follower)
        wait_redirected(leader, topic, rack(follower), -1)  # it may learn of the fault last
        expect_served(leader, topic, rack(follower))
        leader.busctl("produce", topic, stdin="second\n")
        assert consumer.wait() == 0, consumer.tail()
        assert [json.loads(line)["offset"] for line in consumer.lines()] == [0, 1]
    finally:
        if not follower.is_running():
            follower.start()
            brokers.wait_healthy()


@pytest.mark.parametrize("client", ["confluent", "current-librdkafka"])
def test_former_replica(brokers, client):
    """{client} leaves a former replica."""
    returns_to_leader(brokers, client, remove_replica)


def test_dead_follower(brokers):
    """current-librdkafka leaves a dead follower.

    librdkafka 2.0 waits for a dead follower, whatever the other brokers say."""
    returns_to_leader(brokers, "current-librdkafka", kill)


def test_isolated_follower(brokers):
    """A follower without a lease names the leader.

    The follower's metadata still lists it as in sync."""
    leader, follower, _ = create(brokers, "isolated")
    expect_served(follower, "isolated", rack(follower))
    for broker in brokers.others(follower):
        broker.busd.signal(signal.SIGSTOP)
    follower.busd.until(lambda busd: "no contact with a controller" in busd.err(), "a lost lease")
    row = wait_redirected(follower, "isolated", rack(follower), leader.node)
    expect_fields(row, {"ErrorCode": NOT_LEADER_OR_FOLLOWER, "Records": b""})
