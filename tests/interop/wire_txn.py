# SPDX-License-Identifier: Apache-2.0
"""Tests the requests of transactions in every version, and their errors with the protocols of
KIP-98 (V1) and KIP-890 (V2). With SHMBUS_ALL_EPOCHS=yes, producers also use up their epochs."""

import concurrent.futures
import contextlib
import copy
import itertools
import os
import shutil

import harness
import pytest
from txn_checker import ABORT, COMMIT

import wire_client
from wire_client import connection, fixture, plugin, txn
from wire_client.fixture import NOW, connect, each_version, expect_equal, expect_fields, since
from wire_client.txn import V1, V2, read_committed, stable_offset

pytest_plugins = ["wire_client.plugin"]

UNKNOWN_TOPIC, INVALID_REQUIRED_ACKS, ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID = 3, 21, 22, 25
TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, ID_DENIED = 29, 30, 31, 53  # *_AUTHORIZATION_FAILED
INVALID_REQUEST, OUT_OF_ORDER_SEQUENCE = 42, 45
INVALID_EPOCH, INVALID_TXN_STATE, INVALID_ID_MAPPING, INVALID_TIMEOUT = 47, 48, 49, 50
NOT_ATTEMPTED, FENCED_INSTANCE_ID, INVALID_RECORD, PRODUCER_FENCED = 55, 82, 87, 90
ID_NOT_FOUND, ABORTABLE, INVALID_REGULAR_EXPRESSION = 105, 120, 128
LAST_EPOCH = 32766
SUCCESS = {"ThrottleTimeMs": 0, "ErrorCode": 0}

names = (f"name{n}" for n in itertools.count())


def with_bus(*transports, **settings):
    common = {"offsets.topic.num.partitions": 2, "group.initial.rebalance.delay.ms": 0}
    return plugin.with_bus(*transports, **common, **settings)


def new_topic(client):
    """Returns the name of a new topic. Cases also use it for a transactional id and a group."""
    name = next(names)
    fixture.create(client, name)
    return name


def each_protocol(client):
    """Yields a new name and a producer with that transactional id, for V1 and for V2."""
    for versions in (V1, V2):
        name = new_topic(client)
        yield name, txn.start(client, name, versions)


def each_producer(bus, api):
    """Yields each version of an API, and a producer that uses it."""
    for version, client in each_version(bus, api):
        protocol = V2 if version > V1[api] else V1
        yield version, txn.start(client, next(names), {**protocol, api: version})


def fence(producer):
    return txn.start(producer.client, producer.name, producer.versions)


def describe(client, name):
    response = txn.call(client, "DescribeTransactions", 0, TransactionalIds=[name])
    return response["TransactionStates"][0]


def listed(client, version=2, **filters):
    response = txn.call(client, "ListTransactions", version, **filters)
    expect_fields(response, SUCCESS)
    return sorted(row["TransactionalId"] for row in response["TransactionStates"])


def active_producers(client, topic):
    topics = [{"Name": topic, "PartitionIndexes": [0]}]
    response = client.call("DescribeProducers", 0, Topics=topics)
    return response["Topics"][0]["Partitions"][0]["ActiveProducers"]


def write_marker(client, producer, topic, version=1, **values):
    marker = {"ProducerId": producer.id, "ProducerEpoch": producer.epoch, **values}
    marker["Topics"] = [{"Name": topic, "PartitionIndexes": [0]}]
    (row,) = txn.call(client, "WriteTxnMarkers", version, Markers=[marker])["Markers"]
    assert (row["ProducerId"], row["Topics"][0]["Name"]) == (producer.id, topic), row
    return txn.errors(row)[0]


def accepted(topic):
    partitions = [{"PartitionIndex": 0, "ErrorCode": 0}]
    return {"ThrottleTimeMs": 0, "Topics": [{"Name": topic, "Partitions": partitions}]}


# ---- every version ------------------------------------------------------------------------------


@with_bus()
def test_init_producer_id(bus):
    """InitProducerId: every version."""
    for version, first in each_producer(bus, "InitProducerId"):
        expect_equal(first.response, {**SUCCESS, "ProducerId": first.id, "ProducerEpoch": 0})
        second = fence(first)
        expect_equal((second.id, second.epoch), (first.id, 1))
        for timeout_ms in (-1, 0, 900001):
            expect_equal(second.init(timeout_ms), INVALID_TIMEOUT)
        if version < 3:
            continue
        fenced = PRODUCER_FENCED if version >= 4 else INVALID_EPOCH
        expect_equal((first.init(), second.init(ProducerId=second.id + 1)), (fenced, fenced))
        for attempt in (copy.copy(second), second):  # KIP-360, and its retry
            expect_equal((attempt.init(), attempt.id, attempt.epoch), (0, first.id, 2))


