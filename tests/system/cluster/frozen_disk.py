# SPDX-License-Identifier: Apache-2.0
"""Freezes the file system of one broker, so that its threads really block in the kernel."""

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


def stall_reported(broker):
    problems = json.loads(broker.busctl("health", "-J", check=False).stdout)["problems"]
    return next((p["message"] for p in problems if p["check"] == "broker_disk_stalled"), None)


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
            broker.worker("produce", "t", 3 * broker.node + p, 0, f"worker.partition={p}", *settings)
            for broker in others
            for p in range(3)
        ]
        for producer in producers:
            producer.wait_for_lines("ack", 1)
        address = bad.kafka()[0]
        with bad.on_host():
            kafka_client = stack.enter_context(wire.Client(address))
        kafka_client.api_versions()

        with disk.frozen():
            assert kafka_client.closed(), "the Kafka client got data instead of a disconnection"
            for producer in producers:
                producer.wait_for_lines("ack", 5)
            for broker in others:
                message = harness.until(lambda: stall_reported(broker), f"a report by {broker}")
                assert f"1 ({bad.address})" in message, message

        brokers.wait_healthy()
        for broker in brokers:
            harness.until(lambda: not stall_reported(broker), f"the report of {broker} to end")
        acked = set()
        for producer in producers:
            assert producer.stop() == 0 and not producer.count("fail"), producer.tail()
            rows = (line.split() for line in producer.lines() if line.startswith("ack "))
            acked |= {(p, offset, writer, number) for _, writer, number, p, offset in rows}
        read = {tuple(line.split()[1:]) for line in bad.read_all("t") if line.startswith("read ")}
        assert acked <= read, sorted(acked - read)


def main():
    name = "the others continue while a leader's disk is frozen, and it returns"
    tap.run(name, frozen_leader, needs=["fsfreeze", "ip"])
    tap.done()


main()
