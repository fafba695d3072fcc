# SPDX-License-Identifier: Apache-2.0
"""Tests Fetch, ListOffsets and OffsetForLeaderEpoch in every version that busd advertises."""

import uuid

import harness
import pytest

import wire_client
from wire_client import batches, fixture
from wire_client.fixture import (
    NOW,
    connect,
    each_version,
    expect_equal,
    fetch,
    produce,
    expect_fields,
    since,
)
from wire_client.plugin import with_bus

pytest_plugins = ["wire_client.plugin"]

TWO = [(NOW, b"key", b"value", [("h", b"1"), ("h", None)]), (NOW + 5, None, None, [])]
LATEST, EARLIEST, MAX_TIME, EARLIEST_LOCAL, LATEST_TIERED = -1, -2, -3, -4, -5
EARLIEST_PENDING_UPLOAD = -6


def fill(client, topic, count, codec_number=0, **options):
    """Produces `count` batches of two records each."""
    for _ in range(count):
        row = produce(client, topic, batches.build(TWO, codec_number), **options)
        assert row["ErrorCode"] == 0, row


def records_at(offset):
    return [(offset + i, *record) for i, record in enumerate(TWO)]


# ---- Fetch --------------------------------------------------------------------------------------


def fetched(version, index, end, records, aborted=None, **values):
    return {
        "PartitionIndex": index,
        "ErrorCode": 0,
        "HighWatermark": end,
        "LastStableOffset": end,
        **since(version, 5, LogStartOffset=0),
        "AbortedTransactions": aborted,
        **since(version, 11, PreferredReadReplica=-1),
        "Records": records,
        **values,
    }


def fetch_partition(partition, offset, **values):
    return {
        "Partition": partition,
        "CurrentLeaderEpoch": -1,
        "FetchOffset": offset,
        "LastFetchedEpoch": -1,
        "LogStartOffset": -1,
        "PartitionMaxBytes": 1 << 20,
        **values,
    }


def topic_entry(version, topic, topic_id, partitions):
    """Returns a topic entry that uses the name or the id, depending on the version."""
    if version >= 13:
        return {"TopicId": topic_id, "Partitions": partitions}
    return {"Topic": topic, "Partitions": partitions}


@with_bus()
def test_fetch_versions(bus, own):
    """Fetch: every version."""
    topic_id, other = fixture.create(own, "t", 2), uuid.UUID(int=9)
    fill(own, "t", 2, acks=-1)
    for version, client in each_version(bus, "Fetch"):
        for isolation, aborted in ((0, None), (1, [])):
            parts = [
                fetch_partition(0, 2),
                fetch_partition(1, 0),
                fetch_partition(5, 0),
                fetch_partition(0, 99),
            ]
            response = client.call(
                "Fetch",
                version,
                **since(version, 12, ClusterId="whichever"),
                **since(version, 15, ReplicaState={"ReplicaId": -1, "ReplicaEpoch": -1}),
                ReplicaId=-1,
                MaxWaitMs=10000,
                MinBytes=1,
                MaxBytes=1 << 20,
                IsolationLevel=isolation,
                SessionId=0,
                SessionEpoch=0,
                Topics=[
                    topic_entry(version, "t", topic_id, parts),
                    topic_entry(version, "no", other, [fetch_partition(0, 0)]),
                ],
                ForgottenTopicsData=[
                    {
                        **since(version, 13, TopicId=other),
                        **({"Topic": "x"} if version < 13 else {}),
                        "Partitions": [1],
                    }
                ],
                RackId="r1",
            )
            topics = response.pop("Responses")
            expect_equal(
                response, {"ThrottleTimeMs": 0, **since(version, 7, ErrorCode=0, SessionId=0)}
            )
            lost = {"LastStableOffset": -1, **since(version, 5, LogStartOffset=-1), "ErrorCode": 3}
            raw = topics[0]["Partitions"][0]["Records"]
            (batch,) = batches.read(raw)
            expect_equal(batch[1], records_at(2))
            rows = [
                fetched(version, 0, 4, raw, aborted),
                fetched(version, 1, 0, b"", aborted),
                fetched(version, 5, -1, b"", aborted, **lost),
                fetched(version, 0, -1, b"", aborted, **{**lost, "ErrorCode": 1}),
            ]
            expect_equal(topics[0], topic_entry(version, "t", topic_id, rows))
            error = 100 if version >= 13 else 3
            rows = [fetched(version, 0, -1, b"", aborted, **{**lost, "ErrorCode": error})]
            expect_equal(topics[1], topic_entry(version, "no", other, rows))