def expect_identity_checked(producer, version, request):
    for field, value in (("id", producer.id + 1), ("name", "unknown")):
        other = copy.copy(producer)
        setattr(other, field, value)
        expect_equal(request(other), INVALID_ID_MAPPING)
    fence(producer)
    expect_equal(request(producer), PRODUCER_FENCED if version >= 2 else INVALID_EPOCH)


@with_bus()
def test_add_to_txn(bus, client):
    """AddPartitionsToTxn and AddOffsetsToTxn: every version."""
    t = new_topic(client)
    for version, producer in each_producer(bus, "AddPartitionsToTxn"):
        for topic, error in (("missing", UNKNOWN_TOPIC), ("__consumer_offsets", TOPIC_DENIED)):
            producer.add(t, topic)
            expect_equal(txn.errors(producer.response), [NOT_ATTEMPTED, error])
        expect_fields(describe(client, producer.name), {"TransactionState": "Empty", "Topics": []})
        for _ in range(2):
            expect_equal((producer.add(t), producer.response), (0, accepted(t)))
        expect_equal(describe(client, producer.name)["Topics"], [{"Topic": t, "Partitions": [0]}])
        expect_identity_checked(producer, version, lambda one: one.add(t))
    for version, producer in each_producer(bus, "AddOffsetsToTxn"):
        expect_equal((producer.add_group("g"), producer.response), (0, SUCCESS))
        expect_equal(describe(client, producer.name)["Topics"][0]["Topic"], "__consumer_offsets")
        expect_identity_checked(producer, version, lambda one: one.add_group("g"))


@with_bus()
def test_produce(bus, client):
    """Produce: every version."""
    t, sent = new_topic(client), []
    for version, producer in each_producer(bus, "Produce"):
        if version < 3:
            continue
        if version < 12:
            error = ABORTABLE if version == 11 else INVALID_TXN_STATE
            expect_equal(producer.produce(t, "not registered"), error)
        producer.send(t, producer.name)
        expect_equal(producer.produce(t, producer.name, {"BaseSequence": 0}), 0)  # a retry
        expect_equal(producer.produce(t, "gap", {"BaseSequence": 2}), OUT_OF_ORDER_SEQUENCE)
        expect_equal(producer.commit(), 0)
        sent.append(producer.name)
    expect_equal(read_committed(client, t), sent)


@with_bus()
def test_end_txn(bus, client):
    """EndTxn: every version."""
    t, log = new_topic(client), []
    commit, abort = txn.Producer.commit, txn.Producer.abort
    for version, producer in each_producer(bus, "EndTxn"):
        expect_equal(producer.commit(), INVALID_TXN_STATE)
        expect_equal(producer.abort(), 0)
        for end, opposite, marker in ((commit, abort, COMMIT), (abort, commit, ABORT)):
            producer.send(t, "value")
            before = copy.copy(producer)
            after = since(version, 5, ProducerId=before.id, ProducerEpoch=before.epoch + 1)
            for attempt in (copy.copy(producer), producer):
                expect_equal((end(attempt), attempt.response), (0, {**SUCCESS, **after}))
            expect_equal(opposite(before), INVALID_TXN_STATE)
            log += [(before.id, before.epoch, "value"), (before.id, producer.epoch, marker)]
        expect_identity_checked(producer, version, commit)
    bus.busd.wait_for_line("no later one has reached the coordinator")
    expect_equal([entry[1:] for entry in txn.stable_log(client, t)], log)


@with_bus()
def test_txn_offset_commit(bus, client):
    """TxnOffsetCommit: every version."""
    t = new_topic(client)
    for version, producer in each_producer(bus, "TxnOffsetCommit"):
        group = producer.name
        if version < 5:
            error = ABORTABLE if version == 4 else INVALID_TXN_STATE
            expect_equal(producer.offset_commit(group, t, 1), error)
        producer.send_offset(group, t, 2)
        producer.send_offset(group, t, 3)
        expect_equal(producer.response, accepted(t))
        expect_equal(producer.offset_commit(group, "missing", 4), UNKNOWN_TOPIC)
        expect_equal(txn.offset_fetch(client, group, t, stable=False)["CommittedOffset"], -1)
        expect_equal((producer.commit(), stable_offset(client, group, t)), (0, 3))
        producer.send_offset(group, t, 5)
        expect_equal((producer.abort(), stable_offset(client, group, t)), (0, 3))
        expect_equal(txn.offset_fetch(client, group, t)["Metadata"], "at 3")


