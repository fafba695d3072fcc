# SPDX-License-Identifier: Apache-2.0
"""The broker's limits bound what a client costs, whatever its records and settings say."""

import contextlib
import itertools
import os
import pathlib
import re
import shutil
import struct
import sys
from resource import RLIMIT_NOFILE, setrlimit

import cluster
import harness
import pytest
import scram

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches, connection, fixture, share, txn  # noqa: E402
from wire_client.fixture import NOW  # noqa: E402
from wire_client.plugin import with_bus  # noqa: E402

pytest_plugins = ["wire_client.plugin"]

TOO_LARGE, NO_SPACE, POLICY_VIOLATION, INVALID_RECORD = 10, 28, 44, 87
MIB = 1 << 20
STATE_BYTES = 2 * MIB
PARTITIONS = 50


def memory(bus, field="RssAnon"):
    status = pathlib.Path(f"/proc/{bus.busd.pid}/status").read_text()
    return int(status.split(field + ":")[1].split()[0]) * 1024


def expect_growth_below(bus, before, limit, field="RssAnon"):
    if os.environ.get("SANITIZED") != "yes":  # a sanitizer keeps freed memory for a while
        assert memory(bus, field) - before < limit, (memory(bus, field) - before, limit)


def first_error(response):
    return next(filter(None, txn.errors(response)), 0)


def exhausted_limits(bus):
    problems = bus.json("status")[0]["problems"]
    return "".join(problem["message"] for problem in problems if problem["check"] == "limits")


# ---- records ------------------------------------------------------------------------------------


