# SPDX-License-Identifier: Apache-2.0
"""Tests the faults of a running broker that need real threads, sockets and file systems."""

import contextlib
import json
import pathlib
import tempfile

import cluster
import harness
import kafka_wire as wire
import small_disk
import tap

SETTINGS = {
    "broker.session.timeout.ms": 2000,
    "cluster.auto.rebalance": "false",
    "listeners": "127.0.0.1:0",
}


def expect_report(brokers, check, bad):
    """Waits until a health check of these brokers names `bad`, or with None, passes."""

    def message(broker):
        problems = json.loads(broker.busctl("health", "-J", check=False).stdout)["problems"]
        return next((p["message"] for p in problems if p["check"] == check), "")

    for broker in brokers:
        harness.until(
            lambda: f"broker {bad.node} ({bad.address})" in message(broker)
            if bad
            else not message(broker),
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


def frozen_leader():
    if small_disk.skip_reason("ext4"):
        raise tap.Skip(small_disk.skip_reason("ext4"))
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
            expect_report(others, "broker_disk_stalled", bad)

        brokers.wait_healthy()
        expect_report(brokers, "broker_disk_stalled", None)
        acked = set()
        for producer in producers:
            assert producer.stop() == 0 and not producer.count("fail"), producer.tail()
            rows = (line.split() for line in producer.lines() if line.startswith("ack "))
            acked |= {(p, offset, writer, number) for _, writer, number, p, offset in rows}
        read = {tuple(line.split()[1:]) for line in bad.read_all("t") if line.startswith("read ")}
        assert acked <= read, sorted(acked - read)


def network_faults():
    with cluster.Cluster(3, hosts=True, settings=SETTINGS) as brokers:
        bad, *others = brokers
        with harness.until(lambda: connect_kafka_client(bad), "a connection") as kafka_client:
            with brokers.isolated(bad):
                assert kafka_client.closed(), "the Kafka client got data instead of a disconnection"
                harness.until(lambda: connect_kafka_client(bad), "a new connection").close()
        brokers.wait_healthy()
        # Only the keep-alives can show this, since the cluster has no records.
        brokers.limit_packets(bad, 1400)
        expect_report(others, "broker_cannot_connect", bad)


def main():
    name = "the others continue while a leader's disk is frozen, and it returns"
    tap.run(name, frozen_leader, needs=["fsfreeze", "ip"])
    name = "a broker that is cut off disconnects its Kafka clients; a small MTU is found"
    tap.run(name, network_faults, needs=["ip"])
    tap.done()


main()