@with_bus()
def test_fetch_sessions(bus, own):
    """Fetch: sessions are not kept.

    busd keeps no fetch sessions: a full request gets session 0, and an incremental one an
    error."""
    topic_id = fixture.create(own, "t")
    fill(own, "t", 1)
    for version, client in each_version(bus, "Fetch"):
        if version < 7:
            continue
        for number, epoch in ((0, 0), (0, -1), (7, -1), (7, 0)):
            expect_fields(
                fetch(client, "t", topic_id, version, SessionId=number, SessionEpoch=epoch),
                {"ErrorCode": 0},
            )
        rejected = {"ThrottleTimeMs": 0, "ErrorCode": 70, "SessionId": 0, "Responses": []}
        expect_equal(fetch(client, "t", topic_id, version, SessionId=7, SessionEpoch=3), rejected)


@with_bus()
def test_fetch_epochs(bus, own):
    """Fetch: leader epochs."""
    topic_id = fixture.create(own, "t")
    fill(own, "t", 1)
    for version, client in each_version(bus, "Fetch"):
        if version >= 9:
            expect_fields(
                fetch(client, "t", topic_id, version, CurrentLeaderEpoch=0), {"ErrorCode": 0}
            )
            expect_fields(
                fetch(client, "t", topic_id, version, CurrentLeaderEpoch=8), {"ErrorCode": 75}
            )
        if version >= 12:
            row = fetch(client, "t", topic_id, version, offset=2, LastFetchedEpoch=0)
            assert row["ErrorCode"] == 0 and "DivergingEpoch" not in row, row
            row = fetch(client, "t", topic_id, version, offset=2, LastFetchedEpoch=8)
            assert row["ErrorCode"] == 1 and "DivergingEpoch" not in row, row


@with_bus()
def test_fetch_limits(bus, own):
    """Fetch: size limits, but at least one whole batch.

    The first partition with data returns a whole batch, however small the limit."""
    topic_id = fixture.create(own, "t", 2)
    fill(own, "t", 3)
    fill(own, "t", 3, partition=1)
    size = len(batches.build(TWO))
    for version, client in each_version(bus, "Fetch"):
        for max_bytes, part, counts in (
            (1, 1 << 20, [1, 0]),
            (1 << 20, 1, [1, 0]),
            (2 * size, 1 << 20, [2, 0]),
            (4 * size, 1 << 20, [3, 1]),
            (1 << 20, 2 * size, [2, 2]),
        ):
            parts = [fetch_partition(i, 0, PartitionMaxBytes=part) for i in (0, 1)]
            fields = {"ReplicaId": -1, "MinBytes": 1, "MaxBytes": max_bytes, "SessionEpoch": -1}
            response = client.call(
                "Fetch", version, Topics=[topic_entry(version, "t", topic_id, parts)], **fields
            )
            rows = response["Responses"][0]["Partitions"]
            expect_equal([len(batches.read(row["Records"])) for row in rows], counts)
            assert all(row["ErrorCode"] == 0 for row in rows)