@with_bus()
def test_write_txn_markers(bus, own):
    """WriteTxnMarkers: every version, and only aborts."""
    t = new_topic(own)
    for version, client in each_version(bus, "WriteTxnMarkers"):
        producer = txn.start(client, next(names), V2)
        producer.send(t, "value")
        expect_equal(
            write_marker(client, producer, t, version, TransactionResult=True), INVALID_REQUEST
        )
        expect_equal(write_marker(client, producer, "missing", version), UNKNOWN_TOPIC)
        expect_equal(write_marker(client, producer, t, version), 0)
        expect_equal(read_committed(client, t), [])
        assert producer.commit() in (ABORTABLE, PRODUCER_FENCED), producer.response


@with_bus()
def test_descriptions(bus, own):
    """Transactions and their producers are listed and described."""
    expect_equal(listed(own), [])
    t = new_topic(own)
    idle, busy = txn.start(own, "idle", V1), txn.start(own, "busy", V2)
    busy.send(t, "first")
    expect_equal((busy.commit(), read_committed(own, t)), (0, ["first"]))
    identity = {"ProducerId": busy.id, "ProducerEpoch": 1}
    expect_fields(*active_producers(own, t), {"ProducerId": busy.id, "CurrentTxnStartOffset": -1})
    busy.send(t, "second")
    (row,) = active_producers(own, t)
    expect_fields(row, {**identity, "LastSequence": 0, "CurrentTxnStartOffset": 2})
    assert row["CoordinatorEpoch"] >= 0, row
    state = {"TransactionalId": "busy", "ProducerId": busy.id, "TransactionState": "Ongoing"}
    for _, client in each_version(bus, "DescribeTransactions"):
        row = describe(client, "busy")
        assert row.pop("TransactionStartTimeMs") > NOW, row
        expect_equal(row.pop("Topics"), [{"Topic": t, "Partitions": [0]}])
        expect_equal(row, {"ErrorCode": 0, "TransactionTimeoutMs": 600000, **state, **identity})
        expect_equal(describe(client, "idle")["TransactionStartTimeMs"], -1)
        expect_equal(describe(client, "unknown")["ErrorCode"], ID_NOT_FOUND)
        expect_equal(describe(client, "")["ErrorCode"], INVALID_REQUEST)
    for version, client in each_version(bus, "ListTransactions"):
        expect_equal(
            txn.call(client, "ListTransactions", version, StateFilters=["Ongoing", "Odd"]),
            {**SUCCESS, "UnknownStateFilters": ["Odd"], "TransactionStates": [state]},
        )
        expect_equal(listed(client, version), ["busy", "idle"])
        expect_equal(listed(client, version, ProducerIdFilters=[idle.id]), ["idle"])
    assert "busy" not in listed(own, DurationFilter=3600000)
    harness.until(lambda: "busy" in listed(own, DurationFilter=1), "a millisecond")
    for pattern, found in (("b.*", ["busy"]), ("b", []), ("", ["busy", "idle"])):
        expect_equal(listed(own, TransactionalIdPattern=pattern), found)
    response = own.call("ListTransactions", 2, TransactionalIdPattern="(")
    expect_equal(response["ErrorCode"], INVALID_REGULAR_EXPRESSION)


# ---- isolation ----------------------------------------------------------------------------------


def list_offset(client, topic, level, timestamp=-1):
    row = {"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": timestamp}
    topics = [{"Name": topic, "Partitions": [row]}]
    response = client.call("ListOffsets", 7, ReplicaId=-1, IsolationLevel=level, Topics=topics)
    return response["Topics"][0]["Partitions"][0]["Offset"]


