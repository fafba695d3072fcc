# SPDX-License-Identifier: Apache-2.0
"""Tests ApiVersions, Metadata, Produce and InitProducerId field by field, in every version that
busd advertises."""

import uuid

import wire_client
from wire_client import batches, codec, connection, fixture
from wire_client.fixture import (
    NO_OPERATIONS,
    NODE,
    NOW,
    each_version,
    expect_equal,
    produce,
    expect_fields,
    since,
)
from wire_client.plugin import with_bus

pytest_plugins = ["wire_client.plugin"]

PRIVATE = 1000
TWO = [(NOW, b"key", b"value", [("h", b"1"), ("h", None)]), (NOW + 5, None, None, [])]


# ---- ApiVersions --------------------------------------------------------------------------------


@with_bus()
def test_api_versions(bus):
    """ApiVersions: every version, sorted, and only APIs that are tested."""
    expected = [
        {"ApiKey": api.key, "MinVersion": api.first, "MaxVersion": api.last}
        for api in codec.APIS.values()
    ]
    for version, client in each_version(bus, "ApiVersions"):
        response = client.call(
            "ApiVersions", version, ClientSoftwareName="wire", ClientSoftwareVersion="1.0-x"
        )
        rows = response.pop("ApiKeys")
        own = since(version, 3, NodeId=1) if bus.transport == "unix" else {}
        features = (("group.version", 1), ("share.version", 1), ("transaction.version", 2))
        supported = [{"Name": f, "MinVersion": 0, "MaxVersion": n} for f, n in features]
        finalized = [{"Name": f, "MaxVersionLevel": n, "MinVersionLevel": n} for f, n in features]
        expect_equal(
            response,
            {
                "ErrorCode": 0,
                **since(version, 1, ThrottleTimeMs=0),
                **since(version, 3, FinalizedFeaturesEpoch=2, FinalizedFeatures=finalized),
                **since(version, 4, SupportedFeatures=supported),
                **own,
            },
        )
        keys = [row["ApiKey"] for row in rows]
        assert keys == sorted(set(keys)), keys
        for row in rows:
            assert row["ApiKey"] >= PRIVATE or row in expected, row
        names = [codec.BY_KEY[key].name for key in keys if key < PRIVATE]
        expect_equal(sorted(names), sorted(wire_client.DRIVEN))


@with_bus()
def test_newer_api_versions(client):
    """ApiVersions: a newer version gets a v0 response.

    An unsupported version gets a v0 response with one entry: the supported range."""
    for version in (5, 99, 32767):
        client.send_frame(client.header(18, version, 7, True) + b"an unknown future body")
        frame = client.receive_frame()
        assert frame[:4] == b"\0\0\0\7"
        response = codec.decode(codec.APIS["ApiVersions"], 0, frame[4:])
        expect_equal(
            response,
            {"ErrorCode": 35, "ApiKeys": [{"ApiKey": 18, "MinVersion": 0, "MaxVersion": 4}]},
        )


@with_bus()
def test_software_names(client):
    """ApiVersions: client software names are validated."""
    for name, version in (("", "1"), ("a", ""), ("-a", "1"), ("a", "1."), ("a b", "1")):
        for wire in (3, 4):
            response = client.call(
                "ApiVersions", wire, ClientSoftwareName=name, ClientSoftwareVersion=version
            )
            expect_equal(response, {"ErrorCode": 42, "ApiKeys": [], "ThrottleTimeMs": 0})


# ---- Metadata -----------------------------------------------------------------------------------


def topic_row(version, name, topic_id, partitions, **values):
    part = {
        "ErrorCode": 0,
        "LeaderId": NODE,
        **since(version, 7, LeaderEpoch=0),
        "ReplicaNodes": [NODE],
        "IsrNodes": [NODE],
        **since(version, 5, OfflineReplicas=[]),
    }
    return {
        "ErrorCode": 0,
        "Name": name,
        **since(version, 10, TopicId=topic_id),
        **since(version, 1, IsInternal=False),
        "Partitions": [{**part, "PartitionIndex": i} for i in range(partitions)],
        **since(version, 8, TopicAuthorizedOperations=NO_OPERATIONS),
        **values,
    }


