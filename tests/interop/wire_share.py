# SPDX-License-Identifier: Apache-2.0
"""Tests share groups on one broker, in every version that busd advertises."""

import random
import time

import harness
import pytest

import wire_client
from wire_client import batches, fixture, share, txn
from wire_client.fixture import connect, each_version, expect_equal, expect_fields
from wire_client.plugin import with_bus
from wire_client.share import ACCEPT, CLOSE, GAP, REJECT, RELEASE, RENEW, batch, heartbeat

pytest_plugins = ["wire_client.plugin"]

UNKNOWN_TOPIC_OR_PARTITION, CORRUPT_MESSAGE, UNKNOWN_MEMBER_ID, INVALID_REQUEST = 3, 2, 25, 42
TOPIC_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED = 29, 30
KAFKA_STORAGE_ERROR, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND, GROUP_MAX_SIZE_REACHED = 56, 68, 69, 81
UNKNOWN_TOPIC_ID, FENCED_MEMBER_EPOCH, INVALID_RECORD_STATE = 100, 110, 121
SESSION_NOT_FOUND, INVALID_SESSION_EPOCH, SESSION_LIMIT_REACHED = 122, 123, 133


class Queue:
    """A topic and a share group of the same name, with the member m, which starts at offset 0."""

    def __init__(self, bus, client, name, partitions=1, **settings):
        self.bus, self.client, self.name = bus, client, name
        self.id = fixture.create(client, name, partitions)
        self.partitions = range(partitions)
        share.configure(client, name, **{"share_auto_offset_reset": "earliest", **settings})
        expect_fields(heartbeat(client, name, "m", topics=[name]), {"ErrorCode": 0})

    def send(self, *values, **options):
        return share.send(self.client, self.name, *values, **options)

    def worker(self, **options):
        return share.Worker(connect(self.bus), self.name, self.id, self.partitions, **options)

    def offsets(self, partition=0):
        return share.offsets(self.client, self.name, self.name, partition)

    def wait_start(self, offset, partition=0):
        def has_it():
            return self.offsets(partition)["StartOffset"] == offset

        harness.until(has_it, f"the start offset {offset}", detail=lambda: str(self.offsets()))


def describe(client, group):
    return client.call("ShareGroupDescribe", 1, GroupIds=[group])["Groups"][0]


def delete_group(client, group):
    return client.call("DeleteGroups", 2, GroupsNames=[group])["Results"][0]["ErrorCode"]


# ---- members ------------------------------------------------------------------------------------


@with_bus(**{"group.max.size": 2})
def test_members(bus, client):
    """Every member is assigned all partitions of its topics."""
    topic_id = fixture.create(client, "t", 2)
    assigned = {"TopicPartitions": [{"TopicId": topic_id, "Partitions": [0, 1]}]}
    for _, own in each_version(bus, "ShareGroupHeartbeat"):
        first = heartbeat(own, "g", "a", topics=["t", "later", "t"], RackId="r")
        expect_fields(first, {"ErrorCode": 0, "MemberId": "a", "Assignment": assigned})
    expect_fields(heartbeat(client, "g", "b", topics=["t"]), {"Assignment": assigned})
    epoch = first["MemberEpoch"]
    expect_fields(heartbeat(client, "g", "a", epoch), {"MemberEpoch": epoch, "Assignment": None})
    later = {"TopicId": fixture.create(client, "later"), "Partitions": [0]}
    for _ in range(2):  # the second time, as after a lost response
        grown = heartbeat(client, "g", "a", epoch)
        expect_equal(grown["Assignment"]["TopicPartitions"], [later, *assigned["TopicPartitions"]])
    assert grown["MemberEpoch"] > epoch and grown["HeartbeatIntervalMs"] > 0, grown
    for error, *request in (
        (FENCED_MEMBER_EPOCH, "g", "a", 99),
        (UNKNOWN_MEMBER_ID, "g", "c", 1),
        (UNKNOWN_MEMBER_ID, "none", "a", 1),
        (GROUP_MAX_SIZE_REACHED, "g", "c", 0, ["t"]),
        (INVALID_REQUEST, "g", "c", 0, []),
        (INVALID_REQUEST, "g", "", 0, ["t"]),
        (INVALID_REQUEST, "g", "a", -2),
    ):
        response = heartbeat(client, *request)
        assert response["ErrorCode"] == error and response["ErrorMessage"], (request, response)
    bus.busd.wait_for_line("rejected ShareGroupHeartbeat request from .*MemberId")
    for _, own in each_version(bus, "ShareGroupDescribe"):
        group = describe(own, "g")
        expect_fields(group, {"ErrorCode": 0, "GroupState": "Stable", "AssignorName": "simple"})
        member = next(m for m in group["Members"] if m["MemberId"] == "a")
        expect_fields(member, {"RackId": "r", "SubscribedTopicNames": ["later", "t"]})
        expect_equal(member["Assignment"]["TopicPartitions"][0], {**later, "TopicName": "later"})
    share.configure(client, "g", share_session_timeout_ms=100)
    heartbeat(client, "g", "a", grown["MemberEpoch"])
    harness.until(lambda: len(describe(client, "g")["Members"]) == 1, "the session to expire")