@with_bus("tcp")
def test_isolation(bus, client):
    """An open transaction holds back read_committed."""
    t = new_topic(client)
    slow, fast = txn.start(client, "slow", V1), txn.start(client, "fast", V2)
    slow.send(t, "aborted")
    fast.send(t, "committed")
    expect_equal(fast.commit(), 0)
    harness.until(lambda: list_offset(client, t, 0) == 3, "the marker")
    hidden = {"LastStableOffset": 0, "HighWatermark": 3, "Records": b""}
    expect_fields(txn.fetch(client, t, IsolationLevel=1), hidden)
    expect_equal((list_offset(client, t, 1), list_offset(client, t, 1, NOW)), (0, -1))
    with connect(bus) as reader, concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(txn.fetch, reader, t, IsolationLevel=1, MinBytes=1, MaxWaitMs=600000)
        expect_equal(slow.abort(), 0)
        aborted = [{"ProducerId": slow.id, "FirstOffset": 0}]
        expect_fields(waiting.result(), {"LastStableOffset": 4, "AbortedTransactions": aborted})
    expect_equal(read_committed(client, t), ["committed"])


@with_bus("tcp")
def test_unflushed_marker(bus, client):
    """An aborted record waits for the flush of its marker.

    Two aborted transactions overlap, and only the marker of the first is flushed."""

    def fetch_offsets(offset, **values):
        row = txn.fetch(reader, t, offset=offset, IsolationLevel=1, **values)
        return [entry.offset for entry in txn.entries(row["Records"])]

    t, switch = new_topic(client), bus.directory / "switch"
    env = bus.environment(fault=f"before:fdatasync@{t}-0:1+:hold", when=switch)
    fixture.restart(bus, client, env=env)
    committed, first, second = (txn.start(client, name, V1) for name in "abc")
    committed.send(t, "committed")
    expect_equal((committed.commit(), len(txn.stable_log(client, t))), (0, 2))
    first.send(t, "aborted")
    second.send(t, "aborted")
    expect_equal(first.abort(), 0)
    harness.until(lambda: list_offset(client, t, 0) == 5, "the first marker")
    second.send(t, "aborted, and flushed with that marker")

    with connection.Client(bus.kafka()[0], transport="tcp") as reader:
        expect_equal(fetch_offsets(0), [0, 1, 2])  # as in Kafka, up to the open transaction

        switch.touch()
        expect_equal((second.abort(), len(txn.stable_log(client, t))), (0, 7))
        expect_equal([fetch_offsets(offset) for offset in (0, 2, 5)], [[0, 1], [], []])

        switch.unlink()
        expect_equal(fetch_offsets(2, MinBytes=1, MaxWaitMs=600000), [2, 3, 4, 5, 6])


@with_bus("tcp")
def test_require_stable(bus, client):
    """RequireStable reports a pending offset."""

    def fetch_offset(version):
        with connect(bus) as own:
            return txn.offset_fetch(own, "g", t, version)

    t, other = new_topic(client), new_topic(client)
    producer = txn.start(client, t, V2)
    producer.send_offset("g", t, 1)
    with concurrent.futures.ThreadPoolExecutor(4) as pool:  # each request waits for a second
        for row in pool.map(fetch_offset, range(7, 11)):
            expect_fields(row, {"ErrorCode": txn.UNSTABLE_OFFSET_COMMIT, "CommittedOffset": -1})
    for group, topic in (("g", other), ("h", t)):
        expect_equal(txn.offset_fetch(client, group, topic)["ErrorCode"], 0)
    expect_equal((producer.commit(), stable_offset(client, "g", t)), (0, 1))


# ---- errors -------------------------------------------------------------------------------------


@with_bus("tcp")
def test_fenced_producer(client):
    """A fenced producer changes nothing."""
    unused = new_topic(client)
    for t, old in each_protocol(client):
        old.send(t, "old")
        old.send_offset(t, t, 1)
        new = fence(old)
        new.send(t, "new")
        expect_equal([old.produce(topic, "late") for topic in (t, unused)], [INVALID_EPOCH] * 2)
        expect_equal(old.offset_commit(t, t, 2), INVALID_EPOCH)
        expect_equal([old.commit(), old.abort(), old.init()], [PRODUCER_FENCED] * 3)
        expect_equal((new.commit(), read_committed(client, t)), (0, ["new"]))
        expect_equal(stable_offset(client, t, t), -1)


