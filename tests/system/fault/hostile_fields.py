# SPDX-License-Identifier: Apache-2.0
"""Fault F15: for every request and version in kafka.messages, each field in turn is null, empty,
negative, huge and repeated. busd must respond or close the connection, and keep serving.

Each mutation starts from a valid request, whose values come from the names of its fields. A new
request is covered without a change here, unless busd rejects those values: the test then fails,
and the request needs an entry in Fixture.values() or Fixture.prepare().

With SHMBUS_BROKERS=3, the requests go to a broker of a cluster."""

import itertools
import os
import struct

import cluster
import harness
import kafka_wire as wire
import scram
import tap
import wire_member
from generated.any_request import ABSENT, APIS, Codec, Length, Twice
from generated.any_request import errors_in, receive, send, valid_struct

BROKERS = int(os.environ.get("SHMBUS_BROKERS", 1))
SETTINGS = {
    "listeners": "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
    "allow.everyone.if.no.acl.found": "false",
    "connection.failed.authentication.delay.ms": 0,
    "failed.logins.per.minute": 1000000,
    "fetch.max.wait.ms": 1,
    "group.initial.rebalance.delay.ms": 0,
    "log.flush.on.ack": "false",
    "offsets.topic.num.partitions": 1,
}

# The errors of valid requests that need what the fixture lacks, such as a broker that is down.
EXPECTED_ERRORS = {
    "ElectLeaders": {84},  # ELECTION_NOT_NEEDED
    "RecoverCluster": {42},  # INVALID_REQUEST
    "ReplaceBroker": {42},
    "UnregisterBroker": {42},
    "UpdateFeatures": {95},  # INVALID_UPDATE_VERSION: no feature can be set
}

# ---- mutations ----------------------------------------------------------------------------------


def integers(bits):
    return [-(2 ** (bits - 1)), -2, -1, 0, 1, 2 ** (bits - 1) - 1]


def batches():
    """Yields batches with a valid CRC in which one field of the header has an extreme value."""
    valid, at = wire.batch([b"x"]), 0
    for fmt in "qiibihiqqqhii":
        size = struct.calcsize(fmt)
        for value in integers(8 * size):
            raw = valid[:at] + struct.pack(">" + fmt, value) + valid[at + size :]
            yield raw[:17] + struct.pack(">I", wire.crc32c(raw[21:])) + raw[21:]
        at += size


BAD_LENGTHS = [None, Length(-2), Length(2**15 - 1)]
BAD_BYTES = [*BAD_LENGTHS, b"", b"\0", b"\xff" * 100000]
BAD_VALUES = {
    "b": [0, 0xFF],
    "i8": [-128, *range(-1, 8), 127],  # these are enums
    "i16": integers(16),
    "u16": [0, 2**16 - 1],
    "i32": integers(32),
    "i64": [*integers(64), -3, -4, -5],  # ListOffsets gives a meaning to each
    "f64": [0.0, -1.0, 2.0**63, float("inf"), float("nan")],
    "uuid": [bytes(16), b"\xff" * 16],
    "str": [*BAD_LENGTHS, "", "-1", str(2**63 - 1), b"a\0\xff\n%n", "x" * 249, "x" * (2**15 - 1)],
    "bytes": BAD_BYTES,
    "RECORDS": [*BAD_BYTES, wire.batch([b"x"]) * 2, *batches()],
}


def mutations(codec, fields):
    """Yields pairs of a description and a function that returns a mutated copy of a struct."""
    for field in codec.present(fields):
        if field.type == "struct":
            changes = [(f".{what}", change) for what, change in mutations(codec, field.fields)]
            changes += [] if field.array else [(" = None", lambda _: None)]
        else:
            changes = [(f" = {v!r:.70}", lambda _, v=v: v) for v in BAD_VALUES[field.type]]
        if field.array:
            changes = [(what, lambda old, c=c: list(map(c, old))) for what, c in changes]
            changes += [(f" = {v} (array)", lambda _, v=v: v) for v in BAD_LENGTHS]
            changes += [(f" * {n}", lambda old, n=n: old * n) for n in (0, 2, 20)]
        if field.tag >= 0:
            changes += [(" twice", Twice), (" absent", lambda _: ABSENT)]
        for what, change in changes:
            yield field.name + what, lambda s, k=field.name, c=change: {**s, k: c(s[k])}


# ---- valid requests -----------------------------------------------------------------------------

COMPACTED = {"configs.name": "cleanup.policy", "configs.value": "compact"}
BROKER_SETTING = {"resource_type": 4, "resource_name": "", "configs.name": "log.retention.ms"}
JOINING = {"member_epoch": 0, "topic_partitions": []}
GROUP_SETTING = {
    "resource_type": 32,
    "configs.name": "consumer.session.timeout.ms",
    "configs.value": "60000",
}