@with_bus()
def test_group_types(client):
    """A group id has one type."""
    fixture.create(client, "t")
    offsets = [{"Name": "t", "Partitions": [{"PartitionIndex": 0}]}]

    def commit(group):
        request = {"GroupId": group, "GenerationIdOrMemberEpoch": -1, "Topics": offsets}
        return client.call("OffsetCommit", 9, **request)["Topics"][0]["Partitions"][0]["ErrorCode"]

    assert commit("plain") == heartbeat(client, "shared", "a", topics=["t"])["ErrorCode"] == 0
    assert heartbeat(client, "plain", "a", topics=["t"])["ErrorCode"] == GROUP_ID_NOT_FOUND
    assert commit("shared") == describe(client, "plain")["ErrorCode"] == GROUP_ID_NOT_FOUND
    (listed,) = client.call("ListGroups", 5, TypesFilter=["Share"])["Groups"]
    expect_fields(listed, {"GroupId": "shared", "ProtocolType": "share", "GroupState": "Stable"})
    assert delete_group(client, "shared") == NON_EMPTY_GROUP
    heartbeat(client, "shared", "a", CLOSE)
    assert delete_group(client, "shared") == commit("shared") == 0


# ---- deliveries ---------------------------------------------------------------------------------


@with_bus()
def test_acknowledgements(bus, client):
    """Acknowledgements apply all or not at all."""
    for version, own in each_version(bus, "ShareFetch"):
        queue = Queue(bus, client, f"t{version}{own.unknown_tags}")
        queue.send(b"a", b"b", b"c", b"d", compression=batches.GZIP)
        queue.send(b"e")
        anna = share.Worker(own, queue.name, queue.id, version=version)
        with queue.worker(version=version) as ben:
            taken = anna.take(2, ShareAcquireMode=0)
            expect_equal(taken, [(0, b"a", 1), (1, b"b", 1), (2, b"c", 1), (3, b"d", 1)])
            expect_equal(ben.take(), [(4, b"e", 1)])
            for error, *acks in (
                (INVALID_RECORD_STATE, batch(0, 0, ACCEPT), batch(3, 4, ACCEPT)),
                (INVALID_REQUEST, batch(0, 5, ACCEPT)),
                (INVALID_REQUEST, batch(1, 1, ACCEPT), batch(0, 0, ACCEPT)),
                (INVALID_REQUEST, batch(0, 2, ACCEPT, ACCEPT)),
                (INVALID_REQUEST, batch(0, 0, 5)),
                (INVALID_REQUEST, batch(0, 0, RENEW)),
            ):
                expect_equal(anna.ack(*acks), error)
            ben.start_fetch()
            assert anna.ack(batch(0, 3, ACCEPT, RELEASE, REJECT, GAP)) == 0
            expect_equal(ben.finish_take(), [(1, b"b", 2)])
            assert anna.ack(batch(0, 0, ACCEPT)) == INVALID_RECORD_STATE
            expect_fields(queue.offsets(), {"StartOffset": 1, "Lag": 2})
            queue.send(b"f")
            expect_equal(ben.take(acks=[batch(1, 1, ACCEPT), batch(4, 4, ACCEPT)]), [(5, b"f", 1)])
            expect_fields(queue.offsets(), {"StartOffset": 5, "Lag": 1})


