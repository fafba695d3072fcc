# SPDX-License-Identifier: Apache-2.0
"""Clients that outlive a topic use its successor, whatever its partitions, replicas and limits."""

import itertools
import subprocess

import cluster
import cluster_load
import group_member
import harness
import pytest

NUMBERS = itertools.count(1)
SETTINGS = {**group_member.SETTINGS, "offsets.topic.num.partitions": 1}


class Producers:
    """Direct, local and tunnelled producers of a topic, which send records by key until closed."""

    def __init__(self, brokers, topic):
        # A producer exits if its own broker has not yet learned of the new topic.
        brokers.node(1).on_topic_created(topic)

        kinds = [(broker, "direct=auto") for broker in brokers] + [
            (brokers.node(1), "direct=never")
        ]
        settings = ("worker.partition=-1", "worker.pause_us=5000", "metadata.max.age.ms=3600000")
        self.workers = [
            broker.worker("produce", topic, next(NUMBERS), 0, direct, *settings)
            for broker, direct in kinds
        ]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for worker in self.workers:
            worker.kill()

    def wait_for(self, partitions):
        """Waits until each has had a series of acknowledgements, from exactly these partitions."""
        for worker in self.workers:
            before = len(worker.lines())

            def is_steady(process, before=before):
                results = [s.split() for s in process.lines()[before:] if not s.startswith("send")]
                used = {int(words[3]) if words[0] == "ack" else None for words in results[-20:]}
                return len(results) >= 20 and used == set(range(partitions))

            worker.until(is_steady, f"acknowledgements from {partitions} partitions")


def create(broker, topic, replicas, partitions=1, settings=None):
    assignments = [{"PartitionIndex": p, "BrokerIds": replicas} for p in range(partitions)]
    configs = [{"Name": name, "Value": value} for name, value in (settings or {}).items()]
    request = {"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1}
    request.update(Assignments=assignments, Configs=configs)
    response = cluster_load.call(broker, "CreateTopics", 4, Topics=[request])
    assert response["Topics"][0]["ErrorCode"] == 0, response


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        yield shared


def test_deleted_below_min_isr(brokers):
    """A topic is deleted while too few replicas are in sync."""
    one, _, three = brokers
    create(one, "short", [1, 2, 3], 1, {"min.insync.replicas": "3"})
    with Producers(brokers, "short") as producers:
        producers.wait_for(1)
        assert three.stop() == 0
        brokers.wait_isr("short", brokers.others(three))
        one.busctl("topic", "delete", "--yes", "short")
        three.start()
        brokers.wait_healthy()
        create(one, "short", [1, 2, 3])
        producers.wait_for(1)


def test_other_shapes(brokers):
    """Producers follow other partition counts and replicas."""
    one = brokers.node(1)
    create(one, "shapes", [1], 2)
    with Producers(brokers, "shapes") as producers:
        producers.wait_for(2)
        for replicas, partitions in (([2, 3], 1), ([1, 3], 2), ([1], 1)):
            one.busctl("topic", "delete", "--yes", "shapes")
            create(one, "shapes", replicas, partitions)
            producers.wait_for(partitions)


def test_old_limits(brokers):
    """The limits of a deleted topic do not apply to its successor.

    The producer is idle meanwhile, so its first record finds the page of the deleted topic."""
    one = brokers.node(1)
    create(one, "limits", [1], 1, {"cleanup.policy": "compact"})
    for settings in ((), ("worker.loan_spare=1",)):
        worker = one.worker("script", "limits", 1, 0, *settings, stdin=subprocess.PIPE)
        worker.popen.stdin.write(b"1 6b 76\n\n")
        worker.popen.stdin.flush()
        harness.until(lambda: one.partitions("limits")[0]["end_offset"] == 1, "the first record")
        one.busctl("topic", "delete", "--yes", "limits")
        create(one, "limits", [1])
        worker.popen.stdin.write(b"1 - 76\n\n")
        worker.popen.stdin.close()
        assert worker.wait() == 0, worker.tail()
        assert one.partitions("limits")[0]["end_offset"] == 1, worker.tail()
        one.busctl("topic", "delete", "--yes", "limits")
        create(one, "limits", [1], 1, {"cleanup.policy": "compact"})


def test_consumers(brokers):
    """Members read the successor from its start, and commit no old offset.

    They read on the leader, on a follower and from a broker without a replica."""
    one = brokers.node(1)
    create(one, "read", [1, 2])
    group_member.send(one, "read", 5)
    members = [group_member.subscribed(b, f"group.id=g{b.node}", topics="read") for b in brokers]
    group_member.poll_until(lambda: all(len(m.read) == 5 for m in members), *members)
    one.busctl("topic", "delete", "--yes", "read")
    create(one, "read", [3, 2])
    group_member.send(one, "read", 7)
    for member in members:
        member.request("async")
        member.request("async read 0 5")
        member.request("commit")
        assert member.offset("committed read 0") == -1
        harness.until(lambda m=member: m.request("poll 10") and len(m.read) >= 12, "new records")
        assert [offset for _, _, offset in member.read[5:]] == list(range(7)), member.read
        member.end()
