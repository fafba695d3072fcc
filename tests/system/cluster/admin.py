# SPDX-License-Identifier: Apache-2.0
"""Tests administration on three brokers: any broker takes any request, replicas are spread
evenly, and the tools say what is wrong after the loss of one broker and of the quorum."""

import collections
import json
import signal
import struct

import cluster
import kafka_wire
import pytest

CREATE_TOPICS = 19
REQUEST_TIMED_OUT = 7


def names(broker):
    return [row["topic"] for row in broker.json("topic", "list")]


def problems(status):
    return "\n".join(problem["text"] for problem in status["problems"])


def fails(broker, *arguments):
    """Runs a busctl command that must fail, and returns its message."""
    done = broker.busctl(*arguments, check=False)
    assert done.returncode == 1, done
    return done.stderr


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings={"listeners": "127.0.0.1:0"}) as three:
        yield three


def test_healthy(brokers):
    """Each broker of a healthy cluster reports the same status."""
    for broker in brokers:
        status = broker.status()
        assert status["node"] == broker.node and status["problems"] == [], status
        rows = [(row["id"], row["address"], row["state"]) for row in status["brokers"]]
        assert rows == [(b.node, f"{b.address}:{cluster.PORT}", "up") for b in brokers], rows
    assert len({broker.status()["cluster_id"] for broker in brokers}) == 1


def test_any_broker(brokers):
    """Any broker changes topics, and sees the changes of the others.

    Each command follows the last at once, so it depends on what another broker just did."""
    a, b, c = brokers
    for first, second, third in ((a, b, c), (b, c, a), (c, a, b)):
        first.busctl("topic", "create", "moving", "-r", "2")
        assert "already exists" in fails(second, "topic", "create", "moving")
        third.busctl("topic", "alter", "moving", "-p", "2", "-c", "retention.ms=1234567")
        (topic,) = third.json("topic", "describe", "moving")
        assert [len(p["replicas"]) for p in topic["partitions"]] == [2, 2], topic
        assert [row["value"] for row in topic["settings"]] == ["1234567"], topic
        second.busctl("topic", "delete", "moving")
    brokers.until(lambda: not any(names(broker) for broker in brokers), "the deletion everywhere")


def test_later_topic(brokers):
    """A later topic has the replicas of its parent, and is deleted with it on every broker."""
    a, b, c = brokers

    def replicas(topic):
        return a.partitions(topic)[0]["replicas"]

    a.busctl("topic", "create", "mail", "-r", 2, "-c", "min.insync.replicas=2")
    b.busctl("produce", "--delay", "1h", "mail", stdin="job\n")
    a.busctl("topic", "alter", "mail.later", "-c", "segment.bytes=2m")  # waits for the metadata
    assert replicas("mail.later") == replicas("mail")
    (topic,) = a.json("topic", "describe", "mail.later")
    assert {row["name"]: row["value"] for row in topic["settings"]}["min.insync.replicas"] == "2"

    a.busctl("topic", "alter", "mail", "-r", 3)
    assert sorted(a.partitions("mail.later")[0]["isr"]) == [1, 2, 3]

    c.busctl("topic", "delete", "mail")
    assert "does not exist" in fails(b, "topic", "delete", "mail.later")
    brokers.until(lambda: not any(names(broker) for broker in brokers), "the deletion everywhere")


def test_security(brokers):
    """Any broker changes ACLs and users."""
    a, b, c = brokers
    rule = ["anna", "-t", "guarded", "-o", "read"]
    a.busctl("acl", "add", "-x", *rule)
    b.busctl("user", "add", "anna", "-f", "-", stdin="a long password\n")
    brokers.until(lambda: c.json("acl", "list") and c.json("user", "list"), "the ACL and the user")
    c.busctl("acl", "remove", "--open", *rule)
    a.busctl("user", "delete", "anna")
    assert a.json("acl", "list") == a.json("user", "list") == []