@with_bus(**{"group.share.max.share.sessions": 4})
def test_sessions(bus, client):
    """A share session checks its epoch, and releases its records when it ends."""
    queue = Queue(bus, client, "t", 2)
    queue.send(b"a", b"b")
    with queue.worker() as anna, queue.worker() as ben, queue.worker() as carl:
        assert anna.fetch(ShareSessionEpoch=1)["ErrorCode"] == SESSION_NOT_FOUND
        assert anna.acknowledge(ShareSessionEpoch=0)["ErrorCode"] == INVALID_SESSION_EPOCH
        response = anna.fetch(acks=[batch(0, 0, ACCEPT)], ShareSessionEpoch=0)
        assert response["ErrorCode"] == INVALID_REQUEST
        expect_equal(anna.take(), [(0, b"a", 1), (1, b"b", 1)])
        assert anna.fetch(ShareSessionEpoch=7)["ErrorCode"] == INVALID_SESSION_EPOCH
        expect_fields(anna.fetch(MaxWaitMs=0), {"Responses": [], "AcquisitionLockTimeoutMs": 30000})

        with queue.worker() as again:  # another connection closes the session
            again.member = anna.member
            assert again.ack(batch(0, 0, ACCEPT), ShareSessionEpoch=CLOSE) == 0
        assert anna.fetch()["ErrorCode"] == SESSION_NOT_FOUND
        expect_equal(ben.take(), [(1, b"b", 2)])
        ben.start_fetch()
        carl.start_fetch()
        ben.client.close()
        expect_equal(carl.finish_take(), [(1, b"b", 3)])

        forgotten = [{"TopicId": queue.id, "Partitions": [0]}]
        queue.send(b"c")
        queue.send(b"d", partition=1)
        expect_equal(carl.take(ForgottenTopicsData=forgotten), [(0, b"d", 1)])
        assert carl.ack(batch(1, 1, ACCEPT)) == 0
    more = [share.Worker(client, "t", queue.id) for _ in range(4)]
    assert SESSION_LIMIT_REACHED in [worker.fetch(MaxWaitMs=0)["ErrorCode"] for worker in more]


@with_bus()
def test_partition_errors(bus, client):
    """A partition that cannot be fetched has an error."""
    queue = Queue(bus, client, "t")
    for error, worker in (
        (UNKNOWN_TOPIC_ID, share.Worker(client, "t", fixture.UNKNOWN_ID)),
        (UNKNOWN_TOPIC_OR_PARTITION, share.Worker(client, "t", queue.id, [1])),
        (UNKNOWN_TOPIC_OR_PARTITION, share.Worker(client, "no-group", queue.id)),
        (UNKNOWN_TOPIC_OR_PARTITION, share.Worker(client, "t", fixture.create(client, "other"))),
    ):
        (row,) = share.rows(worker.fetch())
        no_leader = {"LeaderId": -1, "LeaderEpoch": -1}
        expect_fields(row, {"ErrorCode": error, "CurrentLeader": no_leader})
    queue.send(b"a")
    with queue.worker() as anna:
        anna.take()
        anna.start_fetch()
        client.call("DeleteTopics", 5, TopicNames=["t"], TimeoutMs=10000)
        expect_fields(share.rows(anna.client.receive())[0], {"ErrorCode": UNKNOWN_TOPIC_ID})
    response = client.call("DescribeShareGroupOffsets", 1, Groups=[{"GroupId": "t"}])
    expect_fields(response["Groups"][0], {"ErrorCode": 0, "Topics": []})


