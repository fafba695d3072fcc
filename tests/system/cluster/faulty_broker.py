# SPDX-License-Identifier: Apache-2.0
"""Tests the faults of a running broker that need real threads, sockets and file systems."""

import contextlib
import json
import pathlib
import socket
import sys
import tempfile

import cluster
import harness
import kafka_wire as wire
import pytest
import small_disk

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection, fixture  # noqa: E402

SETTINGS = {
    "broker.session.timeout.ms": 2000,
    "cluster.auto.rebalance": "false",
    "listeners": "127.0.0.1:0",
}
DISK_STALLED = "broker_storage", "has a disk that does not respond"
CANNOT_CONNECT = "broker_network", "cannot keep a connection"
NOT_REPLICATING = "broker_network", "gets no records to its followers"
BLOCKED = "broker_network", "cannot be reached at a listener for Kafka clients"


def problems_of(broker):
    problems = json.loads(broker.busctl("health", "-J", check=False).stdout)["problems"]
    return {p["check"]: p["message"] for p in problems}


def expect_report(brokers, fault, bad):
    """Waits until a health check of these brokers names `bad`, or with None, passes."""
    check, cause = fault

    def message(broker):
        return problems_of(broker).get(check, "")

    for broker in brokers:
        harness.until(
            lambda: f"broker {bad.node} ({bad.address}) {cause}" in message(broker)
            if bad
            else cause not in message(broker),
            f"{check} on {broker}",
            detail=lambda: message(broker),
        )


def connect_kafka_client(broker):
    """Returns a client that has had a response, or None if the broker has closed its connection."""
    address = broker.kafka()[0]
    with broker.on_host():
        client = wire.Client(address)
    try:
        client.api_versions()
    except ConnectionError:
        client.close()
        return None
    return client


def start_cluster(stack, disk):
    """Returns three brokers. The first, which is on `disk`, starts as the controller."""
    brokers = stack.enter_context(cluster.Cluster(0, hosts=True, settings=SETTINGS))
    first = brokers.prepare()
    first.data = disk.path / "data"
    first.start()
    brokers.add(wait=False)
    brokers.add()
    first.busctl("topic", "create", "t", "-p", 3, "-r", 3)
    brokers.wait_healthy()
    return brokers


@pytest.mark.needs("fsfreeze", "ip")
@small_disk.needs("ext4")
def test_frozen_leader():
    """The others continue while a leader's disk is frozen, and it returns."""
    with contextlib.ExitStack() as stack:
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        disk = small_disk.Disk(directory, "ext4", size=256 << 20)
        stack.callback(disk.close)
        brokers = start_cluster(stack, disk)
        bad, *others = brokers
        # Each partition gets a direct producer, a tunnelled one, or both.
        settings = "acks=all", "worker.pause_us=20000"
        producers = [
            host.worker("produce", "t", 3 * host.node + p, 0, f"worker.partition={p}", *settings)
            for host in others
            for p in range(3)
        ]
        for producer in producers:
            producer.wait_for_lines("ack", 1)
        kafka_client = stack.enter_context(
            harness.until(lambda: connect_kafka_client(bad), "a connection")
        )

        with disk.frozen():
            assert kafka_client.closed(), "the Kafka client got data instead of a disconnection"
            for producer in producers:
                producer.wait_for_lines("ack", 5)
            expect_report(others, DISK_STALLED, bad)

        brokers.wait_healthy()
        expect_report(brokers, DISK_STALLED, None)
        acked = set()
        for producer in producers:
            assert producer.stop() == 0 and not producer.count("fail"), producer.tail()
            rows = (line.split() for line in producer.lines() if line.startswith("ack "))
            acked |= {(p, offset, writer, number) for _, writer, number, p, offset in rows}
        read = {tuple(line.split()[1:]) for line in bad.read_all("t") if line.startswith("read ")}
        assert acked <= read, sorted(acked - read)


@pytest.mark.needs("ip")
def test_network_faults():
    """A broker that is cut off disconnects its Kafka clients; a small MTU is found."""
    with cluster.Cluster(3, hosts=True, settings=SETTINGS) as brokers:
        bad, *others = brokers
        with harness.until(lambda: connect_kafka_client(bad), "a connection") as kafka_client:
            with brokers.isolated(bad):
                assert kafka_client.closed(), "the Kafka client got data instead of a disconnection"
                harness.until(lambda: connect_kafka_client(bad), "a new connection").close()
        brokers.wait_healthy()
        # Only the keep-alives can show this, since the cluster has no records.
        brokers.limit_packets(bad, 1400)
        expect_report(others, CANNOT_CONNECT, bad)


