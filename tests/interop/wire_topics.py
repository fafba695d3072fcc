# SPDX-License-Identifier: Apache-2.0
"""Tests creating, altering, describing and deleting topics in every version that busd
advertises."""

import uuid

import wire_client
from wire_client import batches, codec, fixture
from wire_client.fixture import (
    NO_OPERATIONS,
    NODE,
    NOW,
    each_version,
    expect_equal,
    produce,
    expect_fields,
    since,
    pop_error_message,
)
from wire_client.plugin import with_bus

pytest_plugins = ["wire_client.plugin"]

ONE = [(NOW, b"key", b"value", [])]
FROM_TOPIC, FROM_STATIC, FROM_DEFAULT = 1, 4, 5


# ---- CreateTopics, CreatePartitions --------------------------------------------------------------


@with_bus(**{"num.partitions": 3})
def test_creates(bus):
    """CreateTopics: every version."""
    for version, client in each_version(bus, "CreateTopics"):
        suffix = f"{version}{client.unknown_tags}"

        def request(validate=False, **values):
            topic = {"Name": "t" + suffix, "NumPartitions": 2, "ReplicationFactor": 1, **values}
            response = client.call(
                "CreateTopics", version, Topics=[topic], timeoutMs=10000, validateOnly=validate
            )
            (row,) = response.pop("Topics")
            expect_equal(response, since(version, 2, ThrottleTimeMs=0))
            pop_error_message(row)
            assert row.pop("Name") == topic["Name"]
            return row

        def expect_created(row, partitions, has_id=True, **configs):
            assert (row.pop("TopicId", codec.ZERO_UUID) != codec.ZERO_UUID) == (
                version >= 7 and has_id
            )
            found = {config["Name"]: config for config in row.pop("Configs", ())}
            expect_equal(
                row,
                {
                    "ErrorCode": 0,
                    **since(version, 5, NumPartitions=partitions, ReplicationFactor=1),
                },
            )
            if version < 5:
                return
            for name, (value, source) in {
                "retention.bytes": ("-1", FROM_DEFAULT),
                **configs,
            }.items():
                plain = {"ReadOnly": False, "IsSensitive": False}
                expect_equal(
                    found[name], {"Name": name, "Value": value, "ConfigSource": source, **plain}
                )

        def expect_rejected(row, error):
            none = since(version, 5, NumPartitions=-1, ReplicationFactor=-1, Configs=None)
            expect_equal(
                row, {**since(version, 7, TopicId=codec.ZERO_UUID), "ErrorCode": error, **none}
            )

        config = [
            {"Name": "retention.ms", "Value": "1000"},
            {"Name": "max.message.bytes", "Value": None},
        ]
        overrides = {"retention.ms": ("1000", FROM_TOPIC)}
        if version >= 1:
            expect_created(request(True, Configs=config), 2, False, **overrides)
        expect_created(request(Configs=config), 2, **overrides)
        expect_rejected(request(), 36)
        expect_created(request(Name="d" + suffix, NumPartitions=-1, ReplicationFactor=-1), 3)
        assignments = [{"PartitionIndex": i, "BrokerIds": [NODE]} for i in range(4)]
        manual = {"NumPartitions": -1, "ReplicationFactor": -1}
        expect_created(request(Name="a" + suffix, Assignments=assignments, **manual), 4)
        expect_rejected(
            request(
                Name="x" + suffix, Assignments=[{"PartitionIndex": 0, "BrokerIds": [99]}], **manual
            ),
            39,
        )
        expect_rejected(request(Name="x" + suffix, NumPartitions=0), 37)
        expect_rejected(request(Name="x" + suffix, ReplicationFactor=3), 38)
        expect_rejected(request(Name="x" + suffix, Configs=[{"Name": "no.such", "Value": "1"}]), 40)
        expect_rejected(request(Name="a/b"), 17)


@with_bus()
def test_adds_partitions(bus, own):
    """CreatePartitions: every version."""
    for version, client in each_version(bus, "CreatePartitions"):
        name = f"t{version}{client.unknown_tags}"
        fixture.create(own, name)
        for validate, count, assignments, topic_name, error in (
            (True, 3, None, name, 0),
            (False, 3, [{"BrokerIds": [NODE]}] * 2, name, 0),
            (False, 3, None, name, 37),
            (False, 4, [{"BrokerIds": [5]}], name, 39),
            (False, 4, None, "no", 3),
        ):
            topics = [{"Name": topic_name, "Count": count, "Assignments": assignments}]
            response = client.call(
                "CreatePartitions", version, Topics=topics, ValidateOnly=validate
            )
            pop_error_message(response["Results"][0])
            expect_equal(
                response,
                {"ThrottleTimeMs": 0, "Results": [{"Name": topic_name, "ErrorCode": error}]},
            )
        (topic,) = own.call("Metadata", 1, Topics=[{"Name": name}])["Topics"]
        assert len(topic["Partitions"]) == 3