@with_bus()
def test_locks(bus, client):
    """A lock expires, and can be renewed."""
    queue = Queue(bus, client, "t", share_delivery_count_limit=2)
    queue.send(b"a", b"b")
    renewal = {"IsRenewAck": True, "MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0}
    with queue.worker() as anna, queue.worker() as ben:
        expect_equal(anna.take(2), [(0, b"a", 1), (1, b"b", 1)])
        share.configure(client, "t", share_record_lock_duration_ms=100)
        assert anna.fetch(1, **renewal, ShareSessionEpoch=1)["ErrorCode"] == INVALID_REQUEST
        assert anna.take(0, [batch(1, 1, RENEW)], **renewal) == []
        expect_equal(ben.take(), [(1, b"b", 2)])  # its lock was renewed with the shorter time
        assert anna.ack(batch(1, 1, ACCEPT)) == INVALID_RECORD_STATE
        assert anna.ack(batch(0, 0, ACCEPT)) == 0
        queue.wait_start(2)  # the second lock has expired too, at the limit


@with_bus()
def test_limit_and_turns(bus, client):
    """The limit counts unfinished records, and partitions take turns."""
    queue = Queue(bus, client, "t", 2, share_partition_max_record_locks=3)
    queue.send(*[b"x"] * 9)
    with queue.worker() as anna:
        expect_equal([d[0] for d in anna.take(ShareAcquireMode=0)], [0, 1, 2])
        assert anna.take(MaxWaitMs=0) == []
        expect_equal([d[0] for d in anna.take(acks=[batch(1, 2, ACCEPT)])], [3, 4])
        queue.send(b"y", b"y", b"y", partition=1)
        assert anna.take(MaxWaitMs=0, MaxBytes=0) == []
        expect_equal(anna.take(1), [(0, b"y", 1)])
        assert anna.ack(batch(3, 4, ACCEPT)) == 0
        expect_equal([anna.take(1)[0][1] for _ in range(4)], [b"x", b"y", b"x", b"y"])


@with_bus()
def test_start_offsets(bus, client):
    """A group starts at the end, but at the start of an added partition."""
    queue = Queue(bus, client, "t", share_auto_offset_reset="latest")
    queue.send(b"old")
    with queue.worker() as anna:
        anna.start_fetch(StartAt=1)
        queue.wait_start(1)
        bus.busctl("produce", "t", stdin="new\n")  # directly, without a request
        expect_equal(anna.finish_take(), [(1, b"new", 1)])
    grow = [{"Name": "t", "Count": 2, "Assignments": None}]
    client.call("CreatePartitions", 3, Topics=grow, TimeoutMs=10000)
    queue.send(b"added", partition=1)
    expect_equal(share.Worker(client, "t", queue.id, [1]).take(), [(0, b"added", 1)])


# ---- offsets ------------------------------------------------------------------------------------


@with_bus()
def test_offset_requests(bus, client):
    """Offsets are described, reset and deleted."""
    queue = Queue(bus, client, "t", 2)
    queue.send(b"a", b"b", b"c")
    expect_fields(queue.offsets(), {"ErrorCode": 0, "StartOffset": -1, "Lag": -1})
    with queue.worker() as anna, queue.worker() as ben:
        anna.take()
        assert anna.ack(batch(0, 2, ACCEPT)) == 0
        for version, own in each_version(bus, "DescribeShareGroupOffsets"):
            response = own.call("DescribeShareGroupOffsets", version, Groups=[{"GroupId": "t"}])
            (topic,) = response["Groups"][0]["Topics"]
            expect_fields(topic, {"TopicName": "t", "TopicId": queue.id})
            expected = {"PartitionIndex": 0, "StartOffset": 3, **fixture.since(version, 1, Lag=0)}
            expect_fields(topic["Partitions"][0], expected)
        assert share.reset(client, "t", "t", 1)["ErrorCode"] == NON_EMPTY_GROUP
        expect_fields(heartbeat(client, "t", "m", CLOSE), {"ErrorCode": 0, "MemberEpoch": CLOSE})
        for error, *request in ((3, "t", 0, 2), (3, "none", 0), (42, "t", -1), (0, "t", 1)):
            expect_fields(share.rows(share.reset(client, "t", *request))[0], {"ErrorCode": error})
        expect_fields(queue.offsets(), {"StartOffset": 1, "Lag": 2})
        expect_equal(ben.take(), [(1, b"b", 1), (2, b"c", 1)])  # although the leader had it loaded
        assert ben.ack(batch(1, 1, ACCEPT)) == 0
    topics = [{"TopicName": "t"}, {"TopicName": "none"}]
    response = client.call("DeleteShareGroupOffsets", 0, GroupId="t", Topics=topics)
    expect_equal([row["ErrorCode"] for row in response["Responses"]], [0, 3])
    expect_fields(queue.offsets(), {"StartOffset": -1})
    with queue.worker() as carl:
        heartbeat(client, "t", "m", topics=["t"])
        expect_equal(carl.take(1), [(0, b"a", 1)])
        heartbeat(client, "t", "m", CLOSE)
        assert delete_group(client, "t") == 0
        assert carl.ack(batch(0, 0, ACCEPT)) != 0
    response = client.call("DeleteShareGroupOffsets", 0, GroupId="t", Topics=topics)
    assert response["ErrorCode"] == GROUP_ID_NOT_FOUND


# ---- libbus's tags ------------------------------------------------------------------------------


@with_bus("unix")
def test_private_tags(bus, client):
    """busd serves the tagged fields that only libbus sends."""
    topic_id = fixture.create(client, "t")
    with connect(bus) as own:
        heartbeat(own, "g", "a", topics=["t"], LeaveOnDisconnect=True)
    harness.until(lambda: describe(client, "g")["GroupState"] == "Empty", "the member to leave")
    heartbeat(client, "g", "a", topics=["t"])
    for values in ([b"a"], [b"b", b"c"], [b"d"]):
        share.send(client, "t", *values)
    anna = share.Worker(client, "g", topic_id)
    expect_equal(anna.take(2, StartAt=1), [(0, b"a", 1), (1, b"b", 1)])
    (row,) = share.rows(anna.fetch(1, InPlace=True))
    acquired = [{"FirstOffset": 2, "LastOffset": 2, "DeliveryCount": 1}]
    expect_fields(row, {"Records": b"", "AcquiredRecords": acquired})
    expect_fields(row["Location"], {"SegmentOffset": 0, "BatchOffset": 1})
    (segment,) = bus.partition_dir("t").glob("0*0.log")
    position = row["Location"]["Position"]
    expect_equal(segment.read_bytes()[position : position + 8], (1).to_bytes(8, "big"))

    acks = batch(0, 0, RELEASE, DelayMs=3600000), batch(1, 1, RELEASE, Unseen=True)
    assert anna.ack(*acks, batch(2, 2, ACCEPT), NoWait=True) == anna.ack() == 0
    expect_fields(share.offsets(client, "g", "t"), {"Lag": 3, "Delayed": 1})
    expect_equal(anna.take(1), [(1, b"b", 1)])
    expect_fields(share.offsets(client, "g", "t"), {"Acquired": 1})
    expect_equal(anna.take(1), [(3, b"d", 1)])
    expect_equal(anna.take(acks=[batch(3, 3, RELEASE, DelayMs=1)]), [(3, b"d", 2)])


def make_jobs(count, size=100):
    """Returns different values, which compress to about half."""
    source = random.Random(count)
    return [source.randbytes(size // 2).hex().encode() for _ in range(count)]


def take_as_libbus(worker, count, **values):
    """Returns the deliveries, and the offsets of all records that came with them."""
    rows = share.rows(worker.fetch(count, MayClaim=True, **values))
    sent = [r[0] for row in rows for _, records in batches.read(row["Records"]) for r in records]
    return [d for row in rows for d in share.deliveries(row)], sent


def expect_only(worker, values, offsets, deliveries=1, **request):
    expected = [(offset, values[offset], deliveries) for offset in offsets]
    expect_equal(take_as_libbus(worker, len(offsets), **request), (expected, list(offsets)))


def bytes_read(bus):
    with open(f"/proc/{bus.busd.popen.pid}/task/{bus.busd.popen.pid}/io") as counters:
        return int(counters.readline().split()[1])


@with_bus("unix")
def test_only_acquired_records(bus, client):
    """A worker of libbus gets only its jobs of a batch, and a Kafka client the stored batch."""
    values = make_jobs(200)
    for name, codec in ("plain", batches.NONE), ("compressed", batches.ZSTD):
        queue = Queue(bus, client, name)
        queue.send(*values[:100], compression=codec)
        queue.send(*values[100:], compression=codec)
        with queue.worker() as anna, queue.worker() as ben, queue.worker() as kafka:
            for offset in range(0, 90, 3):
                expect_only(anna, values, [offset])
                expect_only(ben, values, [offset + 1, offset + 2])

            (row,) = share.rows(kafka.fetch(8))
            ((header, _),) = batches.read(row["Records"])
            expect_fields(header, {"Count": 100, "Attributes": codec})

            expect_only(anna, values, range(98, 103))
            retried = [3, 9, 99, 100]
            assert anna.ack(*(batch(offset, offset, RELEASE) for offset in retried)) == 0
            expect_only(ben, values, retried, deliveries=2)
            expect_only(ben, values, [103])


@with_bus("unix")
def test_jobs_of_several_partitions(bus, client):
    """One response has trimmed batches and whole ones, and each partition its own records."""
    queue, values = Queue(bus, client, "t", partitions=3), make_jobs(100)
    for partition in range(3):
        queue.send(*values[partition:][: 20 if partition == 1 else 90], partition=partition)
    with queue.worker() as anna:
        taken = [[] for _ in range(3)]
        while sum(map(len, taken)) < 200:
            for row in share.rows(anna.fetch(35, MayClaim=True)):
                taken[row["PartitionIndex"]] += [value for _, value, _ in share.deliveries(row)]
        expect_equal(taken, [values[:90], values[1:21], values[2:92]])


@with_bus("unix")
def test_jobs_of_transactions(bus, client):
    """The jobs of a transaction come without their batch, and without the aborted ones before."""
    queue, values = Queue(bus, client, "t", share_isolation_level="read_committed"), make_jobs(100)
    producer = txn.start(client, "p", txn.V2)
    for end in producer.abort, producer.commit:
        fields = {"ProducerId": producer.id, "ProducerEpoch": producer.epoch, "BaseSequence": 0}
        records = [(fixture.NOW, None, value, []) for value in values]
        built = batches.build(records, Attributes=txn.TRANSACTIONAL, **fields)
        data = [{"Name": "t", "PartitionData": [{"Index": 0, "Records": built}]}]
        assert producer.request("Produce", Acks=-1, TimeoutMs=60000, TopicData=data) == end() == 0
    with queue.worker() as anna:
        for offset in 101, 102:
            expect_only(anna, dict(enumerate(values, 101)), [offset])


@with_bus("unix", **{"log.segment.bytes": 8 << 20})
def test_batch_is_read_once(bus, client):
    """busd does not read a batch again for each job, and sends one that is too large as it is."""
    queue, values = Queue(bus, client, "t"), make_jobs(500, 1000)
    queue.send(*values)
    with queue.worker() as anna:
        before = bytes_read(bus)
        for offset in range(200):
            expect_only(anna, values, [offset])
        # busd also verifies the batch once a second, which this allows for.
        assert bytes_read(bus) - before < 100 * 500 * 1000

    queue, values = Queue(bus, client, "large"), [*values[:9], bytes(5 << 20)]
    queue.send(*values, compression=batches.ZSTD)
    with queue.worker() as anna:
        for offset in range(2):
            expect_equal(take_as_libbus(anna, 1), ([(offset, values[offset], 1)], [*range(10)]))


# ---- failures -----------------------------------------------------------------------------------


@with_bus("unix")
def test_crash(bus, client):
    """Confirmed acknowledgements and delays survive a crash."""
    queue = Queue(bus, client, "t")
    epoch = heartbeat(client, "t", "m", topics=["t"])["MemberEpoch"]
    queue.send(b"a", b"b", b"c", b"d", b"e")
    with queue.worker() as anna:
        anna.take()
        delayed = batch(4, 4, RELEASE, DelayMs=3600000)
        assert anna.ack(batch(1, 3, ACCEPT, RELEASE, REJECT), delayed) == 0
        fixture.restart(bus, client)
    assert heartbeat(client, "t", "m", epoch)["ErrorCode"] == 0
    queue.send(b"f")
    with queue.worker() as ben:
        expect_equal(ben.take(), [(0, b"a", 1), (2, b"c", 2), (5, b"f", 1)])


@with_bus("unix")
def test_uncounted_worker(bus, client):
    """No other worker ends the wait for a claim.

    Only the workers that the state counts can end the wait for claims."""
    queue = Queue(bus, client, "t")
    queue.send(b"a")
    with queue.worker() as anna:
        assert len(anna.take(MayClaim=True)) == 1
        fixture.restart(bus, client)
    wait_end = time.monotonic() + 2.9  # at the earliest, since the next fetch loads the state
    with queue.worker() as ben:
        topics = [{"TopicId": queue.id, "Partitions": [{"PartitionIndex": 0, "IsReturning": True}]}]
        share.rows(ben.fetch(Topics=topics, MayClaim=True))
        expect_equal(ben.take(MayClaim=True), [(0, b"a", 1)])
        assert time.monotonic() >= wait_end, "the leader has not waited for the job's holder"


@pytest.mark.skipif(not harness.has_mount_namespaces(), reason="cannot create a mount namespace")
@with_bus("unix", **{"flush.interval.ms": 3600000})
def test_power_loss(bus, client):
    """New records at the offsets of lost ones are delivered.

    The log loses records that the group has finished, and new ones get their offsets."""
    queue = Queue(bus, client, "t")
    queue.send(b"kept")
    (segment,) = bus.partition_dir("t").glob("0*0.log")
    kept = segment.read_bytes()
    queue.send(b"lost")
    assert share.rows(share.reset(client, "reset", "t", 2))[0]["ErrorCode"] == 0
    with queue.worker() as anna:
        assert len(anna.take()) == 2 and anna.ack(batch(0, 1, ACCEPT)) == 0
        bus.kill()
    segment.write_bytes(kept)
    bus.remove_shared_memory()
    fixture.restart(bus, client, preexec=harness.fake_reboot(bus.directory))
    assert queue.send(b"new", b"newer") == 1
    for group in ("t", "reset"):
        taken = share.Worker(client, group, queue.id).take()
        expect_equal(taken, [(1, b"new", 1), (2, b"newer", 1)])


@with_bus("unix")
def test_backup(bus, client):
    """A backup has the state of a queue."""
    queue = Queue(bus, client, "t")
    queue.send(b"a", b"b", b"c")
    with queue.worker() as anna:
        assert len(anna.take()) == 3 and anna.ack(batch(1, 1, ACCEPT)) == 0
        bus.busctl("backup", bus.directory / "backup")
    with harness.Bus() as new:
        new.busctl("restore", bus.directory / "backup", new.data)
        new.start()
        with share.Worker(wire_client.connection.Client(new.socket), "t", queue.id) as ben:
            expect_equal(ben.take(), [(0, b"a", 1), (2, b"c", 1)])


@with_bus("unix")
def test_retention(bus, client):
    """Retention finishes records, and health reports it."""
    queue = Queue(bus, client, "t")
    queue.send(b"a", b"b", b"c", b"d")
    with queue.worker() as anna:
        anna.take(1)
        topics = [{"Name": "t", "Partitions": [{"PartitionIndex": 0, "Offset": 3}]}]
        client.call("DeleteRecords", 2, Topics=topics, TimeoutMs=10000)
        expect_equal(anna.take(), [(3, b"d", 1)])
        assert anna.ack(batch(0, 0, ACCEPT)) == 0
        assert anna.ack(batch(3, 3, ACCEPT), ShareSessionEpoch=CLOSE) == 0
    assert not bus.problem("unread_records_deleted")  # the deletion was requested


@with_bus("unix")
def test_corruption(bus, client):
    """A corrupt batch does not stop its partition."""
    queue = Queue(bus, client, "t")
    queue.send(b"corrupt")
    queue.send(b"intact")
    assert bus.stop() == 0
    (segment,) = bus.partition_dir("t").glob("0*0.log")
    segment.write_bytes(segment.read_bytes().replace(b"corrupt", b"Corrupt"))
    fixture.restart(bus, client)
    with queue.worker() as anna:
        expect_fields(share.rows(anna.fetch())[0], {"ErrorCode": CORRUPT_MESSAGE})
        expect_equal(anna.take(), [(1, b"intact", 1)])


@with_bus("unix")
def test_state_too_large(bus, client):
    """A state that cannot be stored is reported."""
    queue = Queue(bus, client, "t")
    queue.send(*[b"x"] * 1000)
    bus.busctl("config", "set", "message.max.bytes=4096")
    with queue.worker() as anna:
        anna.take(1000)
        assert anna.ack(batch(0, 999, *[ACCEPT, RELEASE] * 500)) == KAFKA_STORAGE_ERROR
        bus.wait_problem("coordinator_stalled", text="queues whose state cannot")
        taken = []
        while len(taken) < 500:  # the acknowledgements hold, and the state shrinks with the next
            more = anna.take(1000)
            assert [(offset % 2, count) for offset, _, count in more] == [(1, 2)] * len(more), more
            taken += more
        assert anna.ack(*[batch(offset, offset, ACCEPT) for offset, *_ in taken]) == 0
    bus.busd.wait_for_line("cannot load or store partition 0.*max.message.bytes")


def read_letters(client, count):
    """Waits for the dead letters in topic dlq. Returns their keys, values and headers."""
    found = []
    while len(found) < count:
        options = {"offset": len(found), "MinBytes": 1, "MaxWaitMs": share.WAIT_MS}
        row = fixture.fetch(client, "dlq", version=12, **options)
        assert row["Records"], row
        found += [r[2:] for _, records in batches.read(row["Records"]) for r in records]
    return [(key, value, dict(headers)) for key, value, headers in found]


@with_bus("unix")
def test_dead_letters(bus, client):
    """A poison record reaches the dead-letter topic alone."""
    settings = {"errors_deadletterqueue_copy_record_enable": "true"}
    queue = Queue(bus, client, "t", errors_deadletterqueue_topic_name="dlq", **settings)
    target = {"errors_deadletterqueue_group_enable": "true", "max_message_bytes": 2000}
    fixture.create(client, "dlq", **target)
    jobs = [(fixture.NOW, b"k", value, [("h", b"v")]) for value in (b"a", b"poison", b"c")]
    fixture.produce(client, "t", batches.build(jobs, batches.GZIP))
    for _ in range(8):  # a worker accepts its records, unless they include the poison
        with queue.worker() as worker:
            taken = worker.take()
            if all(value != b"poison" for _, value, _ in taken):
                assert worker.ack(batch(taken[0][0], taken[-1][0], ACCEPT)) == 0
        if taken[0][0] == 2:
            break
    ((key, value, headers),) = read_letters(client, 1)
    assert (key, value, headers.pop("h")) == (b"k", b"poison", b"v")
    assert b"limit" in headers.pop("__dlq.errors.message")
    names = ["__dlq.errors." + n for n in "topic partition offset group delivery.count".split()]
    expect_equal(list(headers.items()), list(zip(names, [b"t", b"0", b"1", b"t", b"5"])))
    queue.wait_start(3)

    queue.send(b"x" * 3000, *[b"y" * 500] * 9)  # one is too large; the others need several batches
    with queue.worker() as worker:
        assert len(worker.take()) == 10 and worker.ack(batch(3, 12, REJECT)) == 0
    found = [(int(h[names[2]]), value) for _, value, h in read_letters(client, 11)[1:]]
    expect_equal(found, [(3, None), *((offset, b"y" * 500) for offset in range(4, 13))])

    queue.send(b"a", b"b")  # a reason is untrusted, and applies to the first record of its batch
    with queue.worker() as worker:
        reason = "a\n\x1b\x9bb" + "\xe9" * 1000
        assert len(worker.take()) == 2 and worker.ack(batch(13, 14, REJECT, Reason=reason)) == 0
    found = [h["__dlq.errors.message"].decode() for _, _, h in read_letters(client, 13)[11:]]
    kept = ": a   b" + "\xe9" * 124 if bus.transport == "unix" else ""
    expect_equal(found, ["the record was rejected" + kept, "the record was rejected"])


@with_bus("unix")
def test_dead_letters_wait(bus, client):
    """A queue waits for its dead-letter topic, and loses nothing."""
    settings = {"errors_deadletterqueue_topic_name": "dlq"}
    settings["share_partition_max_unfinished_records"] = 2
    queue = Queue(bus, client, "t", **settings)
    fixture.create(client, "dlq")  # it accepts no dead letters yet
    queue.send(b"a", b"b", b"c")
    with queue.worker() as anna:
        assert len(anna.take()) == 2 and anna.ack(batch(0, 1, REJECT)) == 0
        bus.wait_problem("dead_letters_unwritable")
        assert anna.take(MaxWaitMs=0) == []
        fixture.restart(bus, client)
    expect_fields(queue.offsets(), {"StartOffset": 0, "Dead": 2})
    with queue.worker() as ben:
        ben.start_fetch()
        bus.busctl("topic", "alter", "dlq", "-c", "errors.deadletterqueue.group.enable=true")
        expect_equal(ben.finish_take(), [(2, b"c", 1)])
    found = [(value, h["__dlq.errors.offset"]) for _, value, h in read_letters(client, 2)]
    expect_equal(found, [(None, b"0"), (None, b"1")])
    bus.wait_problem("dead_letters_unwritable", present=False)


@with_bus("unix", **{"request.timeout.ms": 1000})
def test_dead_letters_flush_hangs(bus, client):
    """A dead letter is written once while its flush hangs.

    Health reports the write after three seconds, so any time-out of a request has passed."""
    armed = bus.directory / "armed"
    fixture.restart(
        bus, client, env=bus.environment(fault="before:fdatasync@dlq-0:1+:hold", when=armed)
    )
    queue = Queue(bus, client, "t", errors_deadletterqueue_topic_name="dlq")
    fixture.create(client, "dlq", errors_deadletterqueue_group_enable="true")
    share.send(client, "dlq", b"opens the log")
    queue.send(b"a")
    armed.touch()
    with queue.worker() as anna:
        assert len(anna.take()) == 1 and anna.ack(batch(0, 0, REJECT)) == 0
        bus.wait_problem("dead_letters_unwritable")
        expect_fields(queue.offsets(), {"StartOffset": 0, "Dead": 1})
        armed.unlink()
        queue.wait_start(1)
    expect_equal(len(read_letters(client, 2)), 2)


@with_bus("tcp", **{"super.users": ""})
def test_rights(bus, client):
    """Workers need the rights on the topic and on the group."""

    def deny(kind, name):
        acl = {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": 3, "Host": "*"}
        acl.update(Principal="User:ANONYMOUS", Operation=2, PermissionType=2)
        assert admin.call("CreateAcls", 3, Creations=[acl])["Results"][0]["ErrorCode"] == 0

    with wire_client.connection.Client(bus.socket) as admin:
        queue = Queue(bus, admin, "t")
        queue.send(b"a")
        anna = share.Worker(client, "t", queue.id)
        assert anna.take() and heartbeat(admin, "t", "m", topics=["t"])["ErrorCode"] == 0
        for epoch in (0, 1, CLOSE):  # the member belongs to another principal
            response = heartbeat(client, "t", "m", epoch, ["other"])
            assert response["ErrorCode"] == GROUP_AUTHORIZATION_FAILED, response
        deny(2, "t")
        assert anna.ack(batch(0, 0, ACCEPT)) == TOPIC_AUTHORIZATION_FAILED
        expect_fields(share.rows(anna.fetch())[0], {"ErrorCode": TOPIC_AUTHORIZATION_FAILED})
        assert heartbeat(client, "g", "m", topics=["t"])["ErrorCode"] == TOPIC_AUTHORIZATION_FAILED
        for _ in range(2):  # with a member, and without
            assert describe(client, "t")["ErrorCode"] == GROUP_AUTHORIZATION_FAILED
            assert delete_group(client, "t") == GROUP_AUTHORIZATION_FAILED
            assert client.call("ListGroups", 5)["Groups"] == []
            heartbeat(admin, "t", "m", CLOSE)
        row = share.rows(share.reset(client, "g", "t", 1))[0]
        expect_fields(row, {"ErrorCode": TOPIC_AUTHORIZATION_FAILED})

        # The client may read only topic "own", and may not write to "t".
        fixture.create(admin, "own")
        share.configure(admin, "letters", errors_deadletterqueue_topic_name="t")
        for group in ("t", "letters"):
            joined = heartbeat(client, group, "m", topics=["own"])
            expect_fields(joined, {"ErrorCode": GROUP_AUTHORIZATION_FAILED})
        row = share.rows(share.reset(client, "letters", "own", 0))[0]
        expect_fields(row, {"ErrorCode": GROUP_AUTHORIZATION_FAILED})
        share.reset(admin, "letters", "own", 0)
        expect_fields(heartbeat(client, "letters", "m", topics=["own"]), {"ErrorCode": 0})
        deny(3, "t")
        assert anna.fetch()["ErrorCode"] == GROUP_AUTHORIZATION_FAILED


def test_every_version(untested_versions):
    """Every version was tested."""
    assert untested_versions(wire_client.SHARE) == []