def missing_row(version, name, error, topic_id=codec.ZERO_UUID):
    return topic_row(version, name, topic_id, 0, ErrorCode=error)


def check_cluster(version, response, with_operations=False):
    """Checks all fields except the topics."""
    brokers = response.pop("Brokers")
    assert [broker["NodeId"] for broker in brokers] == [NODE]
    assert set(brokers[0]) == {"NodeId", "Host", "Port", *since(version, 1, Rack=1)}
    assert brokers[0].get("Rack") is None
    assert response.pop("ClusterId", "x") and response.pop("ControllerId", NODE) == NODE
    operations = response.pop("ClusterAuthorizedOperations", None)
    assert (operations is not None) == (8 <= version <= 10)
    if operations is not None:
        assert (operations > 0) == with_operations, operations
    expect_equal(
        response, {**since(version, 3, ThrottleTimeMs=0), **since(version, 13, ErrorCode=0)}
    )


@with_bus(**{"auto.create.topics.enable": "false"})
def test_metadata(bus, client):
    """Metadata: every version."""
    one, two = fixture.create(client, "one", 1), fixture.create(client, "two", 2)
    for version, client in each_version(bus, "Metadata"):
        rows = [topic_row(version, "one", one, 1), topic_row(version, "two", two, 2)]

        def request(topics, **values):
            response = client.call("Metadata", version, Topics=topics, **values)
            found = response.pop("Topics")
            if topics is None and version >= 9 and bus.transport == "unix":  # our own tags
                first, second = (topic.pop("PartitionsIndex") for topic in found)
                assert 0 < first < second <= response.pop("MetadataIndex"), response
            check_cluster(version, response, "IncludeClusterAuthorizedOperations" in values)
            return found

        expect_equal(request([{"Name": "two"}, {"Name": "one"}]), rows[::-1])
        expect_equal(request([] if version == 0 else None), rows)
        if version > 0:
            expect_equal(request([]), [])
        result = request([{"Name": "no"}, {"Name": "one"}], AllowAutoTopicCreation=False)
        expect_equal(result, [missing_row(version, "no", 3), rows[0]])
        expect_equal(request([{"Name": "a/b"}]), [missing_row(version, "a/b", 17)])
        result = request(
            [{"Name": "one"}],
            IncludeClusterAuthorizedOperations=True,
            IncludeTopicAuthorizedOperations=True,
        )
        if version >= 8:
            assert result[0].pop("TopicAuthorizedOperations") & 1 << 3, result
            del rows[0]["TopicAuthorizedOperations"]
        expect_equal(result, rows[:1])


@with_bus()
def test_metadata_by_id(bus, client):
    """Metadata: by id."""
    one, other = fixture.create(client, "one", 1), uuid.UUID(int=77)
    # The Java client sends the name "", and an id takes precedence over any name.
    for version, name in [*((v, None) for v in range(10, 14)), (12, ""), (13, ""), (13, "new")]:
        with fixture.connect(bus) as client:
            response = client.call(
                "Metadata",
                version,
                Topics=[{"TopicId": one, "Name": name}, {"TopicId": other, "Name": name}],
            )
            if version < 12:
                rows = [missing_row(version, "", 42, one), missing_row(version, "", 42, other)]
            else:
                rows = [topic_row(version, "one", one, 1), missing_row(version, None, 100, other)]
            expect_equal(response["Topics"], rows)


@with_bus(**{"num.partitions": 3})
def test_auto_create(bus):
    """Metadata: creates topics if both sides allow it.

    From version 4 on the client can opt out. Earlier versions always allow automatic
    creation."""
    for version, client in each_version(bus, "Metadata"):
        name = f"t{version}-{client.unknown_tags}"
        if version >= 4:
            response = client.call(
                "Metadata", version, Topics=[{"Name": name}], AllowAutoTopicCreation=False
            )
            expect_equal(response["Topics"], [missing_row(version, name, 3)])
        response = client.call("Metadata", version, Topics=[{"Name": name}])
        (row,) = response["Topics"]
        topic_id = row.get("TopicId")
        assert topic_id != codec.ZERO_UUID
        expect_equal(row, topic_row(version, name, topic_id, 3))
        response = client.call("Metadata", version, Topics=[{"Name": "__consumer_offsets"}])
        (row,) = response["Topics"]
        assert row["Partitions"] and (version == 0 or row["IsInternal"]), row