# ---- DeleteTopics, DeleteRecords -----------------------------------------------------------------


@with_bus()
def test_deletes(bus, own):
    """DeleteTopics: every version."""
    for version, client in each_version(bus, "DeleteTopics"):
        topic_id, other = fixture.create(own, "t"), uuid.UUID(int=5)

        def request(*topics):
            names = [topic.get("Name") for topic in topics]
            response = client.call(
                "DeleteTopics", version, Topics=topics, TopicNames=names, TimeoutMs=1000
            )
            for row in response["Responses"]:
                pop_error_message(row)
            assert response.pop("ThrottleTimeMs", 0) == 0
            return response["Responses"]

        ids = since(version, 6, TopicId=topic_id), since(version, 6, TopicId=codec.ZERO_UUID)
        expect_equal(
            request({"Name": "t"}, {"Name": "no"}),
            [{"Name": "t", **ids[0], "ErrorCode": 0}, {"Name": "no", **ids[1], "ErrorCode": 3}],
        )
        expect_equal(request({"Name": "t"}), [{"Name": "t", **ids[1], "ErrorCode": 3}])
        if version >= 6:
            again = fixture.create(own, "t")
            assert again != topic_id
            by_id = ({"Name": None, "TopicId": topic_id}, {"Name": None, "TopicId": again})
            rows = [(None, topic_id, 100), ("t", again, 0)]
            expect_equal(
                request(*by_id), [{"Name": n, "TopicId": i, "ErrorCode": e} for n, i, e in rows]
            )
            expect_equal(
                request({"Name": "t", "TopicId": other}),
                [{"Name": "t", "TopicId": other, "ErrorCode": 42}],
            )


@with_bus()
def test_deletes_records(bus, own):
    """DeleteRecords: every version."""
    for version, client in each_version(bus, "DeleteRecords"):
        name = f"t{version}{client.unknown_tags}"
        fixture.create(own, name)
        for _ in range(4):
            produce(own, name, batches.build(ONE))
        parts = [(0, 2), (0, 1), (0, 9), (3, 1), (0, -1)]
        response = client.call(
            "DeleteRecords",
            version,
            Topics=[
                {
                    "Name": name,
                    "Partitions": [{"PartitionIndex": p, "Offset": o} for p, o in parts],
                },
                {"Name": "no", "Partitions": [{"PartitionIndex": 0, "Offset": 1}]},
            ],
            TimeoutMs=1000,
        )
        rows = [(0, 2, 0), (0, 2, 0), (0, -1, 1), (3, -1, 3), (0, 4, 0)]
        rows = [{"PartitionIndex": p, "LowWatermark": low, "ErrorCode": e} for p, low, e in rows]
        lost = [{"PartitionIndex": 0, "LowWatermark": -1, "ErrorCode": 3}]
        topics = [{"Name": name, "Partitions": rows}, {"Name": "no", "Partitions": lost}]
        expect_equal(response, {"ThrottleTimeMs": 0, "Topics": topics})


# ---- DescribeTopicPartitions ---------------------------------------------------------------------