@pytest.mark.step
def test_placement(brokers):
    """Replicas are spread evenly, and -r 1 is local."""
    a, b, c = brokers
    b.busctl("topic", "create", "wide", "-p", "6")
    partitions = b.partitions("wide")
    assert all(sorted(p["replicas"]) == sorted(p["isr"]) == [1, 2, 3] for p in partitions)
    assert collections.Counter(p["leader"] for p in partitions) == {1: 2, 2: 2, 3: 2}, partitions
    assert [(row["leaders"], row["replicas"]) for row in b.status()["brokers"]] == [(2, 6)] * 3
    c.busctl("topic", "create", "local", "-p", "2", "-r", "1")
    message = fails(a, "topic", "create", "too-wide", "-r", "4")
    assert "number of brokers" in message and "cluster invite" in message, message
    c.busctl("produce", "-p", "0", "local", stdin="one\n")
    for partitions in (c.partitions("local"), a.partitions("local")):
        assert [(p["replicas"], p["end_offset"]) for p in partitions] == [([3], 1), ([3], 0)]
    (frame,) = a.json("top", "-b", "-n", "1", "-d", "0.1")
    rows = {row["topic"]: (row["leaders"], row["smallest_isr"]) for row in frame["topics"]}
    assert frame["brokers"] == 3 and rows == {"local": ([3], 1), "wide": ([1, 2, 3], 3)}, frame


@pytest.mark.needs("kcat")
@pytest.mark.step
def test_kcat_lists(brokers):
    """kcat sees the same cluster through each broker."""
    partitions = brokers.node(1).partitions("wide")
    expected = {p["partition"]: (p["leader"], p["replicas"]) for p in partitions}
    for broker in brokers:
        brokers.until(lambda: "wide" in names(broker), "the topic")
        done = broker.run("kcat", "-L", "-J", "-t", "wide", "-b", "%s:%d" % broker.kafka()[0])
        assert done.returncode == 0, done.stderr
        listing = json.loads(done.stdout)
        assert [node["id"] for node in listing["brokers"]] == [1, 2, 3], listing
        assert listing["controllerid"] in (1, 2, 3)
        found = {
            p["partition"]: (p["leader"], [node["id"] for node in p["replicas"]])
            for p in listing["topics"][0]["partitions"]
        }
        assert found == expected, found


def test_compaction(brokers):
    """topic compact reaches every replica."""
    a = brokers.node(1)
    # The ratio keeps the background compaction away.
    settings = ("-c", "cleanup.policy=compact", "-c", "min.cleanable.dirty.ratio=1")
    a.busctl("topic", "create", "prices", "-r", 3, *settings)
    follower = brokers.others(brokers.leader("prices"))[0]

    def values(broker):
        return broker.busctl("consume", "-e", "prices").stdout.split()

    a.busctl("produce", "-k", ":", "prices", stdin="tea:2\ncake:4\ntea:3\n")
    follower.busctl("topic", "compact", "prices")
    assert values(follower) == ["4", "3"]
    brokers.until(lambda: all(values(b) == ["4", "3"] for b in brokers), "compacted replicas")
    a.busctl("topic", "delete", "prices")


def test_bench(brokers):
    """The benchmarks say where the records go."""
    a = brokers.node(1)
    once = ("--runs", 1, "--count", 200)
    (row,) = a.json("bench", "throughput", *once)
    assert (row["replicas"], row["leaders"], row["appends"]) == (1, [1], "in place"), row
    (row,) = a.json("bench", "latency", "-r", 3, *once)
    assert row["replicas"] == 3 and row["p50_ns"] > 0, row
    a.busctl("topic", "create", "measured", "-r", 3)
    leader = brokers.leader("measured")
    other = brokers.others(leader)[0]
    (row,) = other.json("bench", "throughput", "--acks", "all", "--topic", "measured", *once)
    placement = (row["local_broker"], row["leaders"], row["appends"])
    assert placement == (other.node, [leader.node], "through the broker"), row
    a.busctl("topic", "delete", "measured")


