# SPDX-License-Identifier: Apache-2.0
"""A forced recovery from a broker that is behind fences the transactional producers."""

import sys

import cluster
import harness
import pytest

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection, txn  # noqa: E402

PRODUCER_FENCED = 90
SETTINGS = {
    "cluster.auto.rebalance": "false",
    "listeners": "127.0.0.1:0",
    "offsets.topic.num.partitions": 1,
}

pytestmark = pytest.mark.step


def connect(broker):
    return connection.Client(broker.kafka()[0], transport="tcp")


def lose_majority(brokers):
    """The survivor sees the start of some transactions, and misses what the producers do next."""
    a = brokers.node(1)
    with connect(a) as client:
        txn.call(client, "FindCoordinator", 3, Key="any", KeyType=1)
    leader = brokers.leader("__consumer_offsets")
    other, survivor = brokers.others(leader)
    client = connect(leader)
    replicas = {"PartitionIndex": 0, "BrokerIds": [leader.node, other.node, survivor.node]}
    topic = {"Name": "t", "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [replicas]}
    assert txn.errors(client.call("CreateTopics", 7, Topics=[topic])) == [0]
    leader.on_topic_created("t")
    brokers.wait_healthy()

    producers = {}
    for protocol, versions in ("V1", txn.V1), ("V2", txn.V2):
        for state in "open", "idle":
            name = f"{state} {protocol}"
            producers[name] = txn.start(client, name, versions)
        producers[f"open {protocol}"].send("t", "aborted")
    brokers.wait_healthy()

    survivor.kill()
    for name, producer in producers.items():
        if name.startswith("open"):
            assert producer.abort() == 0, producer.response
        producer.send("t", "lost")
    leader.kill()
    other.kill()

    survivor.start("--set", "broker.session.timeout.ms=1000")
    recover = "cluster", "recover", "--force"
    brokers.until(lambda: survivor.busctl(*recover, check=False).returncode == 0, "the recovery")
    restart(survivor)
    for lost in leader, other:
        survivor.busctl("cluster", "drain", "--reduce-replicas", lost.node)
    return survivor, producers


def restart(broker):
    assert broker.stop() == 0
    broker.start()


@pytest.fixture(scope="module")
def recovered():
    """The only remaining broker, and the producers by their names."""
    with cluster.Cluster(3, settings=SETTINGS) as brokers:
        yield lose_majority(brokers)


@pytest.mark.parametrize("name", ["open V1", "idle V1", "open V2", "idle V2"])
def test_fenced(recovered, name):
    """A producer that the survivor knew as {name} is fenced."""
    survivor, producers = recovered
    producer = producers[name]
    with connect(survivor) as producer.client:
        assert producer.commit() == PRODUCER_FENCED, producer.response
        assert producer.add("t") == PRODUCER_FENCED, producer.response
        assert producer.init() == PRODUCER_FENCED, producer.response


def test_successors(recovered):
    """New producers commit only their own records, also across a restart."""
    survivor, producers = recovered
    with connect(survivor) as client:
        started = [txn.start(client, name, txn.V2) for name in producers]
        for producer in started:
            producer.send("t", producer.name)

    restart(survivor)
    with connect(survivor) as client:
        for producer in started:
            producer.client = client
            assert producer.commit() == 0, producer.response
        assert txn.read_committed(client, "t") == list(producers)