@with_bus()
def test_topic_pages(bus, own):
    """DescribeTopicPartitions: pagination."""
    ids = {name: fixture.create(own, name, 3) for name in ("b", "a", "c")}
    for version, client in each_version(bus, "DescribeTopicPartitions"):

        def request(names, limit=2000, cursor=None):
            response = client.call(
                "DescribeTopicPartitions",
                version,
                Topics=[{"Name": name} for name in names],
                ResponsePartitionLimit=limit,
                Cursor=cursor,
            )
            assert response.pop("ThrottleTimeMs") == 0
            for topic in response["Topics"]:
                operations = topic.pop("TopicAuthorizedOperations")
                assert operations == NO_OPERATIONS if topic["ErrorCode"] else operations & 1 << 3
            return response["Topics"], response["NextCursor"]

        def topic(name, first=0, last=2, **values):
            part = {
                "ErrorCode": 0,
                "LeaderId": NODE,
                "LeaderEpoch": 0,
                "ReplicaNodes": [NODE],
                "IsrNodes": [NODE],
                "EligibleLeaderReplicas": [],
                "LastKnownElr": [],
                "OfflineReplicas": [],
            }
            rows = [{**part, "PartitionIndex": i} for i in range(first, last + 1)]
            head = {
                "ErrorCode": 0,
                "Name": name,
                "TopicId": ids.get(name, codec.ZERO_UUID),
                "IsInternal": False,
            }
            return {**head, "Partitions": rows, **values}

        lost = topic("no", ErrorCode=3, Partitions=[])
        expect_equal(request([]), ([topic("a"), topic("b"), topic("c")], None))
        expect_equal(request(["no", "c", "a", "c"]), ([topic("a"), topic("c"), lost], None))
        here = {"TopicName": "b", "PartitionIndex": 1}
        expect_equal(request([], 4), ([topic("a"), topic("b", last=0)], here))
        expect_equal(request([], 5, here), ([topic("b", 1), topic("c")], None))
        expect_equal(request([], 3), ([topic("a")], {"TopicName": "b", "PartitionIndex": 0}))


# ---- configurations ------------------------------------------------------------------------------


def config_of(version, name, value, source, kind, **values):
    return {
        "Name": name,
        "Value": value,
        "ReadOnly": False,
        "IsSensitive": False,
        **(since(version, 1, ConfigSource=source, Synonyms=[]) or {"IsDefault": source == 5}),
        **since(version, 3, ConfigType=kind, Documentation=None),
        **values,
    }


NEVER = str(2**63 - 1)

# Kafka's topic settings: the default value and the name of the broker setting.
KAFKA_SETTINGS = {
    "cleanup.policy": ("delete", "log.cleanup.policy"),
    "retention.ms": ("604800000", "log.retention.ms"),
    "retention.bytes": ("-1", "log.retention.bytes"),
    "segment.bytes": ("1073741824", "log.segment.bytes"),
    "segment.ms": ("604800000", "log.roll.ms"),
    "segment.jitter.ms": ("0", "log.roll.jitter.ms"),
    "segment.index.bytes": ("10485760", "log.index.size.max.bytes"),
    "index.interval.bytes": ("4096", "log.index.interval.bytes"),
    "max.message.bytes": ("1048588", "message.max.bytes"),
    "min.insync.replicas": ("1", "min.insync.replicas"),
    "unclean.leader.election.enable": ("false", "unclean.leader.election.enable"),
    "compression.type": ("producer", "compression.type"),
    "compression.gzip.level": ("-1", "compression.gzip.level"),
    "compression.lz4.level": ("9", "compression.lz4.level"),
    "compression.zstd.level": ("3", "compression.zstd.level"),
    "message.timestamp.type": ("CreateTime", "log.message.timestamp.type"),
    "message.timestamp.before.max.ms": (NEVER, "log.message.timestamp.before.max.ms"),
    "message.timestamp.after.max.ms": (NEVER, "log.message.timestamp.after.max.ms"),
    "min.cleanable.dirty.ratio": ("0.5", "log.cleaner.min.cleanable.ratio"),
    "min.compaction.lag.ms": ("0", "log.cleaner.min.compaction.lag.ms"),
    "max.compaction.lag.ms": (NEVER, "log.cleaner.max.compaction.lag.ms"),
    "delete.retention.ms": ("86400000", "log.cleaner.delete.retention.ms"),
    "file.delete.delay.ms": ("60000", "log.segment.delete.delay.ms"),
    "flush.messages": (NEVER, "log.flush.interval.messages"),
    "flush.ms": (NEVER, "log.flush.interval.ms"),
    "preallocate": ("false", "log.preallocate"),
    "leader.replication.throttled.replicas": ("", "leader.replication.throttled.replicas"),
    "follower.replication.throttled.replicas": ("", "follower.replication.throttled.replicas"),
    "remote.storage.enable": ("false", "log.remote.storage.enable"),
    "local.retention.ms": ("-2", "log.local.retention.ms"),
    "local.retention.bytes": ("-2", "log.local.retention.bytes"),
    "remote.log.copy.disable": ("false", "log.remote.log.copy.disable"),
    "remote.log.delete.on.disable": ("false", "log.remote.log.delete.on.disable"),
    "remote.copy.lag.ms": ("0", "log.remote.copy.lag.ms"),
    "remote.copy.lag.bytes": ("0", "log.remote.copy.lag.bytes"),
}