# Further valid requests, which take other paths through their handlers.
VARIANTS = {
    "AlterConfigs": [BROKER_SETTING, GROUP_SETTING],
    "AttachPartition": [{"access": 2}],
    "ConsumerGroupHeartbeat": [
        {**JOINING, "member_id": "second", "instance_id": None},
        {"member_epoch": -2},
    ],
    "CreateTopics": [{"assignments": [], "num_partitions": 1, "replication_factor": 1}],
    "DescribeConfigs": [BROKER_SETTING, GROUP_SETTING],
    "EndTxn": [{"committed": 1, "chain": 1, "abort_on_disconnect": 1}],
    "FindCoordinator": [{"key_type": 1}],
    "IncrementalAlterConfigs": [BROKER_SETTING, GROUP_SETTING],
    "InitProducerId": [{"transactional_id": "initialized"}],
    "Produce": [{"acks": -1}],
    "Rebalance": [{"action": 1, "factor": 1}],
}


class Fixture:
    """A broker with topics, records, a stable group with offsets, a user and an ACL."""

    def __init__(self, brokers):
        self.brokers, self.broker = brokers, brokers.node(1)
        self.admin = wire.Client(self.broker.socket)
        self.names = (f"name{n}" for n in itertools.count())
        self.state = {}
        found = self.brokers.until(lambda: self.try_call("FindCoordinator", 0), "a coordinator")
        self.broker = brokers.node(found["node_id"])
        self.admin = wire.Client(self.broker.socket)
        self.state = self.create_topic()
        self.call("AlterUserScramCredentials", deletions=[])
        self.call("CreateAcls")
        self.state.update(self.brokers.until(self.try_join, "the coordinator to load"))
        self.call("SyncGroup")
        self.call("OffsetCommit")
        self.append()

    def restart(self):
        assert self.broker.stop() == 0, self.broker.busd.tail()
        self.broker.start()
        self.admin = wire.Client(self.broker.socket)
        self.brokers.until(lambda: self.try_call("Heartbeat"), "the coordinator to load")
        self.append()

    def values(self):
        """Returns valid values by the names of fields."""
        topic, node = self.state.get("topic", ""), self.broker.node
        group = self.state.get("group_id", "g")
        replicas = [node] + [other.node for other in self.brokers.others(self.broker)]
        return {
            **dict.fromkeys(["node_id", "broker_id"], node),
            **dict.fromkeys(["broker_ids", "replicas"], replicas),
            **dict.fromkeys(["groups_names", "coordinator_keys"], [group]),
            **dict.fromkeys(["max_bytes", "partition_max_bytes", "timeout_ms"], 60000),
            **dict.fromkeys(["session_timeout_ms", "rebalance_timeout_ms"], 1800000),
            **dict.fromkeys(["transactional_id", "group_instance_id", "cluster_id"], None),
            **dict.fromkeys(["num_partitions", "replication_factor", "seq"], -1),
            **dict.fromkeys(["resource_type", "resource_type_filter"], 2),
            **dict.fromkeys(["principal", "principal_filter"], "User:anna"),
            **dict.fromkeys(["host", "host_filter"], "*"),
            **dict.fromkeys(["operation", "permission_type"], 3),
            **dict.fromkeys(["users.name", "deletions.name", "upsertions.name"], "anna"),
            **dict.fromkeys(["protocols.name", "protocol_name"], "range"),
            **dict.fromkeys(["acks", "access", "uses", "mechanism", "min_bytes"], 1),
            **self.topic_values(topic),
            "group_id": group,
            "key": group,
            "protocol_type": "consumer",
            "protocols.metadata": wire_member.subscription([topic]),
            "records": wire.batch([b"x", b"y"]),
            "configs.name": "retention.ms",
            "configs.value": "86400000000000",
            "configuration_keys": ["retention.ms"],
            "resource_types": [2],
            "iterations": 4096,
            "salted_password": bytes(32),
            "entity_type": "user",
            "entity_name": None,
            "ops.key": "consumer_byte_rate",
            "ops.value": 1e15,
            "feature": "metadata.version",
            "layout_version": 1,
            "copied.partitions": 1,
            "is_cancel": 1,
            "transaction_timeout_ms": 60000,
            **self.state,
        }

    @staticmethod
    def topic_values(topic):
        names = ["name", "topic", "topic_name", "resource_name", "resource_name_filter"]
        return {**dict.fromkeys(names, topic), "topic_names": [topic]}

    def prepare(self, name, version, client):
        """Creates what one request needs or uses up. Returns the values that refer to it."""
        if name in ("JoinGroup", "SyncGroup", "LeaveGroup"):
            return self.try_join()
        if name == "ConsumerGroupHeartbeat":
            return self.join_consumer_group()
        if name == "ConsumerGroupDescribe":
            return {"group_ids": [self.join_consumer_group()["group_id"]]}
        if "Share" in name:
            return self.prepare_share_group(name)
        if "Txn" in name or "Transactions" in name:
            return self.begin_transaction()
        if name in ("DeleteGroups", "OffsetDelete"):
            group = next(self.names)
            self.call("OffsetCommit", 0, group_id=group)
            return {"group_id": group, "groups_names": [group]}
        if name == "Metadata" and version < 12:
            return {"topic_id": bytes(16)}
        if name == "OffsetCommit" and version == 0:
            return {"group_id": "without-members"}
        if name == "DescribeQuorum":
            return {"topic_name": "__cluster_metadata"}
        if name == "DescribeGroups":
            return {"groups": [self.state["group_id"]]}
        if name == "CreateTopics":
            return self.topic_values(next(self.names))
        if name == "DeleteTopics":
            return {**self.create_topic(), "topics.name": None}
        if name == "CreatePartitions":
            return {**self.create_topic(), "count": 2}
        if name == "CompactTopic":
            return {**self.create_topic(**COMPACTED), "start": 1}
        if name == "DeleteRecords":
            self.append()
        if name == "DeleteAcls":
            self.call("CreateAcls")
        if name == "AlterUserScramCredentials":
            self.call(name, deletions=[], **{"upsertions.name": "bert"})
            return {"deletions.name": "bert", "upsertions.name": "carl"}
        if name in ("OpenSegment", "DetachPartition", "ReportStall"):
            attached = self.call("AttachPartition", client=client, access=2)
            return {"generation": attached["generation"]}
        if name == "RevokeToken":
            self.try_call("InviteBroker")  # fails if earlier requests have left too many tokens
            return {"id": self.call("ListTokens")["tokens"][0]["id"]}
        if name == "SaslHandshake":
            return {"mechanism": "SCRAM-SHA-256"}
        if name == "SaslAuthenticate":
            self.call("SaslHandshake", client=client, mechanism="SCRAM-SHA-256")
            return {"auth_bytes": scram.Login("anna", "").first()}
        return {}

    def request(self, name, version=None, /, client=None, **values):
        """Sends a valid request, by default in the newest version, and returns the response."""
        api, client = APIS[name], client or self.admin
        version = api.versions[1] if version is None else version
        send(client, api, version, valid_struct(api.request.fields, {**self.values(), **values}))
        return receive(client, api, version)

    def try_call(self, *arguments, **values):
        response = self.request(*arguments, **values)
        return None if errors_in(response) else response

    def call(self, name, /, *arguments, **values):
        response = self.request(name, *arguments, **values)
        assert not errors_in(response), (name, response)
        return response

    def create_topic(self, **values):
        topic = self.topic_values(next(self.names))
        created = self.call("CreateTopics", **topic, **values)
        return {**topic, "topic_id": created["topics"][0]["topic_id"]}

    def try_join(self):
        """Creates a group with one member. Returns its values, or None."""
        group = next(self.names)
        joined = self.try_call("JoinGroup", 3, group_id=group, member_id="")
        return joined and {
            "generation_id": joined["generation_id"],
            "generation_id_or_member_epoch": joined["generation_id"],
            "group_id": group,
            "member_id": joined["member_id"],
        }

    def join_consumer_group(self):
        """Creates a consumer group with one member. Returns its values."""
        values = {"group_id": next(self.names), "server_assignor": "range"}
        values["subscribed_topic_names"] = [self.state["topic"]]
        joined = self.call("ConsumerGroupHeartbeat", **values, **JOINING)
        return {**values, "member_epoch": joined["member_epoch"]}

    def prepare_share_group(self, name):
        """Creates a member, or a share session that holds a record. Returns their values."""
        if name in ("ShareGroupHeartbeat", "ShareGroupDescribe"):
            values = {"group_id": next(self.names), "subscribed_topic_names": [self.state["topic"]]}
            epoch = self.call("ShareGroupHeartbeat", **values)["member_epoch"]
            return {**values, "member_epoch": epoch, "group_ids": [values["group_id"]]}
        self.append()
        offsets = ["start_offset", "first_offset", "last_offset"]
        values = dict.fromkeys(offsets, self.state["offset"])
        values.update(group_id="shared", max_wait_ms=1, max_records=1)
        self.call("AlterShareGroupOffsets", **values)
        if name not in ("ShareFetch", "ShareAcknowledge"):
            return values
        listing = {"acknowledgement_batches": [], "forgotten_topics_data": []}
        for epoch in itertools.count():
            response = self.call("ShareFetch", **values, **listing, share_session_epoch=epoch)
            if response["responses"][0]["partitions"][0]["acquired_records"]:
                return {**values, "share_session_epoch": epoch + 1, "acknowledge_types": [2]}

    def begin_transaction(self):
        """Begins a transaction with the partition and the group. Returns its values."""
        values = {"transactional_id": "t", "transactional_ids": ["t"]}
        new = self.brokers.until(lambda: self.try_call("InitProducerId", **values), "an epoch")
        values.update(producer_id=new["producer_id"], producer_epoch=new["producer_epoch"])
        self.call("AddPartitionsToTxn", **values)
        self.call("AddOffsetsToTxn", **values)
        return values

    def append(self):
        response = self.brokers.until(lambda: self.try_call("Produce", acks=-1), "a leader")
        offset = response["responses"][0]["partition_responses"][0]["base_offset"]
        self.state.update(offset=offset, fetch_offset=offset, committed_offset=offset)