@pytest.mark.needs("ip")
def test_switch_outage():
    """A leader is not blamed for a failed switch."""
    settings = {**SETTINGS, "replica.lag.time.max.ms": 2000}
    with cluster.Cluster(3, hosts=True, settings=settings) as brokers:
        brokers.node(1).busctl("topic", "create", "t", "-r", 3)
        brokers.wait_healthy()
        leader = brokers.leader("t")
        producer = leader.worker("produce", "t", 1, 0, "acks=1", "worker.pause_us=20000")
        producer.wait_for_lines("ack", 1)
        with brokers.isolated(leader), brokers.isolated(brokers.others(leader)[0]):
            # The leader gives up its followers long after it has found that none gets records.
            start = len(leader.busd.err())
            harness.until(lambda: "in-sync replicas" in leader.busd.err()[start:], "a proposal")
            assert leader.problem("quorum")
            expect_report([leader], NOT_REPLICATING, None)


def block_port(broker, port, action):
    rule = f"iifname eth0 tcp dport {port} tcp flags == syn {action}"
    chain = f"chain input {{ type filter hook input priority 0; {rule}; }}"
    done = broker.run("nft", "-f", "-", stdin=f"table ip kafka {{ {chain}; }}")
    assert done.returncode == 0, done.stderr


def unblock(broker):
    assert broker.run("nft", "delete table ip kafka").returncode == 0


def read_replica(leader, rack):
    """Returns the follower to which the leader of t-0 sends the consumers in a rack, or -1."""
    with leader.on_host(), connection.Client((leader.address, 9092), transport="tcp") as client:
        topic_id = fixture.named(client, "t", True)["TopicId"]
        return fixture.fetch(client, "t", topic_id, 12, RackId=str(rack))["PreferredReadReplica"]


@pytest.mark.needs("ip", "nft")
def test_blocked_listener():
    """A broker whose Kafka listener is blocked is named, and leads no longer.

    As behind NAT, no broker can reach the second listeners. Only the first ones are reported."""
    settings = {**SETTINGS, "allow.anonymous.remote": "true", "listeners": ":9092,:9093"}
    with cluster.Cluster(0, hosts=True, settings=settings) as brokers:
        for node in 1, 2, 3:
            advertised = f"{brokers.address(node)}:9092,198.51.100.{node}:9093"
            brokers.add({"advertised.listeners": advertised, "broker.rack": node}, wait=node == 3)
        bad, *others = brokers
        bad.busctl("topic", "create", "t", "-p", 3, "-r", 3)
        assert bad.node in [p["leader"] for p in bad.partitions("t")]

        block_port(bad, 9092, "drop")
        expect_report(brokers, BLOCKED, bad)
        expected = f"1 (Kafka listener PLAINTEXT://{bad.address}:9092: Connection timed out)"
        for broker in others:
            assert problems_of(broker)["broker_address"].endswith(f": {expected}")
        brokers.until(
            lambda: bad.node not in [p["leader"] for p in bad.partitions("t")], "other leaders"
        )
        assert all(len(p["isr"]) == 3 for p in bad.partitions("t"))
        leader = brokers.leader("t", other_than=bad)
        (follower,) = brokers.others(bad, leader)
        leader.busctl("produce", "t", "-p", 0, stdin="x\n")
        brokers.until(lambda: read_replica(leader, follower.node) == follower.node, "a follower")
        assert read_replica(leader, bad.node) == -1

        # A broker that has never reached the listener compares it with that of the third.
        unblock(bad)
        expect_report(brokers, BLOCKED, None)
        others[0].busd.stop()
        block_port(bad, 9092, "reject with tcp reset")
        others[0].start()
        expect_report(brokers, BLOCKED, bad)
        assert "Connection refused" in problems_of(others[0])["broker_address"]

        # A listener whose port is in use is not advertised, so its broker must report it.
        unblock(bad)
        expect_report(brokers, BLOCKED, None)
        bad.busd.stop()
        with bad.on_host(), socket.create_server(("", 9092)):
            bad.start()
        expect_report(brokers, BLOCKED, bad)
        assert "Address already in use" in problems_of(bad)["listener"]