@with_bus()
def test_accepts_kafka_values(bus, own):
    """CreateTopics: the values that Kafka accepts."""
    codecs = ("uncompressed", "gzip", "snappy", "lz4", "zstd")
    accepted = [("compression.type", name) for name in codecs] + [
        ("max.message.bytes", 2**31 - 1),
        ("retention.bytes", -(2**63)),
        ("retention.ms", " +86400000 "),
        ("cleanup.policy", ""),
        ("min.insync.replicas", 100),
        ("local.retention.ms", 1),
    ]
    batch = batches.build(ONE)
    for i, (name, value) in enumerate(accepted):
        fixture.create(own, f"t{i}", **{name: value})
        assert produce(own, f"t{i}", batch)["ErrorCode"] == 0, name
        (segment,) = bus.partition_dir(f"t{i}").glob("0*.log")
        with open(segment, "rb") as file:
            assert file.read(len(batch))[16:] == batch[16:], name  # stored as received
    fixture.create(own, "closed", max_message_bytes=0)
    assert produce(own, "closed", batch)["ErrorCode"] == 10
    tiered = [{"Name": "remote.storage.enable", "Value": "true"}]
    topic = {"Name": "x", "NumPartitions": 1, "ReplicationFactor": 1, "Configs": tiered}
    (row,) = own.call("CreateTopics", 7, Topics=[topic])["Topics"]
    assert row["ErrorCode"] == 40 and "no tiered storage" in row["ErrorMessage"], row


def expect_kafka_settings(client, overridden):
    """Tools that copy a topic specify every setting. `overridden` are those that this bus sets."""
    fixture.create(client, "plain")
    fixture.create(client, "named", **{name: value for name, (value, _) in KAFKA_SETTINGS.items()})
    for topic in ("plain", "named"):
        resource = {
            "ResourceType": 2,
            "ResourceName": topic,
            "ConfigurationKeys": list(KAFKA_SETTINGS),
        }
        response = client.call("DescribeConfigs", 4, Resources=[resource], IncludeSynonyms=True)
        found = {config["Name"]: config for config in response["Results"][0]["Configs"]}
        expect_equal(set(found), set(KAFKA_SETTINGS))
        for name, (value, server_name) in KAFKA_SETTINGS.items():
            if name in overridden:
                continue
            own = [(name, value, FROM_TOPIC)] if topic == "named" else []
            expected = [*own, (server_name, value, FROM_DEFAULT)]
            synonyms = [(s["Name"], s["Value"], s["Source"]) for s in found[name]["Synonyms"]]
            expect_equal(synonyms, expected)
            expect_fields(found[name], {"Value": value, "ConfigSource": expected[0][2]})


@with_bus(**{"log.retention.ms": 5000})
def test_describes_configs(bus, own):
    """DescribeConfigs: every version."""
    expect_kafka_settings(own, {"retention.ms", "segment.bytes"})
    fixture.create(own, "t", max_message_bytes=5000)
    for version, client in each_version(bus, "DescribeConfigs"):

        def request(kind, name, keys, **values):
            resource = {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}
            response = client.call("DescribeConfigs", version, Resources=[resource], **values)
            (row,) = response.pop("Results")
            expect_equal(response, {"ThrottleTimeMs": 0})
            pop_error_message(row)
            expect_fields(row, {"ResourceType": kind, "ResourceName": name})
            return row

        keys = ["max.message.bytes", "retention.ms", "no.such", "flush.ms"]
        row = request(2, "t", keys)
        found = {config["Name"]: config for config in row["Configs"]}
        assert row["ErrorCode"] == 0 and set(found) <= set(keys)
        expect_equal(
            found["max.message.bytes"],
            config_of(version, "max.message.bytes", "5000", FROM_TOPIC, 3),
        )
        expect_equal(
            found["retention.ms"], config_of(version, "retention.ms", "5000", FROM_STATIC, 5)
        )
        row = request(
            2, "t", ["max.message.bytes"], IncludeSynonyms=True, IncludeDocumentation=True
        )
        (config,) = row["Configs"]
        assert bool(config.pop("Documentation", None)) == (version >= 3)
        if version >= 1:
            synonyms = [(s["Name"], s["Value"], s["Source"]) for s in config["Synonyms"]]
            assert synonyms[0] == ("max.message.bytes", "5000", FROM_TOPIC), synonyms
            assert synonyms[-1] == ("message.max.bytes", "1048588", FROM_DEFAULT), synonyms
        assert len(request(2, "t", None)["Configs"]) > 20
        (config,) = request(4, str(NODE), ["auto.create.topics.enable"])["Configs"]
        expect_equal(
            config, config_of(version, "auto.create.topics.enable", "true", FROM_DEFAULT, 1)
        )
        found = {config["Name"]: config for config in request(4, str(NODE), None)["Configs"]}
        for name, value in (
            ("broker.id", str(NODE)),
            ("log.dirs", str(bus.data)),
            ("log.retention.hours", "1"),  # rounded up
            ("log.roll.hours", "168"),
        ):
            expect_fields(found[name], {"Value": value, "ReadOnly": True})
        count = len(request(4, "", None)["Configs"])
        # over TCP: only cluster-wide settings
        assert count > 50 if bus.transport == "unix" else count == 0, count
        for kind, name, error in ((2, "no", 3), (4, "77", 42), (99, "x", 42)):
            expect_fields(request(kind, name, None), {"ErrorCode": error, "Configs": []})