@with_bus()
def test_fetch_emptied(bus, own):
    """Fetch: batches that compaction has emptied.

    Some clients do not advance after a response without records. A Fetch therefore skips
    batches that compaction has emptied. If the log ends with one, the Fetch waits; otherwise
    that batch is returned, so that clients learn the end offset."""
    fixture.create(own, "t", cleanup_policy="compact", delete_retention_ms=0)
    deleted, tombstone, last = (
        (NOW, b"key", b"value", []),
        (NOW, b"key", None, []),
        (NOW, b"last", b"", []),
    )
    for record in (deleted, tombstone):
        assert produce(own, "t", batches.build([record]))["ErrorCode"] == 0
    for _ in range(2):
        bus.busctl("topic", "compact", "t")
    with connect(bus) as client:
        ((header, records),) = batches.read(fetch(client, "t", version=11)["Records"])
        assert (header["BaseOffset"], records) == (1, []), header
        fields = {"ReplicaId": -1, "MinBytes": 1, "MaxWaitMs": 60000, "SessionEpoch": -1}
        client.send(
            "Fetch", 11, Topics=[{"Topic": "t", "Partitions": [fetch_partition(0, 0)]}], **fields
        )
        produce(own, "t", batches.build([last]))
        (part,) = client.receive()["Responses"][0]["Partitions"]
        expect_equal([records for _, records in batches.read(part["Records"])], [[(2, *last)]])


@with_bus()
def test_fetch_waits(bus, own):
    """Fetch: waits for records and keeps the response order.

    A Fetch at the log end waits for min_bytes, up to max_wait, without blocking other
    clients."""
    topic_id = fixture.create(own, "t")
    for version, client in each_version(bus, "Fetch"):
        row = fetch(
            client, "t", topic_id, version, offset=end_offset(own, "t"), MaxWaitMs=30, MinBytes=1
        )
        assert row["Records"] == b""
        end = end_offset(own, "t")
        part = [fetch_partition(0, end)]
        fields = {
            "ReplicaId": -1,
            "MaxWaitMs": 60000,
            "MinBytes": 1,
            "MaxBytes": 1 << 20,
            "SessionEpoch": -1,
        }
        client.send("Fetch", version, Topics=[topic_entry(version, "t", topic_id, part)], **fields)
        client.send("Metadata", 1, Topics=[])
        fill(own, "t", 1)
        row = client.receive()["Responses"][0]["Partitions"][0]
        assert [r[0] for _, found in batches.read(row["Records"]) for r in found] == [end, end + 1]
        assert client.receive()["Brokers"]


@with_bus()
def test_fetch_zstd(bus, own):
    """Fetch: zstd.

    Before version 10, a zstd batch returns an error. Other codecs are unaffected."""
    topic_id = fixture.create(own, "t", 5)
    for number in range(5):
        fill(own, "t", 1, number, partition=number)
    for version, client in each_version(bus, "Fetch"):
        for number in range(5):
            row = fetch(client, "t", topic_id, version, partition=number)
            if number == batches.ZSTD and version < 10:
                expect_fields(row, {"ErrorCode": 76, "Records": b""})
            else:
                (batch,) = batches.read(row["Records"])
                assert batch[0]["Attributes"] == number
                expect_equal(batch[1], records_at(0))


# ---- ListOffsets --------------------------------------------------------------------------------


def end_offset(client, topic, partition=0):
    part = {"PartitionIndex": partition, "Timestamp": LATEST}
    response = client.call(
        "ListOffsets", 1, ReplicaId=-1, Topics=[{"Name": topic, "Partitions": [part]}]
    )
    return response["Topics"][0]["Partitions"][0]["Offset"]


def old_style_offsets(client):
    for partition, time, count, error, offsets in (
        (0, LATEST, 1, 0, [8]),
        (0, LATEST, 100, 0, [8, 2]),
        (0, LATEST, 0, 0, []),
        (0, EARLIEST, 100, 0, [2]),
        (0, NOW + 5, 1, 0, [3]),
        (0, NOW + 101, 1, 0, [8]),
        (0, MAX_TIME, 1, 35, []),
        (3, LATEST, 1, 3, []),
    ):
        part = {"PartitionIndex": partition, "Timestamp": time, "MaxNumOffsets": count}
        response = client.call("ListOffsets", 0, Topics=[{"Name": "t", "Partitions": [part]}])
        row = {"PartitionIndex": partition, "ErrorCode": error, "OldStyleOffsets": offsets}
        expect_equal(response, {"Topics": [{"Name": "t", "Partitions": [row]}]})


