# SPDX-License-Identifier: Apache-2.0
"""Tests share groups on three brokers: the leader of the partition, the coordinator of the group,
and the leader of the dead-letter topic are different ones, and each of them fails."""

import itertools

import cluster
import harness
import pytest

from wire_client import batches, connection, fixture, share
from wire_client.fixture import expect_equal, expect_fields
from wire_client.share import ACCEPT, REJECT, RELEASE, batch

NOT_LEADER_OR_FOLLOWER, NOT_COORDINATOR = 6, 16
SETTINGS = {
    "listeners": "127.0.0.1:0",
    "super.users": "User:ANONYMOUS",
    "leader.imbalance.check.interval.ms": 0,
}


def connect(broker):
    return connection.Client(broker.kafka()[0], transport="tcp")


def find_coordinator(brokers, group):
    def find():
        with connect(brokers.observer()) as client:
            node = client.call("FindCoordinator", 3, Key=group)["NodeId"]
        found = next((broker for broker in brokers.running() if broker.node == node), None)
        if not found:
            return None
        with connect(found) as client:
            (row,) = client.call("ShareGroupDescribe", 1, GroupIds=[group])["Groups"]
        return row["ErrorCode"] in (0, 69) and found

    return brokers.until(find, f"the coordinator of {group}")


def create(broker, topic, replicas, **settings):
    assignment = {"PartitionIndex": 0, "BrokerIds": [replica.node for replica in replicas]}
    configs = [{"Name": k.replace("_", "."), "Value": v} for k, v in settings.items()]
    request = {"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1, "Configs": configs}
    with connect(broker) as client:
        topics = [{**request, "Assignments": [assignment]}]
        (row,) = client.call("CreateTopics", 7, Topics=topics)["Topics"]
    assert row["ErrorCode"] == 0, row
    return row["TopicId"]


class Queue:
    """A group, a topic of the same name with the records a to d, and a dead-letter topic."""

    names = (f"queue{n}" for n in itertools.count())

    def __init__(self, brokers):
        self.brokers, self.name = brokers, next(self.names)
        self.dlq = f"{self.name}.dlq"
        self.coordinator = find_coordinator(brokers, self.name)
        self.leader, self.third = brokers.others(self.coordinator)
        create(self.leader, self.dlq, [self.third], errors_deadletterqueue_group_enable="true")
        with connect(self.leader) as client:
            settings = {"errors_deadletterqueue_topic_name": self.dlq}
            share.configure(client, self.name, share_auto_offset_reset="earliest", **settings)
        self.id = create(self.leader, self.name, [self.leader, self.third, self.coordinator])
        self.leader.on_topic_created(self.name)
        self.leader.busctl("produce", self.name, stdin="a\nb\nc\nd\n")
        with connect(self.coordinator) as client:
            joined = share.heartbeat(client, self.name, "m", topics=[self.name])
        expect_fields(joined, {"ErrorCode": 0})
        self.epoch = joined["MemberEpoch"]

    def worker(self, broker=None):
        return share.Worker(connect(broker or self.leader), self.name, self.id)

    def take(self, worker, count):
        """Takes `count` records. A new leader first returns errors, as it does to Fetch."""
        taken = []

        def has_all():
            for row in share.rows(worker.fetch(count - len(taken))):
                taken.extend(share.deliveries(row) if row["ErrorCode"] == 0 else [])
            return len(taken) == count

        harness.until(has_all, f"{count} records", detail=lambda: str(taken))
        return taken

    def offsets(self):
        with connect(find_coordinator(self.brokers, self.name)) as client:
            return share.offsets(client, self.name, self.name)


def revive(brokers, broker):
    broker.start()
    brokers.wait_healthy()


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        yield shared


def test_wrong_brokers(brokers):
    """Another broker names the leader, and is not the coordinator."""
    queue = Queue(brokers)
    with queue.worker(queue.third) as worker:
        response = worker.fetch()
        (row,) = share.rows(response)
        assert row["ErrorCode"] == worker.ack(batch(0, 0, ACCEPT)) == NOT_LEADER_OR_FOLLOWER
        expect_fields(row["CurrentLeader"], {"LeaderId": queue.leader.node})
        (endpoint,) = response["NodeEndpoints"]
        expect_equal((endpoint["Host"], endpoint["Port"]), queue.leader.kafka()[0])
        assert share.heartbeat(worker.client, queue.name, "m", 1)["ErrorCode"] == NOT_COORDINATOR


def test_leader_fails(brokers):
    """A new leader delivers what was not confirmed, and no more."""
    queue = Queue(brokers)
    with queue.worker() as anna:
        queue.take(anna, 4)
        assert anna.ack(batch(1, 2, ACCEPT, RELEASE)) == 0
        expect_fields(queue.offsets(), {"StartOffset": 0, "Lag": 3})
        queue.leader.kill()
    with queue.worker(brokers.leader(queue.name)) as ben:
        expect_equal(queue.take(ben, 3), [(0, b"a", 1), (2, b"c", 2), (3, b"d", 1)])
        assert ben.ack(batch(0, 0, ACCEPT), batch(2, 3, ACCEPT)) == 0
    expect_fields(queue.offsets(), {"StartOffset": 4, "Lag": 0})
    revive(brokers, queue.leader)


def test_coordinator_fails(brokers):
    """Workers keep their records when the coordinator fails."""
    queue = Queue(brokers)
    with queue.worker() as anna:
        queue.take(anna, 2)
        assert anna.ack(batch(0, 0, ACCEPT)) == 0
        queue.coordinator.kill()
        assert anna.ack(batch(1, 1, ACCEPT)) == 0  # the lock and the token are still valid
        expect_equal(queue.take(anna, 2), [(2, b"c", 1), (3, b"d", 1)])
    expect_fields(queue.offsets(), {"StartOffset": 2})
    with connect(find_coordinator(brokers, queue.name)) as client:
        expect_fields(share.heartbeat(client, queue.name, "m", queue.epoch), {"ErrorCode": 0})
    revive(brokers, queue.coordinator)


def test_dead_letter_topic_fails(brokers):
    """A dead letter waits for the broker of its topic."""
    queue = Queue(brokers)
    with queue.worker() as anna:
        queue.take(anna, 4)
        queue.third.kill()
        assert anna.ack(batch(0, 3, ACCEPT, REJECT, ACCEPT, ACCEPT)) == 0
        queue.leader.wait_problem("dead_letters_unwritable")
    expect_fields(queue.offsets(), {"StartOffset": 1, "Lag": 1})
    revive(brokers, queue.third)
    brokers.until(lambda: queue.offsets()["StartOffset"] == 4, "the dead letter")
    with connect(queue.third) as client:
        row = fixture.fetch(client, queue.dlq, version=12)
    (letter,) = [record for _, records in batches.read(row["Records"]) for record in records]
    expect_equal(dict(letter[4])["__dlq.errors.offset"], b"1")