@with_bus("tcp")
def test_timeout(client):
    """An expired transaction is aborted, and its producer can continue."""
    for t, producer in each_protocol(client):
        timeout_ms = 50  # on a slow machine, a transaction can expire before its first record
        while producer.init(timeout_ms) or producer.add(t) or producer.produce(t, "expired"):
            timeout_ms *= 2
            assert timeout_ms < 60000, producer.response
        expect_equal(read_committed(client, t), [])
        expect_equal(producer.produce(t, "late"), INVALID_EPOCH)
        expect_equal(producer.offset_commit(t, t, 1), INVALID_EPOCH)
        if producer.versions is V2:
            expect_equal((producer.commit(), producer.abort()), (ABORTABLE, 0))
        else:
            expect_equal((producer.commit(), producer.abort()), (PRODUCER_FENCED, 0))
            expect_equal(producer.add(t), PRODUCER_FENCED)
        expect_equal(producer.init(), 0)  # KIP-360
        producer.send(t, "next")
        expect_equal((producer.commit(), read_committed(client, t)), (0, ["next"]))


@with_bus()
def test_disconnect(bus, client):
    """Only a local client's disconnect aborts its transaction."""
    t = new_topic(client)
    with connect(bus) as own:
        producer = txn.start(own, t, V2, AbortOnDisconnect=True)
        producer.send(t, "value")
    producer.client = client
    if bus.transport == "unix":
        expect_equal(read_committed(client, t), [])
        expect_equal((producer.commit(), producer.abort()), (ABORTABLE, 0))
    else:
        expect_equal((producer.commit(), read_committed(client, t)), (0, ["value"]))


@with_bus("tcp")
def test_outside_transaction(client):
    """A write outside a transaction is rejected."""
    for t, producer in each_protocol(client):
        expect_equal(producer.produce(t, "no id", TransactionalId=None), ID_DENIED)
        expect_equal(producer.produce(t, "other id", TransactionalId="unknown"), INVALID_ID_MAPPING)
        expect_equal(producer.produce(t, "acks", Acks=1), INVALID_REQUIRED_ACKS)
        producer.send(t, "inside")
        plain = producer.produce(t, "plain", {"Attributes": 0}, TransactionalId=None)
        expect_equal(plain, INVALID_TXN_STATE)
        control = {"Attributes": txn.TRANSACTIONAL | txn.CONTROL}
        expect_equal(producer.produce(t, "marker", control), INVALID_RECORD)
        delayed = copy.copy(producer)
        expect_equal((producer.commit(), read_committed(client, t)), (0, ["inside"]))
        error = INVALID_EPOCH if producer.versions is V2 else ABORTABLE
        expect_equal((delayed.produce(t, "late"), delayed.offset_commit(t, t, 1)), (error, error))
        expect_equal(len(txn.stable_log(client, t)), 2)


@with_bus("tcp")
def test_delayed_end(bus, client):
    """A delayed EndTxn does not end the next transaction.

    KAFKA-17754: an EndTxn from an abandoned connection must not end the next transaction."""
    for versions in (V1, V2):
        t = new_topic(client)
        with connect(bus) as first:
            delayed = txn.start(first, t, versions)
            delayed.send(t, "committed")
            producer = copy.copy(delayed)
            with connect(bus) as producer.client:
                expect_equal(producer.commit(), 0)
                producer.send(t, "aborted")
                try:
                    delayed.commit()
                except connection.Closed:
                    assert versions is V1
                expect_equal((producer.abort(), read_committed(client, t)), (0, ["committed"]))


@with_bus("tcp")
def test_delayed_first_request(bus, client):
    """A delayed EndTxn that is the first request of its connection does not end the next
    transaction.

    The same if the delayed EndTxn is the first request of its connection."""
    t = new_topic(client)
    with connect(bus) as first, connect(bus) as second:
        producer = txn.start(second, t, V1)
        delayed = copy.copy(producer)
        delayed.client = first
        producer.send(t, "aborted")
        with contextlib.suppress(connection.Closed):
            delayed.commit()
        expect_equal((producer.abort(), read_committed(client, t)), (0, []))


def join_classic(client, group):
    member = {"GroupId": group, "GroupInstanceId": "static"}
    timeouts = {"SessionTimeoutMs": 600000, "RebalanceTimeoutMs": 600000}
    protocol = {"ProtocolType": "test", "Protocols": [{"Name": "range"}]}
    response = txn.call(client, "JoinGroup", 5, **member, **timeouts, **protocol)
    joined = {name: response[name] for name in ("MemberId", "GenerationId")}
    expect_fields(client.call("SyncGroup", 3, **member, **joined), SUCCESS)
    return joined


