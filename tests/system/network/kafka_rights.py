# SPDX-License-Identifier: Apache-2.0
"""Tests that each request needs the ACLs that Kafka requires, and that denials are logged."""

import struct
import sys

import harness
import pytest

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
import wire_client  # noqa: E402
from wire_client import batches, codec, connection, fixture  # noqa: E402
from wire_client.fixture import expect_equal  # noqa: E402

OFFSETS = "__consumer_offsets"
TOPIC, GROUP, CLUSTER, TXN = (2, "t"), (3, "g"), (4, "kafka-cluster"), (5, "x")
QUEUE = (3, "q")
READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE = range(3, 9)
ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT = range(9, 13)
OPERATIONS = dict(enumerate(("Read", "Write", "Create", "Delete", "Alter", "Describe"), READ))
OPERATIONS |= dict(enumerate(("Action", "DescribeConfigs", "AlterConfigs", "Idempotent"), ACTION))
LITERAL, PREFIXED = 3, 4
DENIED = {2: 29, 3: 30, 4: 31, 5: 53}  # the error for each type of resource
ANY_ACL = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
UNRESTRICTED = {"ApiVersions", "SaslHandshake", "SaslAuthenticate", "DescribeCluster"}
FILTERED = {"ListGroups", "ListTransactions"}

SETTINGS = {
    **harness.SMALL_SEGMENTS,
    "listeners": "127.0.0.1:0",
    "allow.everyone.if.no.acl.found": "false",
    "group.initial.rebalance.delay.ms": 0,
}


def config(kind, name, **fields):
    return {"Resources": [{"ResourceType": kind, "ResourceName": name, **fields}]}