# ---- the test -----------------------------------------------------------------------------------


def may_wait(api, request):
    """Returns true if no response is a correct result."""
    if api.name == "JoinGroup":
        return request["member_id"] == ""  # the first member has yet to rejoin
    if api.name == "ConsumerGroupHeartbeat":
        return request["wait_ms"] == 2**31 - 1
    return api.name == "Produce" and request["acks"] == 0


def exchange(fixture, address, api, version, variant, change=None, client_id="test"):
    """Sends one request on a new connection. Returns the response, or None if there is none."""
    client = wire.Client(address)
    try:
        values = {**fixture.prepare(api.name, version, client), **variant}
        request = valid_struct(api.request.fields, {**fixture.values(), **values})
        request = change(request) if change else request
        try:
            send(client, api, version, request, client_id)
            if not may_wait(api, request):
                return receive(client, api, version)  # times out if the handler hangs
        except ConnectionError:
            pass
        fixture.admin.api_versions()  # fails if busd has crashed or hangs
        return None
    finally:
        client.reset()


def mutate(fixture, address, api, version, variant):
    """Sends all mutations of one request, and returns their number."""
    codec = Codec(api, version)
    cases = [(what, {"change": change}) for what, change in mutations(codec, api.request.fields)]
    cases += [(f"client id {v!r:.9}", {"client_id": v}) for v in (None, "", "x" * (2**15 - 1))]
    for what, options in cases:
        try:
            exchange(fixture, address, api, version, variant, **options)
        except Exception as error:
            raise AssertionError(f"{api.name} v{version} {variant} with {what}") from error
    return len(cases)