def join_consumer(client, group):
    join = {"RebalanceTimeoutMs": 600000, "SubscribedTopicNames": [group], "TopicPartitions": []}
    response = txn.call(client, "ConsumerGroupHeartbeat", 1, GroupId=group, MemberId="m", **join)
    return {"MemberId": "m", "GenerationId": response["MemberEpoch"]}


@with_bus("tcp")
def test_stale_member(client):
    """A stale member commits no offset."""
    for join in (join_classic, join_consumer):
        for t, producer in each_protocol(client):
            member = join(client, t)
            producer.send_offset(t, t, 1)  # as clients before KIP-447 do
            producer.send_offset(t, t, 2, **member)
            cases = [({"GenerationId": member["GenerationId"] - 1}, ILLEGAL_GENERATION)]
            cases += [({"MemberId": "other"}, UNKNOWN_MEMBER_ID)]
            if join is join_classic:
                cases += [({"MemberId": "other", "GroupInstanceId": "static"}, FENCED_INSTANCE_ID)]
            for change, error in cases:
                expect_equal(producer.offset_commit(t, t, 3, **{**member, **change}), error)
            expect_equal(producer.add_group("unknown"), 0)
            expect_equal(producer.offset_commit("unknown", t, 3, **member), ILLEGAL_GENERATION)
            expect_equal((producer.commit(), stable_offset(client, t, t)), (0, 2))


@with_bus("tcp")
def test_deleted_topic(client):
    """A transaction outlives a deleted topic."""
    for t, producer in each_protocol(client):
        deleted = new_topic(client)
        for topic in (t, deleted):
            producer.send(topic, "first")
            producer.send_offset(t, topic, 1)
        client.call("DeleteTopics", 5, TopicNames=[deleted], TimeoutMs=60000)
        expect_equal(producer.produce(deleted, "late"), UNKNOWN_TOPIC)
        fixture.create(client, deleted)
        expect_equal(producer.commit(), 0)
        producer.send(t, "second")
        expect_equal((producer.commit(), read_committed(client, t)), (0, ["first", "second"]))
        expect_equal([stable_offset(client, t, topic) for topic in (t, deleted)], [1, -1])
        expect_equal(list_offset(client, deleted, 0), 0)


@with_bus("unix", **{"flush.interval.ms": 3600000})
def test_unflushed_input(bus, client):
    """No offset is accepted for input whose flush has failed."""
    t, switch = new_topic(client), bus.directory / "switch"
    env = bus.environment(fault=f"before:fdatasync@{t}-0:1+:EIO", when=switch)
    fixture.restart(bus, client, env=env)
    producer = txn.start(client, t, V2)
    bus.busctl("produce", t, stdin="flushed\n")
    producer.send_offset(t, t, 1)
    switch.touch()
    bus.busctl("produce", "-X", "acks=1", t, stdin="not flushed\n")
    bus.busctl("config", "set", "offsets.commit.timeout.ms=300")
    own = {"TransactionalId": t, "ProducerId": producer.id, "ProducerEpoch": producer.epoch}
    topics = [{"Name": t, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 2}]}]
    for _ in ("the flush fails", "the partition is offline"):
        response = client.call("TxnOffsetCommit", 5, GroupId=t, Topics=topics, **own)
        expect_equal(txn.errors(response), [txn.NOT_AVAILABLE])
    fixture.restart(bus, client)


# ---- rights -------------------------------------------------------------------------------------

TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
ALL, WRITE = 2, 4
DENY, ALLOW = 2, 3


def create_acl(admin, permission, operation, kind, name):
    acl = {"ResourceType": kind, "ResourceName": name, "Principal": "User:ANONYMOUS", "Host": "*"}
    acl.update(Operation=operation, PermissionType=permission)
    expect_equal(txn.errors(admin.call("CreateAcls", 3, Creations=[acl])), [0])


def expect_id_denied(producer, t):
    found = [producer.add(t), producer.add_group(t)]
    found += [producer.offset_commit(t, t, 9), producer.commit(), producer.abort()]
    found += [producer.init(), producer.init(ProducerId=-1, ProducerEpoch=-1)]
    expect_equal(found, [ID_DENIED] * len(found))


