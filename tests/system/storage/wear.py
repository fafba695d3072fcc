#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What busd writes and keeps when it has little to store."""

import contextlib
import sys

import cluster
import group_member
import harness
import pytest

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import connection  # noqa: E402

SETTINGS = {
    **group_member.SETTINGS,
    "offsets.topic.num.partitions": 1,
    "flush.interval.ms": 50,
    **harness.EAGER_CHECKPOINTS,
}


def modification_times(brokers):
    times = {}
    for path in (path for broker in brokers for path in broker.data.rglob("*")):
        with contextlib.suppress(FileNotFoundError):
            times[path] = path.lstat().st_mtime_ns
    return times


@pytest.fixture(scope="module")
def brokers():
    with cluster.Cluster(3, settings=SETTINGS) as shared:
        yield shared


def test_idle_cluster(brokers):
    """Repeated commits and a memory topic write nothing to disk.

    The checkpoints of a memory topic show that time passes for the background threads."""
    bus = brokers.node(1)
    bus.busctl("topic", "create", "t")
    bus.busctl("topic", "create", "m", "-r", 1, "-c", "storage.type=memory")
    bus.busctl("produce", "t", stdin="x\n")
    member, changed = group_member.Member(bus), set()

    def checkpoints():
        paths = (p for d in bus.shm_directories() for p in d.rglob("recovery-checkpoint"))
        return [path.read_bytes() for path in paths]

    def writes_nothing():
        before = modification_times(brokers)
        for _ in range(3):
            old = checkpoints()
            member.do("commit t 0 1")
            bus.busctl("produce", "m", stdin="x\n")
            harness.until(lambda old=old: checkpoints() != old, "a checkpoint in memory")
        changed.clear()
        changed.update(before.items() ^ modification_times(brokers).items())
        return not changed

    with_records = bus.worker("produce", "m", 1, 0, "worker.pause_us=100000")
    harness.until(checkpoints, "the first checkpoint in memory")
    assert with_records.stop() == 0, with_records.tail()
    harness.until(writes_nothing, "a period without writes", detail=lambda: str(changed))
    member.end()


def test_ended_producers(brokers):
    """A producer that has closed is forgotten."""
    bus = brokers.node(1)
    bus.busctl("topic", "create", "p", "-r", 1)
    live = bus.worker("produce", "p", 1, 0, "worker.pause_us=100000")
    live.wait_for_lines("ack", 1)
    for direct in "auto", "never":
        bus.busctl("produce", "-X", f"direct={direct}", "p", stdin="x\n")
    client = connection.Client(bus.socket)

    def count_producers():
        topics = [{"Name": "p", "PartitionIndexes": [0]}]
        response = client.call("DescribeProducers", 0, Topics=topics)
        return len(response["Topics"][0]["Partitions"][0]["ActiveProducers"])

    harness.until(lambda: count_producers() == 1, "only the live producer")
    assert live.stop() == 0, live.tail()
    harness.until(lambda: count_producers() == 0, "no producer")