def value_of(client, name):
    resource = {"ResourceType": 2, "ResourceName": "t", "ConfigurationKeys": [name]}
    (config,) = client.call("DescribeConfigs", 1, Resources=[resource])["Results"][0]["Configs"]
    return config["Value"]


def own_settings(client, kind, name):
    """Returns the values that a tool takes for those that were set on the resource."""
    resource = {"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": None}
    (row,) = client.call("DescribeConfigs", 4, Resources=[resource])["Results"]
    assert row["ErrorCode"] == 0, row
    inherited = (FROM_STATIC, FROM_DEFAULT)
    return {c["Name"]: c["Value"] for c in row["Configs"] if c["ConfigSource"] not in inherited}


def restarts(bus):
    """Yields a client, and another after a restart of busd."""
    with fixture.connect(bus) as client:
        yield client
    assert bus.stop() == 0
    bus.start()
    bus.address = bus.kafka()[0] if bus.transport == "tcp" else bus.socket
    with fixture.connect(bus) as client:
        yield client


@with_bus()
def test_keeps_spellings(bus, own):
    """DescribeConfigs: a value reads back as it was written."""
    ratios = ("1.0", "1", "0.50", ".5", "0.00001", "1.0E-4")
    kept = [("min.cleanable.dirty.ratio", ratio) for ratio in ratios] + [
        ("cleanup.policy", "delete, compact"),
        ("leader.replication.throttled.replicas", "0:1, 0:2"),
        ("preallocate", "False"),
        ("retention.ms", "+5000"),
    ]
    cases = [(name, value, value) for name, value in kept] + [
        ("retention.ms", "5s", "5000"),
        ("retention.ms", "05000", "5000"),  # as in Kafka
        ("cleanup.policy", "Compact", "compact"),
        ("min.cleanable.dirty.ratio", "0x1p-1", "0.5"),
        ("min.cleanable.dirty.ratio", "0.5" + "0" * 1000, "0.5"),
    ]
    for i, (name, written, _) in enumerate(cases):
        fixture.create(own, f"t{i}", **{name: written})
        bus.busctl("topic", "alter", f"t{i}", "-c", "flush.ms=7")
    for client in restarts(bus):
        for i, (name, _, read) in enumerate(cases):
            expect_equal(own_settings(client, 2, f"t{i}"), {name: read, "flush.ms": "7"})


@with_bus(**{"log.storage.type": "memory"})
def test_reports_implicit_values(bus, own):
    """DescribeConfigs: what busd has stored is no user's choice."""
    fixture.create(own, "chosen", storage_type="memory")
    fixture.create(own, "jobs")
    bus.busctl("produce", "jobs", stdin="a\n")
    bus.busctl("queue", "create", "jobs")
    bus.busctl("work", "-c", 1, "jobs", "--", "cat")
    is_libbus = bus.transport == "unix"
    stored = {"storage.type": "memory", "retention.queues": "jobs"}
    throttle = ["leader.replication.throttled.rate"]
    broker = {"ResourceType": 4, "ResourceName": str(NODE), "ConfigurationKeys": throttle}
    for client in restarts(bus):
        expect_equal(own_settings(client, 2, "chosen"), {"storage.type": "memory"})
        expect_equal(own_settings(client, 2, "jobs"), stored if is_libbus else {})
        expect_equal("share.delivery.count.limit" in own_settings(client, 32, "jobs"), is_libbus)
        (row,) = client.call("DescribeConfigs", 4, Resources=[broker])["Results"]
        expect_equal(bool(row["Configs"]), is_libbus)