@with_bus(**{"auto.create.topics.enable": "false"})
def test_no_auto_create(bus):
    """Metadata: creates no topics unless busd allows it."""
    for version, client in each_version(bus, "Metadata"):
        response = client.call("Metadata", version, Topics=[{"Name": "t"}])
        expect_equal(response["Topics"], [missing_row(version, "t", 3)])


# ---- Produce ------------------------------------------------------------------------------------


def produced(version, index, offset, **values):
    return {
        "Index": index,
        "ErrorCode": 0,
        "BaseOffset": offset,
        "LogAppendTimeMs": -1,
        **since(version, 5, LogStartOffset=0),
        **since(version, 8, RecordErrors=[], ErrorMessage=None),
        **values,
    }


@with_bus()
def test_produce_versions(bus, client):
    """Produce: every version."""
    fixture.create(client, "t", 2)
    next_offset = 0
    for version, client in each_version(bus, "Produce"):
        known, missing = (fixture.named(client, name, version >= 13) for name in ("t", "no"))
        for acks in (1, -1):
            response = client.call(
                "Produce",
                version,
                TransactionalId=None,
                Acks=acks,
                TimeoutMs=10000,
                TopicData=[
                    {**known, "PartitionData": [
                        {"Index": 0, "Records": batches.build(TWO)},
                        {"Index": 7, "Records": batches.build(TWO)},
                        {"Index": 1, "Records": batches.build(TWO)},
                    ]},
                    {**missing, "PartitionData": [{"Index": 0, "Records": batches.build(TWO)}]},
                ],
            )  # fmt: skip
            unknown = {"ErrorCode": 3, **since(version, 5, LogStartOffset=-1)}
            for topic in response["Responses"]:
                for row in topic["PartitionResponses"]:
                    if row["ErrorCode"] and version >= 8:
                        assert row["ErrorMessage"]
                        row["ErrorMessage"] = None
            rows = [
                produced(version, 0, next_offset),
                produced(version, 7, -1, **unknown),
                produced(version, 1, next_offset),
            ]
            lost = [produced(version, 0, -1, **unknown | since(version, 13, ErrorCode=100))]
            expect_equal(
                response,
                {
                    "Responses": [
                        {**known, "PartitionResponses": rows},
                        {**missing, "PartitionResponses": lost},
                    ],
                    "ThrottleTimeMs": 0,
                },
            )
            next_offset += 2


@with_bus()
def test_produce_acks_none(bus, client):
    """Produce: acks=0.

    With acks=0 there is no response, so the next response belongs to the next request."""
    topic_id = fixture.create(client, "t")
    for version, client in each_version(bus, "Produce"):
        name = fixture.named(client, "t", version >= 13)
        part = [{"Index": 0, "Records": batches.build(TWO)}]
        client.send("Produce", version, Acks=0, TopicData=[{**name, "PartitionData": part}])
        client.sent.pop()
        assert fixture.fetch(client, "t", topic_id)["HighWatermark"] > 0
        connection.Client.driven.add((client.transport, 0, version))
        part = [{"Index": 0, "Records": b"junk"}]
        client.send("Produce", version, Acks=0, TopicData=[{**name, "PartitionData": part}])
        assert client.is_closed()


@with_bus()
def test_old_produce(bus, client):
    """Produce: versions 0 to 2 close the connection.

    Versions 0 to 2 are advertised for the sake of old clients, but close the connection."""
    fixture.create(client, "t")
    for version in range(3):
        with fixture.connect(bus) as client:
            client.send_frame(client.header(0, version, 1, False) + b"\0\1\0\0\0\1\0\0\0\0")
            assert client.is_closed()