def test_shared_settings(brokers):
    """config set changes shared settings; one file does not."""
    a, b, c = brokers

    def retention(broker):
        rows = broker.json("config", "list", "--busd")
        return next(row["value"] for row in rows if row["name"] == "log.retention.ms")

    default = retention(a)
    c.stop()
    c.start("--set", "log.retention.ms=5s")
    c.busd.wait_for_line(f'the static value of log.retention.ms remains "{default}"')
    assert retention(c) == default
    b.busctl("config", "set", "log.retention.ms=1h")
    brokers.until(lambda: all(retention(x) == "3600000" for x in brokers), "the new value")
    a.busd.wait_for_line("log.retention.ms=3600000 .*: set at run time")
    c.busd.signal(signal.SIGHUP)
    c.busd.wait_for_line('ignoring log.retention.ms=5000: it was set to "3600000"')
    assert c.busd.err().count("all brokers share") == 1, c.busd.err()
    assert "log.retention.ms" in fails(a, "config", "set", "log.retention.ms=soon")
    c.busctl("config", "unset", "log.retention.ms")
    brokers.until(lambda: all(retention(x) == default for x in brokers), "the default")
    c.stop()
    c.start()
    brokers.wait_healthy()


@pytest.mark.step
def test_broker_lost(brokers):
    """The tools report a lost broker."""
    a, _, c = brokers
    c.kill()
    brokers.until(lambda: a.status()["brokers"][2]["fenced"], "broker 3 to be fenced")
    a.wait_problem("broker_down", text="does not respond")
    status = a.status()
    assert (status["offline_partitions"], status["under_replicated_partitions"]) == (2, 6), status
    assert "broker 3 (" in problems(status), status
    facts = ") does not respond", "have no leader: local-0", "under-replicated partitions: wide-0"
    assert all(fact in problems(status) for fact in facts), status
    assert len(status["problems"]) == len(facts), status
    text = a.busctl("cluster", "status", check=False)
    assert text.returncode == 1 and "error: broker" in text.stdout, text
    assert text.stdout.count(facts[0]) == 1, text
    assert [(p["leader"], p["end_offset"]) for p in a.partitions("local")] == [(-1, None)] * 2
    assert all(sorted(p["isr"]) == [1, 2] for p in a.partitions("wide"))
    rows = {t["topic"]: (t["under_replicated"], t["offline"]) for t in a.json("topic", "list")}
    assert rows == {"local": (0, 2), "wide": (6, 0)}, rows
    with kafka_wire.Client(a.kafka()[0]) as client:
        assert [node for node, _, _ in client.brokers()] == [1, 2]
    a.busctl("topic", "create", "later", "-r", "2")
    assert sorted(a.partitions("later")[0]["replicas"]) == [1, 2]


def create_with_timeout(broker, topic, timeout_ms):
    """Sends CreateTopics, and returns the error code and message."""
    body = struct.pack(">i", 1) + kafka_wire.text(topic) + struct.pack(">ihii", 1, 1, 0, 0)
    with kafka_wire.Client(broker.kafka()[0]) as client:
        response = client.request(CREATE_TOPICS, 2, body + struct.pack(">i?", timeout_ms, False))
    response.number("i")  # throttle time
    assert response.number("i") == 1 and response.text() == topic
    return response.number("h"), response.text()


@pytest.mark.step
def test_quorum_lost(brokers):
    """Without a quorum, the tools respond and a change has no effect."""
    a, b, c = brokers
    b.kill()
    brokers.until(lambda: "no quorum" in problems(a.status()), "broker 1 to miss the quorum")
    status = a.status()
    assert [row["state"] for row in status["brokers"]] == ["up", "unreachable", "fenced"], status
    assert "1 of 3 voters" in problems(status), status
    assert all(p["end_offset"] is None for p in a.partitions("wide") if p["leader"] != 1)
    (frame,) = a.json("top", "-b", "-n", "1", "-d", "0.1")
    assert frame.get("offline_partitions") == 2, frame
    code, message = create_with_timeout(a, "never", 200)
    assert code == REQUEST_TIMED_OUT and "nothing was changed" in message, (code, message)
    b.start()
    c.start()
    brokers.wait_healthy()
    a.busctl("topic", "delete", "later")
    assert names(a) == ["local", "wide"]