@with_bus()
def test_alters_configs(bus, own):
    """AlterConfigs: every version."""
    fixture.create(own, "t", retention_ms=1)
    for version, client in each_version(bus, "AlterConfigs"):

        def request(name="t", validate=False, kind=2, **configs):
            configs = [{"Name": k.replace("_", "."), "Value": v} for k, v in configs.items()]
            resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs}
            response = client.call(
                "AlterConfigs", version, Resources=[resource], ValidateOnly=validate
            )
            (row,) = response["Responses"]
            pop_error_message(row)
            error = row["ErrorCode"]
            row = {"ErrorCode": error, "ResourceType": kind, "ResourceName": name}
            expect_equal(response, {"ThrottleTimeMs": 0, "Responses": [row]})
            return error

        expect_equal(
            (request(retention_ms="77", segment_ms="1000000"), value_of(own, "retention.ms")),
            (0, "77"),
        )
        expect_equal(
            (request(validate=True, retention_ms="78"), value_of(own, "retention.ms")), (0, "77")
        )
        # Settings that are not specified revert to their defaults.
        expect_equal(
            (request(segment_ms="2000000"), value_of(own, "retention.ms")), (0, "604800000")
        )
        expect_equal([request(no_such="1"), request(retention_ms="x"), request("no")], [40, 40, 3])
        expect_equal([request("77", kind=4), request("x", kind=99)], [42, 42])


@with_bus()
def test_alters_incrementally(bus, own):
    """IncrementalAlterConfigs: every version."""
    fixture.create(own, "t", 250)  # enough for the long list of replicas
    put, drop, append, subtract = range(4)
    for version, client in each_version(bus, "IncrementalAlterConfigs"):

        def request(setting, operation, value, name="t", validate=False):
            configs = [{"Name": setting, "ConfigOperation": operation, "Value": value}]
            resource = {"ResourceType": 2, "ResourceName": name, "Configs": configs}
            response = client.call(
                "IncrementalAlterConfigs", version, Resources=[resource], ValidateOnly=validate
            )
            (row,) = response["Responses"]
            pop_error_message(row)
            error = row["ErrorCode"]
            row = {"ErrorCode": error, "ResourceType": 2, "ResourceName": name}
            expect_equal(response, {"ThrottleTimeMs": 0, "Responses": [row]})
            return error, value_of(own, setting) if not error else None

        expect_equal(request("retention.ms", put, "5"), (0, "5"))
        expect_equal(request("retention.ms", put, "6", validate=True), (0, "5"))
        expect_equal(request("retention.ms", drop, None), (0, "604800000"))
        expect_equal(request("cleanup.policy", append, "compact"), (0, "delete,compact"))
        expect_equal(request("cleanup.policy", subtract, "compact"), (0, "delete"))
        throttled = "leader.replication.throttled.replicas"
        many = ",".join(f"{i}:1" for i in range(4000))
        expect_equal(request(throttled, put, many), (0, many))
        expect_equal(request(throttled, append, "7:1,7:2"), (0, many + ",7:2"))
        expect_equal(request("retention.ms", append, "7")[0], 40)
        expect_equal(request("retention.ms", put, None)[0], 42)
        expect_equal(request("retention.ms", 9, "1")[0], 42)
        expect_equal(request("retention.ms", put, "1", name="no")[0], 3)


@with_bus()
def test_lists_config_resources(bus, own):
    """ListConfigResources: every version."""
    fixture.create(own, "t")
    configs = [{"Name": "consumer.session.timeout.ms", "Value": "60000"}]
    group = {"ResourceType": 32, "ResourceName": "g", "Configs": configs}
    assert own.call("AlterConfigs", 2, Resources=[group])["Responses"][0]["ErrorCode"] == 0
    for version, client in each_version(bus, "ListConfigResources"):

        def request(*types):
            values = since(version, 1, ResourceTypes=list(types))
            response = client.call("ListConfigResources", version, **values)
            rows = response["ConfigResources"]
            return response["ErrorCode"], {(r["ResourceType"], r["ResourceName"]) for r in rows}

        if version == 0:  # only subscriptions to client metrics
            expect_equal(request(), (0, set()))
            continue
        expect_equal(request(32, 4, 16), (0, {(32, "g"), (4, str(NODE))}))
        assert request()[1] >= {(2, "t"), (32, "g"), (4, str(NODE))}
        expect_equal([request(kind) for kind in (0, 6, 64, -128)], [(35, set())] * 4)


def test_every_version(untested_versions):
    """Every version was tested."""
    assert untested_versions(wire_client.TOPICS) == []
