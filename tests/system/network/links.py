# SPDX-License-Identifier: Apache-2.0
"""How the links between brokers are used: a backlog does not hold up other partitions, and a remote
producer's batches grow while they wait."""

import contextlib
import pathlib
import sys
import time

import cluster
import harness
import history

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2] / "interop"))
from wire_client import batches, connection  # noqa: E402

PARTITIONS = 24
TRAFFIC_BYTES_MAX = 800000  # that may pass while a small write waits


def call(broker, name, version, **values):
    with connection.Client(broker.socket) as client:
        return client.call(name, version, **values)


def create(brokers, name, replicas, partitions=1, **settings):
    """Creates a topic that the first of the replicas leads."""
    nodes = [broker.node for broker in replicas]
    topic = {
        "Name": name,
        "NumPartitions": -1,
        "ReplicationFactor": -1,
        "Assignments": [{"PartitionIndex": i, "BrokerIds": nodes} for i in range(partitions)],
        "Configs": [{"Name": k.replace("_", "."), "Value": str(v)} for k, v in settings.items()],
    }
    (row,) = call(replicas[0], "CreateTopics", 7, Topics=[topic])["Topics"]
    assert row["ErrorCode"] == 0, row
    replicas[0].on_topic_created(name)


def send(broker, topic, partitions, size, acks):
    """Appends one record to each partition."""
    records = batches.build([(int(time.time() * 1000), None, b"x" * size, [])])
    rows = [{"Index": i, "Records": records} for i in range(partitions)]
    data = [{"Name": topic, "PartitionData": rows}]
    response = call(broker, "Produce", 11, Acks=acks, TimeoutMs=60000, TopicData=data)
    return not any(row["ErrorCode"] for row in response["Responses"][0]["PartitionResponses"])


def fill(leader, topic):
    for _ in range(16):
        assert send(leader, topic, PARTITIONS, 60000, acks=1)


@contextlib.contextmanager
def slow_cluster(replica_count):
    """Yields two brokers. The first leads the topics "large" and "small", and has a slow link to
    the second."""
    with cluster.Cluster(2, hosts=True, settings={"cluster.auto.rebalance": "false"}) as brokers:
        leader, other = brokers
        for topic, partitions in ("large", PARTITIONS), ("small", 1):
            replicas = [leader, other][:replica_count]
            create(brokers, topic, replicas, partitions, flush_on_ack="false")
            harness.until(lambda: send(leader, topic, partitions, 1, acks=-1), f"writes to {topic}")
        brokers.limit_rate(other, "8mbit")
        yield leader, other


def expect_small_writes(producer_broker, receiver):
    """Waits for a write that passes the link between parts of a backlog, and not after much of it.
    Load on the machine can delay any single write."""
    start = receiver.received_bytes()
    harness.until(lambda: receiver.received_bytes() > start + 1000000, "the backlog to flow")
    worker = producer_broker.worker("produce", "small", 1, 0, "acks=all", "worker.size=100")
    traffic = []

    def passes_backlog():
        worker.wait_for_lines("ack", 1)
        before = receiver.received_bytes()
        worker.wait_for_lines("ack", 1)
        traffic.append(receiver.received_bytes() - before)
        return 50000 < traffic[-1] < TRAFFIC_BYTES_MAX

    harness.until(passes_backlog, "a write within the backlog", detail=lambda: str(traffic[:20]))
    print(f"# bytes that passed during each write: {traffic}")


def test_lagging_follower():
    """A follower's backlog does not delay another partition."""
    with slow_cluster(replica_count=2) as (leader, follower):
        fill(leader, "large")
        expect_small_writes(leader, follower)


def test_consumers_in_tunnels():
    """Consumers that read through tunnels do not delay a producer."""
    with slow_cluster(replica_count=1) as (leader, other):
        fill(leader, "large")
        command = [other.program("busctl"), "--socket", other.socket, "consume", "large"]
        for number in range(2):
            arguments = [*command, "-o", "beginning", "-f", "%o\\n"]
            other.spawn(arguments, f"consumer{number}", env=other.environment())
        expect_small_writes(other, other)


def test_batches_grow():
    """A remote producer's batches grow while they wait, within the limits."""
    count = 3000
    with cluster.Cluster(3) as brokers:
        controller = brokers.controller()
        leader, stopped = brokers.others(controller)
        for topic, largest, limit, settings in (
            ("free", 8 * 4096, 1000000, ()),
            ("limited", 20000, 20000, ()),
            ("little-memory", 16384, 1000000, ("buffer.memory=128k",)),
        ):
            create(brokers, topic, [leader, stopped], max_message_bytes=limit)
            settings = ("acks=all", "batch.size=4k", "worker.size=100", *settings)
            with stopped.paused():
                worker = controller.worker("stream", topic, 1, count, *settings)
                worker.until(lambda w: w.count("send") >= count // 3, "a backlog")
            assert worker.wait() == 0 and worker.count("ack") == count, worker.tail()
            history.expect_valid([worker], leader.read_all(topic))
            rows = leader.json("log", "dump", leader.partition_dir(topic))
            sizes = [row["bytes"] for row in rows]
            assert largest - 200 < max(sizes) <= largest, sizes
