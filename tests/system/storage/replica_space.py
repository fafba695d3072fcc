# SPDX-License-Identifier: Apache-2.0
"""Replicas move only to where they fit. One broker grows to four, of which the new ones have little
space. The cases share the cluster."""

import cluster
import harness
import pytest
from cluster_load import call

INVALID_REPLICA_ASSIGNMENT = 39
RATE = "cluster.rebalance.bytes.per.second"
SMALL = {"data.max.bytes": "32m"}  # a requested move may fill 24 MiB of it, and any other 16
CANCEL = "cluster rebalance --cancel"


pytestmark = pytest.mark.step

brokers = cluster.Cluster(1)


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global a, b, c
    with brokers:
        a = brokers.node(1)
        for name, size in (("large", 30), ("first", 13), ("second", 13), ("empty", 0)):
            a.busctl("topic", "create", name)
            produce(name, size)
        a.busctl("topic", "create", "local", "--memory", "4m")
        a.busctl("config", "set", f"{RATE}=1")
        b, c = brokers.add(SMALL), brokers.add(SMALL)
        yield


def run(command):
    return a.busctl(*command.split(), check=False)


def produce(topic, megabytes):
    a.busctl("produce", topic, stdin=("x" * 100000 + "\n") * (10 * megabytes))


def moving():
    return [move["topic"] for move in a.json("cluster", "rebalance", "--status")[0]["moves"]]


def topics_on(broker):
    names = [row["topic"] for row in a.json("topic", "list")]
    return [name for name in names if broker.node in a.partitions(name)[0]["replicas"]]


def cancel():
    a.busctl(*CANCEL.split())
    brokers.until(lambda: not moving(), "the moves to be cancelled")


def set_limit(broker, limit):
    a.busctl("config", "set", "--broker", broker.node, f"data.max.bytes={limit}")


def wait_hint(broker, check, words):
    def hint():
        problems = broker.json("status")[0]["problems"]
        return "".join(problem["hint"] for problem in problems if problem["check"] == check)

    harness.until(lambda: words in hint() and CANCEL in hint(), words, detail=hint)


def spawn_alter(topic, *options):
    command = [a.program("busctl"), "--socket", a.socket, "topic", "alter", topic, "-r", 3]
    return a.spawn([*command, *options], topic)


def test_status_names_topics():
    """cluster status names the disk topics that have one replica."""
    status = b.status()
    names = [row["topic"] for row in status["unreplicated_topics"]]
    assert names == ["empty", "first", "large", "second"] and not status["problems"], status
    text = b.busctl("cluster", "status", "-t", 30).stdout
    assert "note: topics with one replica" in text, text
    assert ": empty, first, large, second." in text, text
    assert "topic alter -r 3 TOPIC..." in text, text


def test_factor():
    """topic alter -r takes several topics, and rejects those that do not fit."""
    harness.expect_failure(run("topic alter large -r 2"), 1, "large", "would need 29 MiB of disk")
    assert not moving()

    # Either topic would fit, and the move of the first has hardly copied anything.
    done = run("topic alter -r 3 --no-wait first second empty")
    harness.expect_failure(done, 1, "second", "would need 13 MiB", "of its other moves")
    assert "topic first: " in done.stdout and "topic empty: " in done.stdout, done
    brokers.until(lambda: moving() == ["first"], "the empty topic to be replicated")
    cancel()

    harness.expect_failure(run("topic alter first -r 3 -c retention.ms 1d"), 2, "1d")


def test_simultaneous_commands():
    """Two commands at once do not get the same space."""
    processes = [spawn_alter(topic, "--no-wait") for topic in ("first", "second")]
    assert sorted(process.wait() for process in processes) == [0, 1]
    assert len(moving()) == 1
    cancel()


def test_explicit_reassignments():
    """The reassignments of a Kafka request must fit together."""
    partitions = [{"PartitionIndex": 0, "Replicas": [b.node]}]
    topics = [{"Name": name, "Partitions": partitions} for name in ("large", "first", "second")]
    responses = call(a, "AlterPartitionReassignments", 0, Topics=topics)["Responses"]
    results = [response["Partitions"][0] for response in responses]
    codes = [result["ErrorCode"] for result in results]
    assert codes == [INVALID_REPLICA_ASSIGNMENT, 0, INVALID_REPLICA_ASSIGNMENT], results
    assert "broker 2 would need 13 MiB" in results[2]["ErrorMessage"], results
    assert moving() == ["first"]
    cancel()


def test_partition_outgrows_disk():
    """Hints name the move that fills a disk, and end it."""
    a.busctl("topic", "alter", "first", "-r", 3, "--no-wait")
    produce("first", 20)
    a.busctl("config", "set", f"{RATE}=0")
    for broker in (b, c):
        broker.wait_problem("disk_space", text="no disk space")
        wait_hint(broker, "disk_space", f"move of first-0 to broker {broker.node}")

    cancel()
    for broker in (b, c):
        broker.wait_problem("disk_space", present=False, text="data.max.bytes in")


def test_new_broker():
    """A new broker gets only the replicas that fit."""
    global d
    for broker in (b, c):
        set_limit(broker, -1)
        broker.wait_problem("disk_space", present=False, text="(data.max.bytes)")
    a.wait_problem("broker_storage", present=False)
    a.busctl("topic", "alter", "-r", 3, "large", "first", "second")
    assert a.status()["unreplicated_topics"] == []
    assert "note:" not in run("cluster status").stdout

    d = brokers.add(SMALL)
    brokers.controller().busd.wait_for_line("broker 4 gets fewer replicas")
    brokers.until(lambda: not moving(), "the moves to end")
    assert "empty" in topics_on(d) and not {"large", "first"} & set(topics_on(d)), topics_on(d)

    done = a.busctl("cluster", "rebalance")
    assert "broker 4 gets fewer replicas" in done.stderr and "is balanced" not in done.stderr, done
    assert "data.max.bytes in" not in d.problem("disk_space")


def test_drain():
    """A drain is rejected, or if forced, waits for space."""
    harness.expect_failure(run("cluster drain 3"), 1, "broker 4 would need", "add space")

    # Giving a broker up cannot wait, so its replicas do.
    c.kill()
    brokers.wait_fenced(c)
    a.busctl("cluster", "drain", "--force", "--no-wait", c.node)
    brokers.controller().busd.wait_for_line("no other has reported enough space")
    harness.expect_failure(run("cluster rebalance --dry-run"), 1, "broker 4 would need")
    assert "large" not in topics_on(d)

    set_limit(d, -1)
    brokers.until(lambda: not topics_on(c), "the drain to end")


def test_space_vanishes():
    """The command and the other brokers name a move to a full one."""
    a.busctl("config", "set", f"{RATE}=1")
    a.busctl("topic", "create", "late", "-r", 1)
    produce("late", 3)
    alter = spawn_alter("late")
    brokers.until(lambda: moving() == ["late"], "the move to start")

    # The other brokers accept a fault after two of these timeouts.
    a.busctl("config", "set", "broker.session.timeout.ms=2000")
    set_limit(b, "16m")
    alter.wait_for_line("broker 2 is full")
    wait_hint(a, "broker_storage", "move of late-0 to broker 2")
    cancel()
    assert alter.wait() == 1