def requests(topic_id):
    """Returns rows of an API, a version, the request and the ACLs that it needs."""
    topic = {"Name": "t", "Topic": "t", "TopicName": "t", "TopicId": topic_id}
    t = {"Topics": [{**topic, "Partitions": [{}], "PartitionIndexes": [0], "Count": 2}]}
    indexes = {"Topics": [{**topic, "Partitions": [0]}]}
    g, q = ({"GroupId": name, "MemberId": "m"} for name in "gq")
    x = {"TransactionalId": "x", "TransactionTimeoutMs": 60000}
    batch = batches.build([(fixture.NOW, None, b"v", [])])
    data = [{**topic, "PartitionData": [{"Records": batch}]}]
    join = {"SessionTimeoutMs": 30000, "ProtocolType": "p", "Protocols": [{"Name": "p"}]}
    member = {"SubscribedTopicNames": ["t"], "RebalanceTimeoutMs": 1000, "TopicPartitions": []}
    commit = {**t, "GroupId": "g", "GenerationIdOrMemberEpoch": -1, "GenerationId": -1}
    new = {"Topics": [{"Name": "new", "NumPartitions": 1, "ReplicationFactor": 1}]}
    quorum = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}
    rows = [
        ("Produce", 9, {"Acks": 1, "TopicData": data}, (WRITE, TOPIC)),
        ("Produce", 13, {"Acks": 1, "TopicData": data}, (WRITE, TOPIC)),
        ("Fetch", 16, {**t, "SessionEpoch": -1}, (READ, TOPIC)),
        ("ListOffsets", 1, t, (DESCRIBE, TOPIC)),
        ("Metadata", 4, t, (DESCRIBE, TOPIC)),
        ("DescribeTopicPartitions", 0, t, (DESCRIBE, TOPIC)),
        ("OffsetForLeaderEpoch", 1, t, (DESCRIBE, TOPIC)),
        ("DescribeProducers", 0, t, (READ, TOPIC)),
        ("CreateTopics", 7, new, (CREATE, (2, "new"))),
        ("DeleteTopics", 5, {"TopicNames": ["new"]}, (DELETE, (2, "new"))),
        ("CreatePartitions", 3, t, (ALTER, TOPIC)),
        ("DeleteRecords", 2, t, (DELETE, TOPIC)),
        ("FindCoordinator", 3, {"Key": "g"}, (DESCRIBE, GROUP)),
        ("FindCoordinator", 3, {"Key": "x", "KeyType": 1}, (DESCRIBE, TXN)),
        ("OffsetCommit", 8, commit, (READ, GROUP), (READ, TOPIC)),
        ("OffsetFetch", 7, {**g, **t}, (DESCRIBE, GROUP), (DESCRIBE, TOPIC)),
        ("OffsetDelete", 0, {**g, **t}, (DELETE, GROUP), (READ, TOPIC)),
        ("JoinGroup", 5, {**g, **join}, (READ, GROUP)),
        ("SyncGroup", 3, g, (READ, GROUP)),
        ("Heartbeat", 3, g, (READ, GROUP)),
        ("LeaveGroup", 2, g, (READ, GROUP)),
        ("DescribeGroups", 5, {"Groups": ["g"]}, (DESCRIBE, GROUP)),
        ("DeleteGroups", 2, {"GroupsNames": ["g"]}, (DELETE, GROUP)),
        ("InitProducerId", 2, {}, (IDEMPOTENT, CLUSTER)),
        ("InitProducerId", 2, x, (WRITE, TXN)),
        ("AddPartitionsToTxn", 3, {**x, **indexes}, (WRITE, TXN), (WRITE, TOPIC)),
        ("AddOffsetsToTxn", 3, {**x, **g}, (WRITE, TXN), (READ, GROUP)),
        ("TxnOffsetCommit", 3, {**x, **commit}, (WRITE, TXN), (READ, GROUP), (READ, TOPIC)),
        ("EndTxn", 3, x, (WRITE, TXN)),
        ("DescribeTransactions", 0, {"TransactionalIds": ["x"]}, (DESCRIBE, TXN)),
        ("WriteTxnMarkers", 1, {"Markers": [t]}, (ALTER, CLUSTER)),
        ("WriteTxnMarkers", 1, {"Markers": [t]}, (ACTION, CLUSTER)),
        ("ConsumerGroupHeartbeat", 1, {**g, **member}, (READ, GROUP), (DESCRIBE, TOPIC)),
        ("ConsumerGroupDescribe", 1, {"GroupIds": ["g"]}, (DESCRIBE, GROUP)),
        ("AlterShareGroupOffsets", 0, {**q, **t}, (READ, QUEUE), (READ, TOPIC)),
        ("DescribeShareGroupOffsets", 0, {"Groups": [{**q, **indexes}]}, (DESCRIBE, QUEUE),
            (DESCRIBE, TOPIC)),
        ("DeleteShareGroupOffsets", 0, {**q, **t}, (DELETE, QUEUE), (READ, TOPIC)),
        ("ShareGroupHeartbeat", 1, {**q, **member}, (READ, QUEUE), (DESCRIBE, TOPIC)),
        ("ShareGroupDescribe", 1, {"GroupIds": ["q"]}, (DESCRIBE, QUEUE)),
        ("ShareFetch", 1, {**q, **t, "MaxRecords": 1}, (READ, QUEUE), (READ, TOPIC)),
        ("ShareAcknowledge", 1, {**q, "ShareSessionEpoch": -1}, (READ, QUEUE)),
        ("DescribeLogDirs", 4, {}, (DESCRIBE, CLUSTER)),
        ("ListPartitionReassignments", 0, {}, (DESCRIBE, CLUSTER)),
        ("DescribeQuorum", 0, quorum, (DESCRIBE, CLUSTER)),
        ("DescribeAcls", 3, ANY_ACL, (DESCRIBE, CLUSTER)),
        ("DescribeUserScramCredentials", 0, {}, (DESCRIBE, CLUSTER)),
        ("ElectLeaders", 2, {"TopicPartitions": [{"Topic": "no", "Partitions": [0]}]},
            (ALTER, CLUSTER)),
        ("AlterPartitionReassignments", 0, t, (ALTER, CLUSTER)),
        ("UpdateFeatures", 1, {}, (ALTER, CLUSTER)),
        ("UnregisterBroker", 0, {"BrokerId": 7}, (ALTER, CLUSTER)),
        ("CreateAcls", 3, {"Creations": [acl(READ, TOPIC)]}, (ALTER, CLUSTER)),
        ("DeleteAcls", 3, {"Filters": [{**ANY_ACL, "Operation": READ}]}, (ALTER, CLUSTER)),
        ("AlterUserScramCredentials", 0, {"Deletions": [{"Name": "a", "Mechanism": 1}]},
            (ALTER, CLUSTER)),
        ("ListConfigResources", 1, {}, (DESCRIBE_CONFIGS, CLUSTER)),
        ("DescribeClientQuotas", 1, {}, (DESCRIBE_CONFIGS, CLUSTER)),
        ("AlterClientQuotas", 1, {"Entries": [{}]}, (ALTER_CONFIGS, CLUSTER)),
    ]  # fmt: skip
    missing, brokers = (2, "missing"), (4, "")
    resources = {TOPIC: TOPIC, missing: missing, (32, "g"): GROUP, brokers: CLUSTER}
    for name, resource in resources.items():
        rows += [
            ("DescribeConfigs", 4, config(*name), (DESCRIBE_CONFIGS, resource)),
            ("AlterConfigs", 2, config(*name), (ALTER_CONFIGS, resource)),
            ("IncrementalAlterConfigs", 1, config(*name), (ALTER_CONFIGS, resource)),
        ]
    return rows