@with_bus()
def test_list_offsets(bus, own):
    """ListOffsets: every version."""
    fixture.create(own, "t")
    fill(own, "t", 3)
    delete_first_two(own)
    later = [(NOW + 100, b"k", b"v", []), (NOW + 50, b"k", b"v", [])]
    assert produce(own, "t", batches.build(later), acks=-1)["BaseOffset"] == 6
    queries = (  # requested time, offset, returned time, first version
        (LATEST, 8, -1, 1),
        (EARLIEST, 2, -1, 1),
        (MAX_TIME, 6, NOW + 100, 7),
        (EARLIEST_LOCAL, 2, -1, 8),
        (LATEST_TIERED, -1, -1, 9),
        (EARLIEST_PENDING_UPLOAD, -1, -1, 11),
        (0, 2, NOW, 1),
        (NOW + 5, 3, NOW + 5, 1),
        (NOW + 6, 6, NOW + 100, 1),
        (NOW + 101, -1, -1, 1),
    )
    for version, client in each_version(bus, "ListOffsets"):
        if version == 0:
            old_style_offsets(client)
            continue
        for isolation in (0, 1):
            parts = [
                {"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": query[0]}
                for query in queries
            ] + [{"PartitionIndex": 3, "CurrentLeaderEpoch": -1, "Timestamp": LATEST}]
            response = client.call(
                "ListOffsets",
                version,
                ReplicaId=-1,
                IsolationLevel=isolation,
                Topics=[
                    {"Name": "t", "Partitions": parts},
                    {"Name": "no", "Partitions": parts[:1]},
                ],
                TimeoutMs=1000,
            )
            rows = [
                {
                    "PartitionIndex": 0,
                    "ErrorCode": 0 if version >= first else 35,
                    "Timestamp": timestamp if version >= first else -1,
                    "Offset": offset if version >= first else -1,
                    **since(version, 4, LeaderEpoch=0 if offset >= 0 and version >= first else -1),
                }
                for _, offset, timestamp, first in queries
            ]
            lost = {
                "ErrorCode": 3,
                "Timestamp": -1,
                "Offset": -1,
                **since(version, 4, LeaderEpoch=-1),
            }
            topics = [
                {"Name": "t", "Partitions": [*rows, {"PartitionIndex": 3, **lost}]},
                {"Name": "no", "Partitions": [{"PartitionIndex": 0, **lost}]},
            ]
            expect_equal(response, {**since(version, 2, ThrottleTimeMs=0), "Topics": topics})
        if version >= 4:
            part = {"PartitionIndex": 0, "CurrentLeaderEpoch": 4, "Timestamp": LATEST}
            response = client.call(
                "ListOffsets", version, Topics=[{"Name": "t", "Partitions": [part]}]
            )
            expect_fields(response["Topics"][0]["Partitions"][0], {"ErrorCode": 75, "Offset": -1})


def delete_first_two(client):
    part = {"PartitionIndex": 0, "Offset": 2}
    response = client.call(
        "DeleteRecords", 2, Topics=[{"Name": "t", "Partitions": [part]}], TimeoutMs=1000
    )
    expect_fields(response["Topics"][0]["Partitions"][0], {"LowWatermark": 2, "ErrorCode": 0})


