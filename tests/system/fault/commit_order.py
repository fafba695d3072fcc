# SPDX-License-Identifier: Apache-2.0
"""Nothing is confirmed before all in-sync replicas have stored it, and the records to which it
refers. No background flush runs here, and one replica flushes slowly."""

import concurrent.futures
import contextlib
import itertools
import os

import cluster
import cluster_load
import harness
import pytest
import wire_member

from wire_client import batches, connection, fixture, share, txn

OFFSETS = "__consumer_offsets"
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "leader.imbalance.check.interval.ms": 0,
    "group.initial.rebalance.delay.ms": 0,
    "listeners": "127.0.0.1:0",
    "flush.interval.ms": 3600000,
}
STATE_WRITE = f"after:pwrite@/topics/{OFFSETS}-0/:1+:hold"
SOURCE_WRITE = "after:pwrite@/topics/source:1+:hold"
SLOW_FLUSH = "before:fdatasync@/topics/source:1+:delay:300"
HUNG_FLUSH = "before:fdatasync@/topics/source:1+:hold"
UNCOMMITTED, COMMITTED, DURABLE = range(3)
ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID, TRANSACTION_ABORTABLE = 22, 25, 120
numbers = itertools.count()

# The cluster that all cases share. running_cluster() sets these.
brokers = coordinator = first = second = clients = pool = None


@contextlib.contextmanager
def fault(broker, rule):
    """Applies a rule of the fault shim to a broker."""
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


def connect(broker, tcp=False):
    return clients.enter_context(connection.Client(broker.kafka()[0] if tcp else broker.socket))


def start(broker):
    rules = ";".join((STATE_WRITE, SOURCE_WRITE, SLOW_FLUSH, HUNG_FLUSH))
    broker.start(env=broker.environment(fault=rules, when=broker.directory / "armed"))


def add_broker():
    broker = brokers.prepare()
    if broker.node > 1:
        broker.token = broker.directory / "token"
        broker.token.write_text(brokers.node(1).busctl("cluster", "invite").stdout)
    start(broker)


@pytest.fixture(scope="module", autouse=True)
def running_cluster():
    global brokers, coordinator, first, second, clients, pool
    with cluster.Cluster(0, settings=SETTINGS) as brokers, contextlib.ExitStack() as clients:
        pool = concurrent.futures.ThreadPoolExecutor()
        for _ in range(3):
            add_broker()
        brokers.wait_healthy()
        brokers.node(1).busctl("topic", "create", "t", "-r", 3)
        brokers.node(1).busctl("group", "reset", "g", "t", "--to", "end", "--execute")
        brokers.wait_isr(OFFSETS, brokers)
        coordinator = brokers.leader(OFFSETS)
        first, second = brokers.others(coordinator)
        yield