def acl(operation, resource, pattern=LITERAL):
    return {"ResourceType": resource[0], "ResourceName": resource[1], "Operation": operation,
            "ResourcePatternType": pattern, "Principal": "User:ANONYMOUS", "Host": "*",
            "PermissionType": 3}  # fmt: skip


def values(message, name):
    """Returns the values of all fields with this name, at any depth."""
    if isinstance(message, dict):
        own = {message[name]} if name in message else set()
        return own | values(list(message.values()), name)
    items = message if isinstance(message, list) else []
    return {value for item in items for value in values(item, name)}


def select(fields, message):
    """Drops the values for which a request has no field, so that the requests can share parts."""
    if isinstance(message, list):
        return [select(fields, item) for item in message]
    if not isinstance(message, dict):
        return message
    return {f.name: select(f.fields, message[f.name]) for f in fields if f.name in message}


def errors(response):
    return values(response, "ErrorCode") - {0}


class Scenario:
    def __init__(self, bus):
        self.bus = bus
        self.admin = connection.Client(bus.socket, transport="unix")
        self.client = connection.Client(bus.kafka()[0], transport="tcp")
        self.topic_id = fixture.create(self.admin, "t")

    def call(self, api, version, **fields):
        return self.client.call(api, version, **select(codec.APIS[api].request, fields))

    def grant(self, *rights):
        """Replaces all ACLs."""
        assert not errors(self.admin.call("DeleteAcls", 3, Filters=[ANY_ACL]))
        assert not errors(self.admin.call("CreateAcls", 3, Creations=[acl(*r) for r in rights]))

    def is_logged(self, api, resource):
        lines = self.bus.busd.err().splitlines()
        return any(f"denied {api} request" in s and f" {resource[1]};" in s for s in lines)


@pytest.fixture(scope="module")
def s():
    with harness.Bus(settings=SETTINGS) as bus:
        bus.start()
        yield Scenario(bus)
        assert bus.stop() == 0, bus.busd.tail()


def row_names():
    """Returns a name for each row of requests(): its API, its version and its ACLs."""
    return [
        f"{api} v{version} on "
        + ", ".join(f"{name} ({OPERATIONS[operation]})" for operation, (_, name) in rights)
        for api, version, _, *rights in requests(fixture.UNKNOWN_ID)
    ]


@pytest.mark.step
def test_offsets_topic(s):
    """__consumer_offsets is opened only by its name, and stops no tool."""
    topics = [{"Name": OFFSETS, "Topic": OFFSETS, "Partitions": [{}], "PartitionIndexes": [0]}]
    s.grant((READ, (2, "*")), (READ, (2, "__"), PREFIXED), (ALTER_CONFIGS, (2, "*")))
    for creates, expected in (False, {3}), (True, set()):
        response = s.call("Metadata", 4, Topics=topics, AllowAutoTopicCreation=creates)
        expect_equal(errors(response), expected)
    assert not errors(s.call("DescribeProducers", 0, Topics=topics))
    for name, value, expected in (
        ("leader.replication.throttled.replicas", "*", set()),
        ("flush.on.ack", "false", {29}),
    ):
        change = config(2, OFFSETS, Configs=[{"Name": name, "Value": value}])
        expect_equal(errors(s.call("IncrementalAlterConfigs", 1, **change)), expected)
    expect_equal(errors(s.call("Fetch", 4, ReplicaId=-1, Topics=topics)), {29})
    harness.until(lambda: f"-t {OFFSETS} -o read" in s.bus.busd.err(), "the hint")
    data = [{"Name": OFFSETS, "PartitionData": [{}]}]
    expect_equal(errors(s.call("Produce", 9, Acks=1, TopicData=data)), {29})
    expect_equal(errors(s.call("DeleteRecords", 2, Topics=topics)), {29})
    for action in "write to", "delete records of":  # no ACL would allow these
        s.bus.busd.wait_for_line(f"cannot {action} topic {OFFSETS}: it is internal")
    assert OFFSETS not in values(s.call("Metadata", 4, Topics=None), "Name")
    s.grant((READ, (2, OFFSETS)))
    assert not errors(s.call("Fetch", 4, ReplicaId=-1, Topics=topics))
    assert OFFSETS in values(s.call("Metadata", 4, Topics=None), "Name")
    s.bus.busctl("topic", "alter", OFFSETS, "-c", "access.read=self")
    expect_equal(errors(s.call("Fetch", 4, ReplicaId=-1, Topics=topics)), {29})


