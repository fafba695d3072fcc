# SPDX-License-Identifier: Apache-2.0
"""A coordinator acknowledges only what all in-sync replicas have stored (F24)."""

import concurrent.futures
import contextlib
import os

import cluster
import cluster_load
import harness
import tap

from wire_client import connection, txn

OFFSETS = "__consumer_offsets"
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "leader.imbalance.check.interval.ms": 0,
    "listeners": "127.0.0.1:0",
    "flush.interval.ms": 3600000,
}
STATE_WRITE = f"after:pwrite@/topics/{OFFSETS}-0/:1+:hold"


@contextlib.contextmanager
def holding(broker, rule):
    """Blocks the calls of a broker that match a rule of the fault shim."""
    draft, armed = broker.directory / "draft", broker.directory / "armed"
    draft.write_text(rule)
    draft.rename(armed)
    try:
        yield
    finally:
        armed.unlink()


def commit(broker, group, topic, offset, **fields):
    """Returns the error code of an OffsetCommit."""
    row = {"PartitionIndex": 0, "CommittedOffset": offset, **fields}
    topics = [{"Name": topic, "Partitions": [row]}]
    request = {"GroupId": group, "GenerationIdOrMemberEpoch": -1, "Topics": topics}
    return txn.errors(cluster_load.call(broker, "OffsetCommit", 8, **request))[0]


def corrupt_commit():
    """The followers get a placeholder, so the client must commit again."""
    coordinator = brokers.leader(OFFSETS)
    segment = cluster_load.segments(coordinator, OFFSETS, 0)[-1]
    with open(segment, "r+b") as file, holding(coordinator, STATE_WRITE):
        error = pool.submit(commit, coordinator, "g", "t", 10, CommittedMetadata="victim")

        def find():
            assert not error.done(), error.result()
            return os.pread(file.fileno(), 1 << 16, 0).find(b"victim") + 1

        os.pwrite(file.fileno(), b"?", harness.until(find, "the append"))
    assert error.result() == txn.NOT_COORDINATOR, error.result()
    brokers.until(lambda: commit(brokers.leader(OFFSETS), "g", "t", 10) == 0, "the second commit")
    coordinator.kill()
    with connection.Client(brokers.leader(OFFSETS, other_than=coordinator).socket) as client:
        assert txn.stable_offset(client, "g", "t") == 10


def start_broker():
    broker = brokers.prepare()
    if broker.node > 1:
        broker.token = broker.directory / "token"
        broker.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
    broker.start(env=broker.environment(fault=STATE_WRITE, when=broker.directory / "armed"))


with cluster.Cluster(0, settings=SETTINGS) as brokers:
    pool = concurrent.futures.ThreadPoolExecutor()
    for _ in range(3):
        start_broker()
    brokers.wait_healthy()
    brokers.node(1).busctl("topic", "create", "t", "-r", 3)
    brokers.node(1).busctl("group", "reset", "g", "t", "--to", "end", "--execute")
    brokers.wait_isr(OFFSETS, brokers)
    tap.run("a commit that is corrupted before its replication fails", corrupt_commit)
tap.done()