class Source:
    """A topic, and a group of the same name. Its first replica leads, and its last one is slow."""

    def __init__(self, *replicas):
        self.name, self.leader, self.slow = f"source{next(numbers)}", replicas[0], replicas[-1]
        self.client = connect(self.leader)
        assignment = {"PartitionIndex": 0, "BrokerIds": [broker.node for broker in replicas]}
        topic = {"Name": self.name, "NumPartitions": -1, "ReplicationFactor": -1}
        topic["Assignments"] = [assignment]
        response = self.client.call("CreateTopics", 7, Topics=[topic], timeoutMs=60000)
        self.id = response["Topics"][0]["TopicId"]
        self.leader.on_topic_created(self.name)
        harness.until(lambda: self.end(DURABLE) == 0, "the leader")

    def end(self, level, client=None):
        row = {"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -1}
        request = {"IsolationLevel": level, "Topics": [{"Name": self.name, "Partitions": [row]}]}
        response = (client or self.client).call("ListOffsets", 7, ReplicaId=-1, **request)
        return response["Topics"][0]["Partitions"][0]["Offset"]

    def append(self):
        """Makes a record visible but not durable, and returns the offset after it."""
        batch = batches.build([(fixture.NOW, None, b"record", [])])
        end = fixture.produce(self.client, self.name, batch)["BaseOffset"] + 1
        harness.until(lambda: self.end(UNCOMMITTED) == end, "the high watermark")
        assert self.end(DURABLE) < end
        return end

    @contextlib.contextmanager
    def must_flush(self):
        """Appends a record, which must be durable as soon as the block ends."""
        end = self.append()
        with fault(self.slow, SLOW_FLUSH):
            yield end
            assert self.end(DURABLE) == end

    def fetch(self, client, level, offset, wait_ms=0):
        options = {"IsolationLevel": level, "MinBytes": 1, "MaxWaitMs": wait_ms}
        row = txn.fetch(client, self.name, offset=offset, **options)
        assert row["ErrorCode"] == 0, row
        return row


def test_kafka_consumers():
    """A Kafka consumer with read_committed requests a flush and waits."""
    for source in Source(first), Source(first, second):
        for broker in {source.leader, source.slow}:
            with source.must_flush() as end:
                assert source.fetch(connect(broker, tcp=True), COMMITTED, end - 1, 30000)["Records"]
        kafka = connect(first, tcp=True)
        with source.must_flush() as end:
            harness.until(lambda: source.end(COMMITTED, kafka) == end, "the end offset")


def test_hung_flush():
    """Other consumers wait for no flush."""
    source, kafka = Source(first), connect(first, tcp=True)
    source.append()
    with fault(first, HUNG_FLUSH):
        row = source.fetch(kafka, COMMITTED, 0)
        assert (row["Records"], row["LastStableOffset"]) == (b"", 1), row
        assert source.end(COMMITTED, kafka) == 0
        assert source.fetch(kafka, UNCOMMITTED, 0)["Records"]
        assert source.fetch(source.client, COMMITTED, 0)["Records"]
        assert source.end(COMMITTED) == 1


def test_offset_commits():
    """An offset is confirmed after its records, on any broker."""
    producer = txn.start(connect(coordinator), "offsets", txn.V2)
    for source in Source(coordinator, first), Source(first), Source(first, second):
        with source.must_flush() as end:
            assert commit(coordinator, source.name, source.name, end) == 0
        with source.must_flush() as end:
            producer.send_offset(source.name, source.name, end)
        assert producer.commit() == 0


def test_live_reset():
    """A commit that waits for its records cannot overwrite a live reset from another broker."""
    source = Source(first)
    name = source.name
    member = wire_member.Member(coordinator, "member", name, name, session_ms=60000)
    member.start_join()
    assert member.read_join()[0] == 0
    member.send_sync({member.id: ""})
    assert member.read_sync() == 0

    end = source.append()
    with fault(first, HUNG_FLUSH):
        parked = pool.submit(member.commit, end)
        second.busctl("group", "reset", name, name, "--to", "beginning", "--live", "--execute")
    assert parked.result() == UNKNOWN_MEMBER_ID
    assert member.committed() == 0


def test_jobs():
    """A job is delivered before its flush, and confirmed after it."""
    for source in Source(first), Source(first, second):
        share.configure(source.client, source.name, share_auto_offset_reset="earliest")
        joined = share.heartbeat(connect(coordinator), source.name, "w", topics=[source.name])
        assert joined["ErrorCode"] == 0, joined
        worker = share.Worker(connect(first), source.name, source.id)
        for result in share.ACCEPT, share.REJECT:
            with source.must_flush() as end:
                assert harness.until(worker.take, "the job") == [(end - 1, b"record", 1)]
                assert source.end(DURABLE) < end
                assert worker.ack(share.batch(end - 1, end - 1, result)) == 0


def test_lost_records():
    """An offset of lost records is corrected, or aborts its transaction."""
    source = Source(first)
    name = source.name
    assert commit(coordinator, name, name, source.append()) == 0
    segment = cluster_load.segments(first, name, 0)[-1]
    flushed = segment.read_bytes()
    end = source.append()
    first.kill()
    assert commit(coordinator, "without-leader", name, end) == 0
    segment.write_bytes(flushed)
    first.remove_shared_memory()
    start(first)
    brokers.wait_healthy()
    source.client = connect(first)
    harness.until(lambda: source.end(UNCOMMITTED) == end - 1, "the shorter log")
    client = connect(coordinator)
    harness.until(lambda: txn.stable_offset(client, "without-leader", name) == end - 1, "the loss")

    member = wire_member.Member(coordinator, "member", name, name, session_ms=60000)
    member.start_join()
    assert member.read_join()[0] == 0
    member.send_sync({member.id: ""})
    assert member.read_sync() == member.commit(end) == 0  # without an epoch
    assert source.append() == end
    assert txn.stable_offset(client, name, name) == end - 1

    row = {"PartitionIndex": 0, "CommittedOffset": end, "CommittedLeaderEpoch": 0}
    request = {"GroupId": "pipeline", "Topics": [{"Name": name, "Partitions": [row]}]}
    for version, error in (3, ILLEGAL_GENERATION), (4, TRANSACTION_ABORTABLE):
        producer = txn.start(client, "pipeline", {**txn.V1, "TxnOffsetCommit": version})
        assert producer.add_group("pipeline") == 0
        assert producer.request("TxnOffsetCommit", **request) == error, producer.response
        assert producer.abort() == 0


def test_too_few_replicas():
    """A partition that cannot commit is still read to its end."""
    source = Source(first, second)
    first.busctl("topic", "alter", source.name, "-c", "min.insync.replicas=2")
    source.append()
    second.kill()
    brokers.wait_isr(source.name, [first])
    assert source.fetch(connect(first, tcp=True), COMMITTED, 0, 30000)["Records"]
    start(second)
    brokers.wait_healthy()


def corrupt_victim(file, request):
    """Waits until a pending request has written "victim" to a segment, and changes one letter."""

    def find():
        assert not request.done(), request.result()
        return os.pread(file.fileno(), 1 << 16, 0).find(b"victim") + 1

    os.pwrite(file.fileno(), b"?", harness.until(find, "the append"))


def test_corrupt_batch():
    """A batch that is corrupted before its replication can be sent again.

    The leader's producer state has the batch, but its followers get a placeholder."""
    source = Source(first, second)
    value = b"victim".ljust(70000)  # so large that busd appends it with a system call
    producer = {"ProducerId": 7, "ProducerEpoch": 0, "BaseSequence": 0}
    batch = batches.build([(fixture.NOW, None, value, [])], **producer)
    offset = source.append()

    def send():
        return fixture.produce(source.client, source.name, batch, acks=-1)

    segment = cluster_load.segments(first, source.name, 0)[-1]
    with open(segment, "r+b") as file, fault(first, SOURCE_WRITE):
        response = pool.submit(send)
        corrupt_victim(file, response)
    assert "corrupted" in response.result()["ErrorMessage"], response.result()
    retry = send()
    assert (retry["ErrorCode"], retry["BaseOffset"]) == (0, offset + 1), retry


def test_corrupt_commit():
    """A commit that is corrupted before its replication fails.

    The followers get a placeholder, so the client must commit again."""
    segment = cluster_load.segments(coordinator, OFFSETS, 0)[-1]
    with open(segment, "r+b") as file, fault(coordinator, STATE_WRITE):
        error = pool.submit(commit, coordinator, "g", "t", 10, CommittedMetadata="victim")
        corrupt_victim(file, error)
    assert error.result() == txn.NOT_COORDINATOR, error.result()
    brokers.until(lambda: commit(brokers.leader(OFFSETS), "g", "t", 10) == 0, "the second commit")
    coordinator.kill()
    with connection.Client(brokers.leader(OFFSETS, other_than=coordinator).socket) as client:
        assert txn.stable_offset(client, "g", "t") == 10