def zeros_frame(size):
    """Returns a zstd frame of unknown size that demands a window of 128 MiB."""
    block = 128 << 10
    heads = [block << 3 | 2] * (size // block - 1) + [block << 3 | 3]
    return b"\x28\xb5\x2f\xfd\x00\x88" + b"".join(struct.pack("<I", head) for head in heads)


@with_bus("unix", **{"socket.request.max.bytes": 32 * MIB})
def test_decompression(bus, client):
    """Neither a topic nor a frame raises the limit of decompression."""
    fixture.create(client, "t", max_message_bytes=1 << 30)
    before = memory(bus, "VmHWM")
    bomb = batches.build([(NOW, None, b"", [])], batches.ZSTD, lambda _: zeros_frame(256 * MIB))
    error = fixture.produce(client, "t", bomb)["ErrorCode"]
    expect_growth_below(bus, before, 52 * MIB, "VmHWM")
    assert error == TOO_LARGE, error


PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def page_faults(bus):
    return int(pathlib.Path(f"/proc/{bus.busd.pid}/stat").read_text().rsplit(")")[1].split()[7])


def send_frame(client, frame):
    assert fixture.produce(client, "frames", frame)["ErrorCode"] == 0


def create_for_frames(bus, size):
    """Creates a topic, and returns a batch with one value of that size."""
    bus.busctl("topic", "create", "frames", "--memory", 5 * size)

    # The CRC would take seconds in Python, so let libbus build the batch.
    bus.busctl("produce", "frames", stdin="x" * size)
    with open(min(bus.memory_partition_dir("frames").glob("*.log")), "rb") as segment:
        head = segment.read(12)
        return head + segment.read(int.from_bytes(head[8:], "big"))


@pytest.mark.unsanitized("a sanitizer keeps freed memory for a while")
@with_bus("unix")
@pytest.mark.parametrize("size", [6 * MIB, 17 * MIB])
def test_large_frames_reuse_memory(bus, client, size):
    """A stream of large records does not fault in new memory for each."""
    frame = create_for_frames(bus, size)

    def reuses_memory():
        before = page_faults(bus)
        send_frame(client, frame)
        return page_faults(bus) - before < size / PAGE_BYTES / 10

    # The first frames fill the topic, and a pause of this test lets busd free its buffer.
    harness.until(lambda: all(reuses_memory() for _ in range(4)), "four frames without faults")


@pytest.mark.unsanitized("a sanitizer keeps freed memory for a while")
@with_bus("unix")
@pytest.mark.parametrize("sender", ["is idle", "sends small requests", "has disconnected"])
def test_large_frames_return_memory(bus, client, sender):
    """busd returns the memory for large records when their sender {sender}."""
    frame = create_for_frames(bus, 6 * MIB)
    before = memory(bus)

    # malloc() returns the first large buffer by itself, but keeps later ones.
    for _ in range(3):
        client.close()
        client.__init__(bus.address)
        send_frame(client, frame)

    def is_returned():
        if sender == "sends small requests":
            client.call("ApiVersions", 0)
        return memory(bus) - before < 3 * MIB

    if sender == "has disconnected":
        client.close()
    harness.until(is_returned, "the return of the memory")


@with_bus("unix", **{"clients.max.bytes": 32 * MIB, "client.max.bytes": 16 * MIB})
def test_large_frames_on_small_host(bus, client):
    """With the limits of a host with 64 MiB, idle buffers keep out no sender of large records."""
    frame = create_for_frames(bus, 6 * MIB)
    with contextlib.ExitStack() as stack:
        for sender in [stack.enter_context(fixture.connect(bus)) for _ in range(8)]:
            send_frame(sender, frame)


@with_bus("unix")
def test_headers(client):
    """The number of headers is limited."""

    def produce(*counts):
        body = b""
        for delta, count in enumerate(counts):
            record = b"\0\0" + batches.varint(delta) + b"\1\1" + batches.varint(count)
            body += batches.varint(len(record) + 2 * count) + record + bytes(2 * count)
        packed = batches.PACK[batches.ZSTD](body)
        batch = batches.build([(NOW, None, None, [])] * len(counts), batches.ZSTD, lambda _: packed)
        return fixture.produce(client, "t", batch)["ErrorCode"]

    fixture.create(client, "t")
    assert produce(1 << 19) == 0
    assert produce(1 << 19, 1) == produce(1 << 20) == TOO_LARGE
    assert produce((1 << 20) + 1) == INVALID_RECORD  # from the decoder that consumers use too


# ---- stored state -------------------------------------------------------------------------------

OFFSETS = [{"Name": "t", "Partitions": [{"PartitionIndex": i} for i in range(PARTITIONS)]}]


def take_id(client, name):
    return txn.Producer(client, name, txn.V1).init()


def take_partitions(client, name):
    producer = txn.Producer(client, name, txn.V1)
    topics = [{"Name": "t", "Partitions": [*range(PARTITIONS)]}]
    return producer.init() or producer.request("AddPartitionsToTxn", Topics=topics)


def take_pending_offsets(client, name):
    producer = txn.Producer(client, name, txn.V2)
    return producer.init() or producer.request("TxnOffsetCommit", GroupId=name, Topics=OFFSETS)


def take_offsets(client, name):
    request = {"GroupId": name, "GenerationIdOrMemberEpoch": -1, "Topics": OFFSETS}
    return first_error(client.call("OffsetCommit", 8, **request))


def take_share_partitions(client, name):
    topics = [{"TopicName": "t", "Partitions": OFFSETS[0]["Partitions"]}]
    return first_error(client.call("AlterShareGroupOffsets", 0, GroupId=name, Topics=topics))


# For each kind of state: the request that stores some, and whether a restart keeps its user.
STATES = {
    "transactional ids": (take_id, True),
    "the partitions of transactions": (take_partitions, True),
    "pending offsets": (take_pending_offsets, True),
    "committed offsets": (take_offsets, False),
    "share-partitions": (take_share_partitions, False),
}


@with_bus("unix", **{"metadata.map.bytes": 2 * STATE_BYTES, "log.flush.on.ack": "false"})
@pytest.mark.parametrize("kind", STATES)
def test_stored_state(bus, client, kind):
    """The memory for {kind} is limited."""
    take, keeps_user = STATES[kind]
    fixture.create(client, "t", PARTITIONS)
    assert take(client, "first") == 0
    before, names = memory(bus), map(str, itertools.count())
    while (error := take(client, next(names))) == 0:
        expect_growth_below(bus, before, STATE_BYTES * 3 // 2)  # the rest is for the snapshot
    assert error in (NO_SPACE, POLICY_VIOLATION), error
    assert "metadata.map.bytes (uid " in exhausted_limits(bus)
    fixture.restart(bus, client)
    if keeps_user:
        assert take(client, next(names)) in (NO_SPACE, POLICY_VIOLATION)
        assert "metadata.map.bytes (uid " in exhausted_limits(bus)


def test_lowered_limit():
    """State beyond a lowered limit stops only its user."""
    settings = {"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "log.flush.on.ack": "false"}
    with harness.Bus(settings=settings) as bus:
        bus.start()
        bus.busctl("config", "set", "allow.everyone.if.no.acl.found=true")
        bus.busctl("user", "add", "anna", stdin="secret-of-anna\n")
        with connection.Client(bus.socket) as client:
            fixture.create(client, "t", PARTITIONS)
            assert not any(take_partitions(client, str(i)) for i in range(50))
            bus.settings["metadata.map.bytes"] = 2 * STATE_BYTES
            fixture.restart(bus, client)
            assert take_id(client, "more") == POLICY_VIOLATION
        with connection.Client(bus.kafka()[0], transport="tcp") as anna:
            login = scram.Login("anna", "secret-of-anna")
            anna.call("SaslHandshake", 1, Mechanism="SCRAM-SHA-256")
            challenge = anna.call("SaslAuthenticate", 1, AuthBytes=login.first())["AuthBytes"]
            anna.call("SaslAuthenticate", 1, AuthBytes=login.last(challenge))
            assert take_id(anna, "anna") == take_offsets(anna, "anna") == 0
        assert f"metadata.map.bytes (uid {os.getuid()}: " in exhausted_limits(bus)


@with_bus("unix", **{"groups.max.bytes": 65536, "group.share.auto.offset.reset": "earliest"})
def test_record_locks(bus, client):
    """The memory for record locks is limited."""
    topic_id = fixture.create(client, "t")
    share.send(client, "t", *[b""] * 2000)
    workers = [share.Worker(client, group, topic_id) for group in "ab"]
    for worker in workers:
        assert share.heartbeat(client, worker.group, worker.member, topics=["t"])["ErrorCode"] == 0
    assert [len(worker.take(2000)) for worker in workers] == [65536 * 3 // 4 // 40, 8]
    assert "record locks" in exhausted_limits(bus)
    assert workers[0].ack(share.batch(0, 999, share.ACCEPT)) == 0
    assert len(workers[1].take(500)) == 500


@with_bus("unix", **{"metadata.map.bytes": 16 * MIB})
def test_producer_ids(bus, client):
    """The memory for producer ids is limited."""

    def produce(producer, partitions):
        header = {"ProducerId": first + producer, "ProducerEpoch": 0, "BaseSequence": 0}
        batch = batches.build([(NOW, None, b"", [])], **header)
        rows = [{"Index": i, "Records": batch} for i in partitions]
        topics = [{"Name": "t", "PartitionData": rows}]
        response = client.call("Produce", 8, Acks=1, TopicData=topics)
        assert first_error(response) == 0, response

    def count_producers():
        topics = [{"Name": "t", "PartitionIndexes": [*range(21)]}]
        rows = client.call("DescribeProducers", 0, Topics=topics)["Topics"][0]["Partitions"]
        return [len(row["ActiveProducers"]) for row in rows]

    fixture.create(client, "t", 21)
    first = client.call("InitProducerId", 1, TransactionalId=None)["ProducerId"] & ~1023
    for producer in range(900):
        produce(producer, range(21 if producer < 100 else 20))
    for _ in range(2):
        count_producers()  # loads all partitions
        counts = count_producers()
        assert sum(counts) <= 4 * MIB // 256 and counts[20] == 100, counts
        assert "idempotent producers" in exhausted_limits(bus), counts
        fixture.restart(bus, client)


# ---- settings -----------------------------------------------------------------------------------


def configs(settings):
    return [{"Name": name, "Value": str(value)} for name, value in settings.items()]


def create(client, names, settings):
    """Creates the topics with one request, and returns the number that were accepted."""
    topic = {"NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs(settings)}
    codes = txn.errors(client.call("CreateTopics", 4, Topics=[{"Name": n, **topic} for n in names]))
    assert set(codes) <= {0, POLICY_VIOLATION}, codes
    return codes.count(0)


def alter(client, kind, name, settings):
    resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs(settings)}
    return first_error(client.call("IncrementalAlterConfigs", 1, Resources=[resource]))


@pytest.fixture
def restricted():
    """A bus, and a client that has rights only on topics and groups."""
    settings = {"listeners": "127.0.0.1:0", "allow.everyone.if.no.acl.found": "false"}
    with harness.Bus(settings={**settings, "groups.max": 20}) as bus:
        bus.start()
        for resource in "--topic", "--group":
            bus.busctl("acl", "add", "ANONYMOUS", resource, "*", "-o", "all")
        with connection.Client(bus.kafka()[0], transport="tcp") as client:
            yield bus, client
        assert bus.stop() == 0, bus.busd.tail()


def test_memory_topics(restricted):
    """The memory topics of a user are limited."""
    bus, client = restricted
    unbounded = {"storage.type": "memory", "segment.bytes": MIB}
    quarter = {**unbounded, "retention.bytes": shutil.disk_usage("/dev/shm").total // 4}
    assert create(client, "a", unbounded) == 0
    bus.busctl("topic", "create", "exempt", "-c", "storage.type=memory")
    assert create(client, "abcd", quarter) == 2
    for change in {"retention.bytes": -1}, {"cleanup.policy": "compact"}:
        assert alter(client, 2, "a", change) == POLICY_VIOLATION
    more = [{"Name": "a", "Count": 2, "Assignments": None}]
    assert first_error(client.call("CreatePartitions", 2, Topics=more)) == POLICY_VIOLATION
    assert alter(client, 2, "a", {"retention.ms": 1000}) == 0
    bus.busctl("topic", "delete", "a", "--yes")
    assert create(client, "cd", quarter) == 1
    for names, accepted in ("ef", 1), ("gh", 0):
        bus.kill()
        bus.start()
        with connection.Client(bus.kafka()[0], transport="tcp") as again:
            assert create(again, names, quarter) == accepted


LARGE_SEGMENTS = {"storage.type": "memory", "retention.bytes": 1, "max.message.bytes": 8 * MIB}


def remaining_memory(client):
    topic = {"Name": "unbounded", "NumPartitions": 1, "ReplicationFactor": 1}
    topics = [{**topic, "Configs": configs({"storage.type": "memory"})}]
    message = client.call("CreateTopics", 4, Topics=topics)["Topics"][0]["ErrorMessage"]
    return int(re.search(r"only (\d+) more", message)[1])


def test_shrunk_topic(restricted):
    """A memory topic costs what it still occupies."""
    bus, client = restricted
    before, size = remaining_memory(client), 6 * MIB
    assert create(client, "t", LARGE_SEGMENTS)
    batch = batches.build([(NOW, None, bytes(size), [])])
    assert fixture.produce(client, "t", batch)["ErrorCode"] == 0
    assert alter(client, 2, "t", {"max.message.bytes": 1000}) == 0
    assert before - remaining_memory(client) >= size
    bus.kill()
    bus.start()
    with connection.Client(bus.kafka()[0], transport="tcp") as again:
        assert before - remaining_memory(again) >= size * 3 // 4
        bus.busctl("topic", "delete", "t", "--yes")
        assert remaining_memory(again) == before


def test_shrinking_in_cluster():
    """A user cannot shrink a topic that a broker cannot measure."""
    settings = {"listeners": "127.0.0.1:0", "allow.everyone.if.no.acl.found": "false"}
    with cluster.Cluster(2, settings=settings) as (a, _):
        a.busctl("acl", "add", "ANONYMOUS", "--topic", "*", "-o", "all")
        with connection.Client(a.kafka()[0], transport="tcp") as client:
            assert create(client, "t", {**LARGE_SEGMENTS, "segment.bytes": 16 * MIB})
            assert alter(client, 2, "t", {"max.message.bytes": 1000}) == POLICY_VIOLATION
            assert alter(client, 2, "t", {"retention.ms": 1000}) == 0
        a.busctl("config", "set", "-t", "t", "max.message.bytes=1000")


def test_concurrent_growth(restricted):
    """Two requests that enlarge one memory topic cannot exceed the limit."""
    bus, client = restricted
    size = shutil.disk_usage("/dev/shm").total // 32
    assert create(
        client, "t", {"storage.type": "memory", "segment.bytes": MIB, "retention.bytes": size}
    )
    larger = {
        "ResourceType": 2,
        "ResourceName": "t",
        "Configs": configs({"retention.bytes": 6 * size}),
    }
    with connection.Client(bus.kafka()[0], transport="tcp") as other:
        other.call("ApiVersions", 0)
        with bus.paused():
            client.send("IncrementalAlterConfigs", 1, Resources=[larger])
            other.send(
                "CreatePartitions", 2, Topics=[{"Name": "t", "Count": 6, "Assignments": None}]
            )
        assert {first_error(each.receive()) for each in (client, other)} == {0, POLICY_VIOLATION}


def test_group_settings(restricted):
    """The number of groups with settings is limited."""
    _, client = restricted
    change = {"share.delivery.count.limit": 2}
    codes = [alter(client, share.GROUP_RESOURCE, f"g{i}", change) for i in (*range(14), 0)]
    assert codes == [0] * 13 + [POLICY_VIOLATION, 0], codes


# ---- descriptors --------------------------------------------------------------------------------

OPEN_FILES = 256


def write_and_read(client, partitions):
    batch = batches.build([(NOW, None, b"x", [])])
    for i in range(partitions):
        assert fixture.produce(client, "t", batch, partition=i, acks=-1)["ErrorCode"] == 0, i
    unread = set(range(partitions))
    while unread:
        rows = [{"Partition": i, "PartitionMaxBytes": MIB} for i in unread]
        response = client.call(
            "Fetch", 4, ReplicaId=-1, Topics=[{"Topic": "t", "Partitions": rows}]
        )
        assert first_error(response) == 0, response
        rows = response["Responses"][0]["Partitions"]
        read = {row["PartitionIndex"] for row in rows if row["Records"]}
        assert read, response
        unread -= read


def limit_open_files():
    setrlimit(RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))


def test_descriptors():
    """busd can have more open partitions than descriptors."""
    partitions = OPEN_FILES + 20
    with harness.Bus(settings={"listeners": "127.0.0.1:0"}) as bus, contextlib.ExitStack() as stack:
        bus.start(preexec=limit_open_files)
        bus.busctl("topic", "create", "t", "-p", partitions, "-c", "segment.preallocate.bytes=64k")
        for i in range(OPEN_FILES // 6):
            client = stack.enter_context(connection.Client(bus.kafka()[0], transport="tcp"))
            client.call("ApiVersions", 0)
            if i == 0:
                write_and_read(client, partitions)
        assert bus.busctl("consume", "-e", "t").stdout.split() == ["x"] * partitions
        large = batches.build([(NOW, None, bytes(MIB // 2), [])])  # written with pwritev()
        assert fixture.produce(client, "t", large, partition=partitions - 1)["ErrorCode"] == 0
        assert bus.stop() == 0, bus.busd.tail()
        assert "Too many open files" not in bus.busd.out(), bus.busd.tail()