@with_bus("tcp", **{"super.users": ""})
def test_rights(bus, client):
    """Each request needs its rights."""
    with connection.Client(bus.socket) as admin:
        secret = new_topic(admin)
        for resource in ((TOPIC, secret), (GROUP, secret), (CLUSTER, "kafka-cluster")):
            create_acl(admin, DENY, ALL, *resource)
        for t, producer in each_protocol(client):
            producer.send(t, "value")
            producer.send_offset(t, t, 1)
            producer.add(t, secret)
            expect_equal(txn.errors(producer.response), [NOT_ATTEMPTED, TOPIC_DENIED])
            expect_equal(producer.produce(secret, "denied"), TOPIC_DENIED)
            expect_equal(producer.offset_commit(t, secret, 1), TOPIC_DENIED)
            expect_equal(producer.add_group(secret), GROUP_DENIED)
            expect_equal(producer.offset_commit(secret, t, 1), GROUP_DENIED)
            expect_equal(write_marker(client, producer, t), CLUSTER_DENIED)
            create_acl(admin, DENY, ALL, TRANSACTIONAL_ID, t)
            expect_id_denied(producer, t)
            expect_equal(producer.produce(t, "denied"), ID_DENIED)
            found = client.call("FindCoordinator", 3, Key=t, KeyType=1)
            expect_equal(txn.errors([found, describe(client, t)]), [ID_DENIED] * 2)
            assert t in listed(admin) and t not in listed(client)


@with_bus("tcp", **{"super.users": ""})
def test_another_user(bus, client):
    """Without an ACL, an id belongs to its first user."""
    with connection.Client(bus.socket) as admin:
        secret = new_topic(admin)
        create_acl(admin, DENY, ALL, TOPIC, secret)
        for t, owner in each_protocol(admin):
            owner.send(secret, t)
            intruder = copy.copy(owner)
            intruder.client = client
            expect_id_denied(intruder, t)
            expect_equal(intruder.produce(t, "denied"), CLUSTER_DENIED)  # as for any producer id
            create_acl(admin, ALLOW, WRITE, TRANSACTIONAL_ID, t)
            expect_fields(describe(client, t), {"TransactionState": "Ongoing", "Topics": []})
            fence(intruder)
            expect_equal(owner.commit(), PRODUCER_FENCED)


# ---- the life of an id --------------------------------------------------------------------------


@with_bus("unix")
def test_restart(bus, client):
    """Open and decided transactions survive a kill of busd."""
    for t, producer in each_protocol(client):
        producer.send(t, "aborted")
        expect_equal(producer.abort(), 0)
        producer.send(t, "before")
        producer.send_offset(t, t, 1)
        fixture.restart(bus, client)
        expect_equal(list_offset(client, t, 1), 2)
        expect_equal(producer.produce(t, "after"), 0)
        expect_equal(copy.copy(producer).commit(), 0)
        fixture.restart(bus, client)
        expect_equal(read_committed(client, t), ["before", "after"])
        expect_equal((stable_offset(client, t, t), producer.commit()), (1, 0))


@with_bus("unix")
def test_expiry(bus, client):
    """An id expires unless its transaction is open."""
    (t, busy), (_, idle) = each_protocol(client)
    busy.send(t, "value")
    bus.busctl("config", "set", "transactional.id.expiration.ms=1")
    expect_equal((busy.add(t), idle.init()), (0, 0))
    harness.until(lambda: listed(client) == [t], "the expiry")
    bus.busctl("config", "set", "transactional.id.expiration.ms=600000")
    expect_equal([idle.produce(t, "late"), idle.add(t), idle.abort()], [INVALID_ID_MAPPING] * 3)
    fixture.restart(bus, client)
    successor = fence(idle)
    assert successor.id != idle.id and successor.epoch == 0, successor.response
    expect_equal((busy.commit(), read_committed(client, t)), (0, ["value"]))


@contextlib.contextmanager
def forgotten(bus, client, topic):
    """Only the topic keeps what the block writes, as after an unclean election in the state log."""
    saved = bus.directory / "saved"
    assert bus.stop() == 0
    shutil.copytree(bus.data, saved)
    fixture.restart(bus, client)
    yield
    assert bus.stop() == 0
    bus.remove_shared_memory()
    shutil.copytree(bus.partition_dir(topic), saved / "topics" / f"{topic}-0", dirs_exist_ok=True)
    shutil.rmtree(bus.data)
    saved.rename(bus.data)
    fixture.restart(bus, client)


