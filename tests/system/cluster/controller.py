# SPDX-License-Identifier: Apache-2.0
"""Tests the metadata log on three brokers: the loss of the controller and of the quorum, catching
up from a snapshot, and a broker with other settings or without its log."""

import re
import struct
import threading

import cluster
import harness
import kafka_wire
import pytest

CREATE_TOPICS = 19
SNAPSHOT_ENTRIES = 4096 + 256  # after this many, the oldest entry has been deleted
TOPICS_PER_REQUEST = 256  # each response has a deadline, also under ThreadSanitizer
LOCAL_KEYS = (b"l", b"p", b"x")


def names(broker):
    return {row["topic"] for row in broker.json("topic", "list")}


def rows(broker):
    """Returns the replicated entries in a broker's backup, which follows each change."""
    lines = (line.split() for line in (broker.data / "meta/backup").read_text().splitlines())
    return [line for line in lines if line[0] == "row" and bytes.fromhex(line[1]) not in LOCAL_KEYS]


def wait_equal(brokers):
    first, *others = brokers
    brokers.until(lambda: all((b.data / "meta/backup").exists() for b in brokers), "the backups")
    brokers.until(lambda: all(rows(b) == rows(first) for b in others), "equal metadata")


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(2, settings={"listeners": "127.0.0.1:0"}) as three:
        limits = {"partitions.max": 3, "offsets.topic.num.partitions": 1, "acls.max": 1}
        three.add({**limits, "log.retention.ms": 5000})
        yield three


def test_killed_controller(brokers):
    """Topics are created while the controller is killed.

    A creation that was applied twice would be reported as TOPIC_ALREADY_EXISTS."""
    created, failures = [], []

    def create(broker, stop):
        while not stop.is_set():
            batch = [f"t{len(created) + i}" for i in range(5)]
            done = broker.busctl("topic", "create", *batch, "-r", "1", check=False)
            created.extend(batch)
            failures.extend([done] if done.returncode != 0 else [])

    def wait_for_progress():
        count = len(created)
        harness.until(lambda: len(created) > count + 5, "more topics")

    for _ in range(3):
        old, stop = brokers.controller(), threading.Event()
        client = threading.Thread(target=create, args=(brokers.others(old)[0], stop))
        client.start()
        try:
            wait_for_progress()
            old.kill()
            wait_for_progress()
        finally:
            stop.set()
            client.join()
        assert not failures, failures
        old.start()
        brokers.wait_healthy()
    brokers.until(lambda: all(names(b) == set(created) for b in brokers), "all topics everywhere")
    brokers.node(1).busctl("topic", "delete", "-y", *created)


def test_different_settings(brokers):
    """Brokers with different settings agree.

    The third broker's limits apply to its own clients, not to the entries of others."""
    a, _, c = brokers
    a.busctl("topic", "create", "wide", "-p", "4", "-r", "1")
    a.busctl("acl", "add", "-x", "anna", "-t", "wide", "-o", "read", "-o", "write")
    wait_equal(brokers)
    assert len(c.partitions("wide")) == 4
    a.busctl("topic", "delete", "-y", "wide")


def test_no_quorum(brokers):
    """A broker starts and serves its own partitions without a quorum."""
    a, b, c = brokers
    a.busctl("topic", "create", "local", "-p", "1", "-r", "1")
    for broker in brokers:
        broker.kill()
    a.start()
    a.busctl("produce", "local", stdin="alone\n")
    assert a.busctl("consume", "local", "-c", "1").stdout == "alone\n"
    assert (a.status()["controller"] or -1) < 0
    b.start()
    b.busctl("topic", "create", "again", "-r", "2")
    c.start()
    brokers.wait_healthy()


def test_lost_log(brokers):
    """A broker may lose its image, but not its log."""
    broker = brokers.node(2)
    assert broker.stop() == 0, broker.busd.tail()
    (broker.data / "raft").rename(broker.directory / "raft")
    done = broker.run(*broker.command())
    assert done.returncode == 78 and "forgotten its votes" in done.stderr, done
    (broker.data / "raft").rename(broker.directory / "empty")
    (broker.directory / "raft").rename(broker.data / "raft")
    (broker.data / "meta/data.mdb").unlink()
    broker.start()
    brokers.wait_healthy()


def create_many(broker, topic_names):
    """Creates topics with one request, whose records share flushes."""
    one_replica = struct.pack(">ihiiiii", -1, -1, 1, 0, 1, broker.node, 0)
    topics = (kafka_wire.text(name) + one_replica for name in topic_names)
    body = struct.pack(">i", len(topic_names)) + b"".join(topics) + struct.pack(">i?", 0, False)
    with kafka_wire.Client(broker.kafka()[0]) as client:
        response = client.request(CREATE_TOPICS, 2, body)
    response.number("i")  # throttle time
    results = [
        (response.text(), response.number("h"), response.text())
        for _ in range(response.number("i"))
    ]
    assert results == [(name, 0, "") for name in topic_names], results[:10]


def test_snapshot(brokers):
    """A broker that was down catches up from a snapshot."""
    a, b, _ = brokers
    b.busctl("topic", "create", "recreated", "gone", "-p", "1", "-r", "3")
    for topic in ("recreated", "gone"):
        b.busctl("produce", topic, stdin="old\n")
    b.kill()
    brokers.wait_isr("gone", brokers.others(b))
    a.busctl("topic", "delete", "-y", "recreated", "gone")
    a.busctl("topic", "create", "recreated", "-p", "1", "-r", "3")
    a.busctl("produce", "recreated", stdin="new\n")
    for first in range(0, SNAPSHOT_ENTRIES, TOPICS_PER_REQUEST):
        create_many(a, [f"m{first + i}" for i in range(TOPICS_PER_REQUEST)])
    b.start()
    brokers.wait_healthy()
    assert re.search("installed a snapshot", b.busd.err()), b.busd.tail()
    assert b.busctl("consume", "recreated", "-c", "1").stdout == "new\n"
    harness.until(lambda: not b.partition_dir("gone").exists(), "the deletion of the files")
    assert not list(b.data.glob("stray/*"))
    wait_equal(brokers)
