# SPDX-License-Identifier: Apache-2.0
"""A valid form of every request in kafka.messages, and the state of a broker that it needs."""

import itertools

import kafka_wire as wire
import scram
import wire_member
from generated.any_request import APIS, PUBLISHER_TOPIC, errors_in, receive, send, valid_struct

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

        # All further requests go to the coordinator.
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
            "checks_caller": 1,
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
        if name in ("DescribeJobs", "CancelJob"):
            values = self.prepare_share_group(name)
            return {**values, "offset": values["start_offset"], "max_jobs": 1}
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
        if name == "AppendIf":
            return {**self.create_topic(**COMPACTED), "key": b"k"}
        if name == "GrowTopic":
            return {**self.create_topic(**PUBLISHER_TOPIC), "batch_bytes": 1 << 17}
        if name == "RetainRecords":
            for topic in "service", "service.replies":  # they exist after the first time
                self.request("CreateTopics", **self.topic_values(topic))
            return {"topic": "service"}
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