@pytest.mark.step
@pytest.mark.parametrize("row", row_names())
def test_request(s, row):
    """A request needs each of its ACLs: {row}."""
    api, version, fields, *rights = requests(s.topic_id)[row_names().index(row)]
    for omitted in rights:
        s.grant(*(right for right in rights if right != omitted))
        expect_equal(errors(s.call(api, version, **fields)), {DENIED[omitted[1][0]]})
        harness.until(lambda: s.is_logged(api, omitted[1]), "the denial in the log")
    s.grant(*rights)
    response = s.call(api, version, **fields)
    assert not errors(response) & set(DENIED.values()), response


@pytest.mark.step
def test_listings(s):
    """An ACL on the cluster covers the topics that no setting closes."""
    fixture.create(s.admin, "closed", access_read="self", access_write="self")
    s.grant((DESCRIBE, CLUSTER), (DESCRIBE_CONFIGS, CLUSTER), (DESCRIBE, TXN))
    for api, version, field, shown in (
        ("DescribeLogDirs", 4, "Name", "t"),
        ("ListConfigResources", 1, "ResourceName", "t"),
        ("ListGroups", 4, "GroupId", "g"),
        ("ListTransactions", 0, "TransactionalId", "x"),
    ):
        names = values(s.call(api, version), field)
        assert shown in names and "closed" not in names, (api, names)
    s.grant((ACTION, CLUSTER))
    for topic, expected in ("t", set()), ("closed", {29}):
        topics = [{"Topic": topic, "Partitions": [{}]}]
        expect_equal(errors(s.call("OffsetForLeaderEpoch", 1, Topics=topics)), expected)


@pytest.mark.step
def test_subscriptions(s):
    """An ACL on a classic group shows its subscriptions."""
    for topic in "t", "closed":
        metadata = struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + bytes(4)
        join = {"ProtocolType": "consumer", "Protocols": [{"Name": "p", "Metadata": metadata}]}
        joined = s.admin.call("JoinGroup", 0, GroupId=topic, SessionTimeoutMs=60000, **join)
        member = {name: joined[name] for name in ("MemberId", "GenerationId")}
        assert not errors(s.admin.call("SyncGroup", 0, GroupId=topic, **member))
        s.grant((DESCRIBE, (3, topic)))
        shown = values(s.call("DescribeGroups", 5, Groups=[topic]), "MemberMetadata")
        expect_equal(shown, {metadata if topic == "t" else b""})


@pytest.mark.step
@pytest.mark.parametrize(
    "api, version", [("AlterShareGroupOffsets", 0), ("ShareGroupHeartbeat", 1), ("ShareFetch", 1)]
)
def test_offsets_as_queue(s, api, version):
    """{api} v{version} rejects __consumer_offsets."""
    s.bus.busctl("topic", "alter", OFFSETS, "-c", "access.read=*")
    s.grant((READ, (2, OFFSETS)), (READ, (3, api)))
    (topic_id,) = values(s.call("Metadata", 12, Topics=[{"Name": OFFSETS}]), "TopicId")
    topics = [{"TopicName": OFFSETS, "TopicId": topic_id, "Partitions": [{}]}]
    member = {"GroupId": api, "MemberId": "m", "SubscribedTopicNames": [OFFSETS]}
    with connection.Client(s.bus.kafka()[0], transport="tcp") as client:
        fields = select(codec.APIS[api].request, {**member, "Topics": topics, "MaxRecords": 1})
        response = client.call(api, version, **fields)
    expect_equal(errors(response), {29})
    assert "use a consumer" in str(response), response


def test_table_is_complete():
    """The table has every API."""
    tested = {row[0] for row in requests(fixture.UNKNOWN_ID)}
    assert not set(wire_client.DRIVEN) - tested - UNRESTRICTED - FILTERED