def check_accepted(fixture, address, api, version, variant):
    response = exchange(fixture, address, api, version, variant)
    is_accepted = response and errors_in(response) <= EXPECTED_ERRORS.get(api.name, set())
    assert is_accepted, f"the valid {api.name} v{version} {variant} is rejected: {response}"


def address_for(fixture, api):
    return fixture.broker.kafka()[1] if api.name.startswith("Sasl") else fixture.broker.socket


def mutate_api(fixture, api):
    """Sends the mutations of all versions as a super user, and those of the newest also as a client
    without rights. Returns their number."""
    address, (oldest, newest) = address_for(fixture, api), api.versions
    requests = [(version, {}) for version in range(oldest, newest + 1)]
    requests += [(newest, variant) for variant in VARIANTS.get(api.name, [])]
    count = 0
    for request in requests:
        check_accepted(fixture, address, api, *request)
        count += mutate(fixture, address, api, *request)
    check_accepted(fixture, address, api, newest, {})  # no mutation has broken the fixture
    if "tcp" in api.listeners and address == fixture.broker.socket:
        count += mutate(fixture, fixture.broker.kafka()[0], api, newest, {})
    return count


def mutated_fields():
    with cluster.Cluster(BROKERS, settings=SETTINGS) as brokers:
        fixture = Fixture(brokers)
        print(f"# {sum(mutate_api(fixture, api) for api in APIS.values())} requests")

        # busd must be able to load and to describe whatever it has stored.
        fixture.restart()
        for api in APIS.values():
            check_accepted(fixture, address_for(fixture, api), api, api.versions[1], {})
        for command in ("topic list", "group list", "acl list", "user list", "cluster log"):
            fixture.broker.busctl(*command.split())
        for broker in brokers:
            broker.expect_restart()


tap.run("no value of any field of any request crashes or hangs a broker", mutated_fields)
tap.done()