@with_bus()
def test_append_time(bus, client):
    """Produce: LogAppendTime."""
    topic_id = fixture.create(client, "t", message_timestamp_type="LogAppendTime")
    for version, client in each_version(bus, "Produce"):
        row = produce(client, "t", batches.build(TWO), version)
        assert row["ErrorCode"] == 0 and row["LogAppendTimeMs"] > NOW, row
        fetched = batches.read(
            fixture.fetch(client, "t", topic_id, offset=row["BaseOffset"])["Records"]
        )
        header, records = fetched[-1]
        assert header["Attributes"] & 8 and header["MaxTimestamp"] == row["LogAppendTimeMs"]
        assert {record[1] for record in records} == {row["LogAppendTimeMs"]}


@with_bus()
def test_max_timestamp(client):
    """Produce: a wrong maximum timestamp, which some clients send, is corrected."""
    codecs = [number for number in range(5) if batches.available(number)]
    for number in codecs:
        topic_id = fixture.create(client, f"t{number}")
        for wrong in (-1, 0, NOW, NOW + 4, NOW + 99999999, 2**63 - 1):
            row = produce(client, f"t{number}", batches.build(TWO, number, MaxTimestamp=wrong))
            assert row["ErrorCode"] == 0, row
            raw = fixture.fetch(client, f"t{number}", topic_id, offset=row["BaseOffset"])["Records"]
            ((header, records),) = batches.read(raw)
            assert header["MaxTimestamp"] == NOW + 5, (wrong, header)
            expect_equal([record[1:] for record in records], TWO)


@with_bus()
def test_produce_idempotent(bus, own):
    """Produce: idempotence."""
    topic_id = fixture.create(own, "t")
    for version, client in each_version(bus, "Produce"):
        identity = client.call(
            "InitProducerId", 5, TransactionalId=None, ProducerId=-1, ProducerEpoch=-1
        )

        def send(sequence, epoch=0):
            fields = {
                "ProducerId": identity["ProducerId"],
                "ProducerEpoch": epoch,
                "BaseSequence": sequence,
            }
            return produce(client, "t", batches.build(TWO, **fields), version)

        first = send(0)
        second = send(2)
        assert second["BaseOffset"] == first["BaseOffset"] + 2
        expect_fields(send(0), {"ErrorCode": 0, "BaseOffset": first["BaseOffset"]})
        expect_fields(send(9), {"ErrorCode": 45, "BaseOffset": -1})
        expect_fields(send(0, 1), {"ErrorCode": 0})
        expect_fields(send(4, 0), {"ErrorCode": 47})
    header, _ = batches.read(fixture.fetch(own, "t", topic_id)["Records"])[0]
    assert header["ProducerId"] >= 0 and header["BaseSequence"] == 0


# ---- InitProducerId -----------------------------------------------------------------------------


@with_bus()
def test_producer_ids(bus):
    """InitProducerId: every version."""
    ids = set()
    for version, client in each_version(bus, "InitProducerId"):
        rejected = {"ThrottleTimeMs": 0, "ProducerId": -1, "ProducerEpoch": -1}

        def request(**values):
            fields = {
                "TransactionTimeoutMs": 60000,
                "ProducerId": -1,
                "ProducerEpoch": -1,
                **values,
            }
            response = client.call("InitProducerId", version, **fields)
            if bus.transport == "unix":
                fixture.pop_error_message(response)
            return response

        for values in ({}, {"ProducerId": 5, "ProducerEpoch": 2}):
            response = request(**values)
            ids.add(response["ProducerId"])
            expect_fields(response, {"ThrottleTimeMs": 0, "ErrorCode": 0, "ProducerEpoch": 0})
        expect_equal(request(TransactionalId=""), {**rejected, "ErrorCode": 42})
        if version >= 3:
            expect_equal(request(ProducerId=5), {**rejected, "ErrorCode": 42})
            expect_equal(request(ProducerEpoch=5), {**rejected, "ErrorCode": 42})
    assert len(ids) == 2 * (6 + 4) and min(ids) >= 0, ids


def test_every_version(untested_versions):
    """Every version was tested."""
    assert untested_versions(wire_client.DATA) == []
