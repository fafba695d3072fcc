# SPDX-License-Identifier: Apache-2.0
"""What a move or a lost quorum means for a client whose own broker stays up."""

import sys

import cluster
import harness
import pytest
from cluster_load import call

sys.path.insert(0, str(harness.SOURCE / "tests/system/table"))
import table_client  # noqa: E402

TABLE_CLIENT = harness.BUILD / "tests/system/table/table_client"
BUSCTL = harness.BUILD / "tools/busctl/busctl"


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings={"cluster.auto.rebalance": "false"}) as shared:
        yield shared


def move(brokers, topic, replicas):
    first = brokers.node(1)
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]
    call(first, "AlterPartitionReassignments", 0, Topics=topics)

    def has_moved():
        row = brokers.partition(topic, via=first)
        is_moving = call(first, "ListPartitionReassignments", 0, Topics=None)["Topics"]
        return not is_moving and row["replicas"] == replicas and row["leader"] == replicas[0]

    brokers.until(has_moved, f"the move of {topic} to {replicas}")


def open_table(brokers, name, replicas):
    first = brokers.node(1)
    first.busctl("table", "create", name, "-r", 1)
    move(brokers, name, replicas)

    table = table_client.Client(first, TABLE_CLIENT, name)
    table.call("put", "valve", "open")
    wait_connected(table, True)
    return table


def wait_connected(table, expected):
    def is_as_expected():
        assert table.get("valve") == "open"
        return table.call("connected") == expected

    harness.until(is_as_expected, f"connected to be {expected} for {table}")


def test_former_leader_serves_readers(brokers):
    """A connection that has written on the former leader goes on reading there in place."""
    table = open_table(brokers, "former", [1, 2, 3])
    move(brokers, "former", [2, 1, 3])
    records = "".join(f"key{i}:{'x' * 100_000}\n" for i in range(30))
    brokers.node(2).busctl("produce", "--key-delimiter", ":", "former", stdin=records)

    table.sync()
    assert table.call("count") == 31
    assert "fetching from the leader" not in table.process.err()


def test_moving_follower(brokers):
    """After the move of a follower, the leader does not wait in vain for an idle server."""
    first = brokers.node(1)
    server = first.spawn([BUSCTL, "--socket", first.socket, "reply", "echo", "--", "cat"], "server")
    request = "request", "-t", "60s", "echo", "x"
    harness.until(lambda: first.busctl(*request, check=False).returncode == 0, "the server")

    leader = brokers.leader("echo")
    for follower in brokers.others(leader) * 3:
        move(brokers, "echo", [leader.node, follower.node])
        first.busctl(*request)
        assert "a worker that has not returned" not in leader.busd.err()
    assert server.stop() == 0


def test_tables_without_quorum(brokers):
    """On a host that has lost its cluster, a table is not connected and cannot sync, even on its
    leader. One that has its only replica there is not affected."""
    first, *others = brokers
    leading = open_table(brokers, "leading", [1, 2, 3])
    following = open_table(brokers, "following", [2, 1, 3])
    remote = open_table(brokers, "remote", [2, 3])
    local = open_table(brokers, "local", [1])
    first.busctl("config", "set", "broker.session.timeout.ms=3000")

    with others[0].paused(), others[1].paused():
        for table in leading, following, remote:
            wait_connected(table, False)
        with pytest.raises(table_client.Failure, match="cannot sync"):
            leading.call("sync", 100)

        local.sync()
        assert local.call("connected")
        assert first.busctl("table", "get", "leading", "valve").stdout.strip() == "open"

    brokers.wait_healthy()
    for table in leading, following, remote:
        wait_connected(table, True)
        table.sync()