@with_bus("unix")
def test_reused_epoch(bus, client):
    """A batch in an epoch that is issued again is no duplicate."""
    for t, producer in each_protocol(client):
        with forgotten(bus, client, t):
            producer = fence(producer)
            producer.send(t, "first")
            expect_equal((producer.commit(), read_committed(client, t)), (0, ["first"]))
        producer = fence(producer)
        expect_equal((producer.add(t), producer.produce(t, "second")), (0, INVALID_EPOCH))
        expect_equal(producer.init(), 0)
        producer.send(t, "second")
        expect_equal((producer.commit(), read_committed(client, t)), (0, ["first", "second"]))


@with_bus("tcp")
def test_reused_sequence(bus, client):
    """A batch with a used sequence number is stored or rejected.

    With V1, the epoch and the sequence numbers continue from one transaction to the next."""
    t = new_topic(client)
    producer = txn.start(client, t, V1)
    producer.send(t, "aborted")
    expect_equal((producer.abort(), read_committed(client, t)), (0, []))
    producer.send(t, "tea")
    expect_equal(producer.produce(t, "aborted", {"BaseSequence": 0}), INVALID_EPOCH)
    for value in "tea", "coffee", "coffee":
        expect_equal(producer.produce(t, value, {"BaseSequence": 1}), 0)
    producer.send(t, "cake")
    expect_equal((producer.commit(), read_committed(client, t)), (0, ["tea", "coffee", "cake"]))


@with_bus("unix")
def test_orphan(bus, client):
    """An orphan is aborted.

    The next transaction of the same producer id must not commit the forgotten record."""
    t = new_topic(client)
    producer = txn.start(client, t, V2)
    with forgotten(bus, client, t):
        producer.send(t, "orphan")
    producer = fence(producer)
    producer.send(t, "next")
    bus.busd.wait_for_line("no coordinator knows it")
    expect_equal((producer.commit(), read_committed(client, t)), (0, ["next"]))


@with_bus("unix")
def test_stalled_chain(bus, client):
    """A marker that cannot be written does not prevent the next abort.

    One partition cannot flush a marker, while the next transaction is open in another."""
    t, bad, switch = new_topic(client), new_topic(client), bus.directory / "switch"
    env = bus.environment(fault=f"before:fdatasync@{bad}-0:1+:EIO", when=switch)
    fixture.restart(bus, client, env=env)
    producer = txn.start(client, t, V2)
    for topic in (t, bad):
        producer.send(topic, "first")
    switch.touch()
    expect_equal(producer.commit(Chain=True), 0)
    producer.send(t, "abandoned")
    harness.until(lambda: write_marker(client, producer, t) == 0, "the abort")
    expect_equal(read_committed(client, t), ["first"])
    fixture.restart(bus, client)
    expect_equal((producer.commit(), producer.abort()), (ABORTABLE, 0))
    producer.send(t, "next")
    expect_equal((producer.commit(), read_committed(client, t)), (0, ["first", "next"]))
    expect_equal(read_committed(client, bad), ["first"])


@pytest.mark.slow
@with_bus("unix", **{"log.flush.on.ack": "false"})
def test_last_epoch(bus, client):
    """The producer id changes after the last epoch."""
    for t, producer in each_protocol(client):
        bus.busctl("topic", "alter", "__consumer_offsets", "-c", "flush.on.ack=false")
        while producer.epoch < LAST_EPOCH:
            expect_equal(producer.request("InitProducerId", TransactionTimeoutMs=600000), 0)
        producer.send(t, "last")
        producer.send_offset(t, t, 1)
        old = copy.copy(producer)
        if producer.versions is V1:
            expect_equal(producer.commit(), 0)
        renew = txn.Producer.init if producer.versions is V1 else txn.Producer.commit
        assert renew(producer) == 0 and producer.id != old.id, producer.response
        fixture.restart(bus, client)
        retry = copy.copy(old)
        expect_equal((renew(retry), retry.id, retry.epoch), (0, producer.id, 0))
        producer.send(t, "first")
        assert old.produce(t, "late") in (INVALID_EPOCH, INVALID_ID_MAPPING), old.response
        expect_equal((producer.commit(), read_committed(client, t)), (0, ["last", "first"]))
        expect_equal(stable_offset(client, t, t), 1)


# This case sends a request for each of the epochs, so it is collected only on request.
test_last_epoch.__test__ = os.environ.get("SHMBUS_ALL_EPOCHS") == "yes"


def test_every_version(untested_versions):
    """Every version was tested."""
    assert untested_versions(wire_client.TRANSACTIONS) == []