@with_bus()
def test_skips_gap(client):
    """With libbus's tag, a Fetch before the start of the log continues there, and names the gap."""
    topic_id = fixture.create(client, "t")
    fill(client, "t", 2)
    delete_first_two(client)

    def fetch_from(offset, **values):
        return fetch(client, "t", topic_id, offset=offset, **values)

    for row in fetch_from(0), fetch_from(-1, SkipsGap=True), fetch_from(5, SkipsGap=True):
        expect_fields(row, {"ErrorCode": 1})
    assert "GapEndOffset" not in fetch_from(2, SkipsGap=True)
    row = fetch_from(0, SkipsGap=True)
    if client.transport == "tcp":
        expect_fields(row, {"ErrorCode": 1})
    else:
        expect_fields(row, {"ErrorCode": 0, "GapEndOffset": 2})
        expect_equal([records for _, records in batches.read(row["Records"])], [records_at(2)])


# ---- OffsetForLeaderEpoch -----------------------------------------------------------------------


@with_bus()
def test_epoch_ends(bus, own):
    """OffsetForLeaderEpoch: every version."""
    fixture.create(own, "t")
    fill(own, "t", 2)
    for version, client in each_version(bus, "OffsetForLeaderEpoch"):
        parts = [
            {"Partition": 0, "CurrentLeaderEpoch": -1, "LeaderEpoch": 0},
            {"Partition": 0, "CurrentLeaderEpoch": 0, "LeaderEpoch": 6},
            {"Partition": 0, "CurrentLeaderEpoch": 3, "LeaderEpoch": 0},
            {"Partition": 4, "CurrentLeaderEpoch": -1, "LeaderEpoch": 0},
        ]
        response = client.call(
            "OffsetForLeaderEpoch",
            version,
            ReplicaId=-1,
            Topics=[{"Topic": "t", "Partitions": parts}, {"Topic": "no", "Partitions": parts[:1]}],
        )

        def row(partition, error, epoch=-1, end=-1):
            return {
                "ErrorCode": error,
                "Partition": partition,
                **since(version, 1, LeaderEpoch=epoch),
                "EndOffset": end,
            }

        rows = [row(0, 0, 0, 4), row(0, 0), row(0, 75), row(4, 3)]
        if version < 2:  # without CurrentLeaderEpoch
            rows[2] = rows[0]
        topics = [{"Topic": "t", "Partitions": rows}, {"Topic": "no", "Partitions": [row(0, 3)]}]
        expect_equal(response, {**since(version, 2, ThrottleTimeMs=0), "Topics": topics})


@pytest.mark.skipif(not harness.has_mount_namespaces(), reason="cannot create a mount namespace")
@with_bus()
def test_epoch_after_reboot(bus, own):
    """OffsetForLeaderEpoch: after a reboot.

    A reboot may lose the tails of logs, so the leader epoch increases to let consumers detect
    it."""
    fixture.create(own, "t")
    fill(own, "t", 2)
    # A log without a checkpoint cannot tell a reboot from another loss, and starts a further epoch.
    assert bus.stop() == 0
    bus.start()
    bus.kill()
    bus.start(preexec=harness.fake_reboot(bus.directory))
    bus.address = bus.kafka()[0] if bus.transport == "tcp" else bus.socket
    with connect(bus) as client:
        (topic,) = client.call("Metadata", 9, Topics=[{"Name": "t"}])["Topics"]
        assert topic["Partitions"][0]["LeaderEpoch"] == 1, topic
        fill(client, "t", 1)
        old, new = ({"Partition": 0, "CurrentLeaderEpoch": n, "LeaderEpoch": n} for n in (0, 1))
        topics = [{"Topic": "t", "Partitions": [old, {**old, "CurrentLeaderEpoch": 1}, new]}]
        response = client.call("OffsetForLeaderEpoch", 3, ReplicaId=-1, Topics=topics)
        results = [(p["ErrorCode"], p["EndOffset"]) for p in response["Topics"][0]["Partitions"]]
        assert results == [(74, -1), (0, 4), (0, 6)], results


def test_every_version(untested_versions):
    """Every version was tested."""
    assert untested_versions(wire_client.READING) == []
