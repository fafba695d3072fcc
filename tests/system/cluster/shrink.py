# SPDX-License-Identifier: Apache-2.0
"""Brokers with different roles are drained and removed under load, down to a cluster of one."""

import contextlib

import cluster
import cluster_load
import harness
import history
import pytest
import small_disk

INVALID_REQUEST = 42
PARTITIONS = 3
PRODUCER = ("acks=all", "enable.idempotence=true", "delivery.timeout.ms=600000")
SETTINGS = {**cluster_load.SETTINGS, "cluster.auto.rebalance": "false"}


pytestmark = pytest.mark.step

brokers = cluster.Cluster(2, settings=SETTINGS)


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global a, b, witness, edge, producer, member
    with brokers:
        a, b = brokers
        witness = brokers.add({"node.roles": "voter"})
        edge = brokers.add({"node.roles": ""})
        a.busctl("topic", "create", "t", "-p", PARTITIONS)
        producer = b.worker("stream", "t", 1, 0, *PRODUCER, "worker.pause_us=10000")
        member = b.worker("group", "t", 2, 0, *cluster_load.MEMBER, "worker.commit_ms=50")
        yield


def rejected(broker, command, *words):
    harness.expect_failure(broker.busctl(*command.split(), check=False), 1, *words)


def row_of(broker):
    return next(row for row in b.status()["brokers"] if row["id"] == broker.node)


def wait_voters(*voters):
    nodes = sorted(broker.node for broker in voters)
    brokers.until(
        lambda: [row["id"] for row in b.status()["brokers"] if row["voter"]] == nodes,
        f"the voters to be {nodes}",
    )


def wait_progress():
    for client, word in ((producer, "ack"), (member, "commit")):
        client.wait_for_lines(word, 2)


def test_roles():
    """Brokers get replicas and votes by their roles."""
    with harness.Bus(settings={"node.roles": "voter"}) as single:
        harness.expect_failure(single.run(*single.command()), 78, "a single broker needs")
    wait_voters(a, b, witness)
    assert [row["roles"] for row in b.status()["brokers"]][2:] == ["voter", "none"]
    rejected(a, "topic create three -r 3", "number of brokers, 2", "take no replicas")
    edge.busctl("topic", "create", "one", "-r", 1)
    edge.busctl("produce", "one", stdin="x\n")
    assert row_of(edge)["replicas"] == row_of(witness)["replicas"] == 0
    assert len(brokers.partition("t")["replicas"]) == 2


def test_witness_keeps_quorum():
    """With a witness, two brokers survive a crash."""
    a.kill()
    brokers.wait_fenced(a)
    wait_progress()
    rejected(b, "cluster remove 3", "another voter, broker 1, is down", "first start")
    a.settings["node.roles"] = "voter"
    harness.expect_failure(a.run(*a.command()), 78, "has replicas", "cluster drain 1")
    del a.settings["node.roles"]
    a.start()
    brokers.wait_healthy()


def test_describe_quorum():
    """DescribeQuorum lists voters and observers."""
    topics = [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]

    def has_converged():
        response = cluster_load.call(edge, "DescribeQuorum", 2, Topics=topics)
        log = response["Topics"][0]["Partitions"][0]
        assert [row["ReplicaId"] for row in log["CurrentVoters"]] == [1, 2, 3], log
        assert [row["ReplicaId"] for row in log["Observers"]] == [4], log
        ends = {row["LogEndOffset"] for row in log["CurrentVoters"] + log["Observers"]}
        return log["LeaderId"] == brokers.controller().node and ends == {log["HighWatermark"]}

    brokers.until(has_converged, "all members to have the whole log")


def test_rejections():
    """What would lose replicas is rejected, with a hint."""
    rejected(b, "cluster remove 1", "still has", "cluster drain 1")
    rejected(b, "cluster drain 1", 'topic "t" has 2 replicas', "invite", "--reduce-replicas")
    rejected(b, "cluster drain --force --reduce-replicas 1", "broker 1 is running")
    rejected(b, "cluster drain 9", "not part of the cluster")
    assert b.busctl("cluster", "drain", "x", check=False).returncode == 2
    response = cluster_load.call(edge, "UnregisterBroker", 0, BrokerId=1)
    assert response["ErrorCode"] == INVALID_REQUEST, response
    assert row_of(a)["state"] == "up"


@small_disk.needs("tmpfs")
def test_no_space():
    """A drain for which the others lack the space is rejected, with a hint."""
    with cluster.Cluster(1, settings=SETTINGS) as pair, contextlib.ExitStack() as stack:
        first, second = pair.node(1), pair.prepare()
        first.busctl("topic", "create", "large")
        first.busctl("produce", "large", stdin=("x" * 100000 + "\n") * 200)
        disk = small_disk.Disk(second.directory, "tmpfs")
        stack.callback(disk.close)
        second.data, second.token = disk.path / "data", second.directory / "token"
        second.token.write_text(first.busctl("cluster", "invite").stdout)
        second.start()
        pair.wait_healthy()
        rejected(first, "cluster drain 1", "broker 2 would need 20 MiB of disk space", "add space")


def test_cancel():
    """A draining broker gets no replicas, and a drain can be cancelled."""
    global c
    c = brokers.add()
    assert c.node == 5
    c.kill()
    brokers.wait_fenced(c)
    drain = b.spawn([b.program("busctl"), "--socket", b.socket, "cluster", "drain", 1], "busctl")
    drain.wait_for_line("broker 5 is down")
    assert row_of(a)["state"] == "draining"
    a.busctl("topic", "create", "late", "-r", 1)
    assert brokers.partition("late", via=a)["replicas"] == [2]
    b.busctl("cluster", "drain", "--cancel", 1)
    assert drain.wait() == 1 and "has been cancelled" in drain.err(), drain.tail()
    assert row_of(a)["state"] == "up"
    c.start()
    brokers.wait_healthy()


def test_drain_survives_controller():
    """A drain continues after the controller has died."""
    b.busctl("cluster", "drain", "--no-wait", 1)
    controller = brokers.controller()
    controller.kill()
    controller.start()
    brokers.until(lambda: row_of(a)["state"] == "drained", "the drain to end")
    assert sorted(brokers.partition("t", via=b)["replicas"]) == [2, 5]
    assert b.json("cluster", "drain", 1) == [{"id": 1, "state": "drained"}]
    wait_progress()


def test_removes_itself():
    """A broker removes itself and stops, and a standby gets its vote."""
    brokers.wait_healthy()
    brokers.remove(a, via=a)
    wait_voters(b, witness, c)
    harness.expect_failure(a.run(*a.command()), 78, "has been removed", "empty data directory")
    wait_progress()


def test_removed_while_down():
    """A broker that was removed while it was down is told so."""
    edge.kill()
    response = cluster_load.call(c, "UnregisterBroker", 0, BrokerId=edge.node)
    assert response["ErrorCode"] == 0, response
    brokers.brokers.remove(edge)
    harness.expect_failure(edge.run(*edge.command()), 78, "broker 4 cannot run", "been removed")


def test_down_to_one():
    """The cluster shrinks to one broker."""
    brokers.wait_healthy()
    brokers.remove(witness, via=b)
    wait_voters(b, c)
    b.busctl("topic", "alter", "t", "-c", "min.insync.replicas=2")
    b.busctl("cluster", "drain", "--reduce-replicas", 5)
    rejected(b, "cluster drain --reduce-replicas 2", "the only one that takes replicas")
    brokers.remove(c, via=b)
    brokers.wait_healthy()
    assert not b.status()["problems"]
    rejected(b, "cluster remove 2", "the only broker")
    wait_progress()


def test_single_again():
    """The last broker is a single broker, which can grow again."""
    listener, b.settings["cluster.listener"] = b.settings["cluster.listener"], ""
    for _ in range(2):
        assert b.stop() == 0
        b.start()
        b.settings["cluster.listener"] = listener
        wait_progress()
    assert brokers.add().node == 6
    wait_progress()


def test_nothing_is_lost():
    """No record was lost, duplicated or reordered."""
    assert producer.stop() == 0, producer.tail()
    history.expect_valid([producer], b.read_all("t"))
    assert member.stop() == 0, member.tail()
    read = {line for line in member.lines() if line.startswith("read")}
    assert read and read <= set(b.read_all("t"))


def test_shutdown():
    """The brokers shut down cleanly."""
    assert all(broker.stop() == 0 for broker in brokers)
