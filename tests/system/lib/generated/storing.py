# SPDX-License-Identifier: Apache-2.0
"""Valid sequences of the requests that store something. Each sequence creates its own objects, and
can run with another value in one field."""

import itertools
import sys

import harness
import kafka_wire as wire
import wire_member
from generated.any_request import APIS, PUBLISHER_TOPIC, errors_in, receive, send, valid_struct

sys.path.insert(0, str(harness.SOURCE / "tests/interop"))
from wire_client import batches

HOUR_MS = 3600000
TOPIC, BROKER, GROUP = 2, 4, 32  # the types of resources with settings
DATA_TOPICS = ("jobs", "records", "trimmed", "transactions")

# With these, one broker coordinates everything, and nothing expires during a test.
SETTINGS = {
    "group.consumer.session.timeout.ms": HOUR_MS,
    "group.initial.rebalance.delay.ms": 0,
    "group.max.session.timeout.ms": HOUR_MS,
    "group.share.heartbeat.interval.ms": HOUR_MS,
    "group.share.session.timeout.ms": HOUR_MS,
    "fetch.max.wait.ms": 1,
    "log.flush.on.ack": "false",
    "offsets.topic.num.partitions": 1,
    "transaction.max.timeout.ms": 2**31 - 1,
}

SEQUENCES = {}  # function: the requests whose fields it is meant to vary


class Rejected(Exception):
    """The arguments are the name of a request, and the error codes in its response."""


def call(client, name, version=None, /, client_id="test", **values):
    """Returns the response to a request, by default in the newest version, or raises Rejected."""
    api = APIS[name]
    version = api.versions[1] if version is None else version
    send(client, api, version, valid_struct(api.request.fields, values), client_id)
    response = receive(client, api, version)
    if errors_in(response):
        raise Rejected(name, errors_in(response))
    return response


def until_accepted(function):
    """Repeats a function while a leader or a coordinator is not ready. Returns its result."""
    rejections = []

    def attempt():
        try:
            return [function()]
        except Rejected as rejection:
            rejections.append(rejection)
            # These errors mean that a topic, its leader, its replicas or the coordinator is not
            # ready yet.
            if rejection.args[1] <= {3, 5, 6, 14, 15, 16, 19, 78, 100}:
                return None
            raise

    return harness.until(attempt, "busd to be ready", detail=lambda: repr(rejections[-1]))[0]


class Target:
    """A broker that coordinates all names, and leads DATA_TOPICS, which this creates."""

    def __init__(self, broker, replicas):
        self.broker, self.replicas, self.topic_ids = broker, replicas, {}
        self.names = (f"n{n}" for n in itertools.count())
        for topic in DATA_TOPICS:
            with Run(self, topic) as run:
                self.topic_ids[topic] = create_topic(run, broker_ids=replicas)
                run.use(topic)
                until_accepted(lambda: run.call("Produce"))
        with Run(self) as run:
            until_accepted(lambda: commit(run))


class Run:
    """One run of a sequence. `odd` replaces values of fields, and `versions` those of requests."""

    def __init__(self, target, name=None):
        self.target, self.name = target, name or next(target.names)
        self.client = wire.Client(target.broker.socket)
        self.odd, self.versions, self.sent = {}, {}, set()
        self.values = {
            **dict.fromkeys(["session_timeout_ms", "rebalance_timeout_ms"], HOUR_MS),
            **dict.fromkeys(["transaction_timeout_ms", "timeout_ms", "max_bytes"], HOUR_MS),
            **dict.fromkeys(["transactional_id", "group_instance_id", "protocol_name"], None),
            **dict.fromkeys(["acks", "num_partitions", "replication_factor"], -1),
            "group_id": self.name,
            "member_id": "",
            "broker_ids": target.replicas[:1],
            "committed_offset": 1,
            "protocol_type": "consumer",
            "protocols.name": "range",
            "protocols.metadata": wire_member.subscription(["jobs"]),
            "subscribed_topic_names": ["jobs"],
            "records": wire.batch([b"x", b"y", b"z"]),
            "configs.name": "retention.ms",
            "configs.value": "-1",
        }
        self.use("jobs")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def use(self, topic):
        self.values.update(dict.fromkeys(["name", "topic", "topic_name", "resource_name"], topic))
        self.values["topic_id"] = self.target.topic_ids.get(topic, bytes(16))

    def call(self, name, version=None, /, **values):
        self.sent.add(name)
        version = self.versions.get(name, version)
        return call(self.client, name, version, **{**self.values, **values, **self.odd})

    def keep(self, response, *fields):
        self.values.update({field: response[field] for field in fields})


def varies(*requests):
    def register(function):
        SEQUENCES[function] = requests
        return function

    return register


# ---- groups and offsets -------------------------------------------------------------------------


@varies("OffsetCommit")
def commit(run):
    run.call("OffsetCommit")


@varies("OffsetDelete")
def delete_offset(run):
    commit(run)
    run.call("OffsetDelete")


@varies("DeleteGroups")
def delete_group(run):
    commit(run)
    run.call("DeleteGroups", groups_names=[run.name])


@varies("JoinGroup", "SyncGroup")
def join_classic(run):
    run.keep(run.call("JoinGroup", group_instance_id="static"), "member_id", "generation_id")
    run.call("SyncGroup", assignment=b"")


@varies("LeaveGroup")
def leave_classic(run):
    join_classic(run)
    run.call("LeaveGroup")


@varies("ConsumerGroupHeartbeat")
def join_consumer(run):
    """Also confirms the assignment, because busd does not store that it waits for that."""
    member = {"member_id": "m", "server_assignor": None}
    joined = run.call("ConsumerGroupHeartbeat", **member, topic_partitions=[])

    owned = (joined["assignment"] or {}).get("topic_partitions")
    if owned:
        report = {"member_epoch": joined["member_epoch"], "topic_partitions": owned}
        values = {**run.values, **member, **run.odd, **report, "member_id": joined["member_id"]}
        call(run.client, "ConsumerGroupHeartbeat", **values)


@varies("ConsumerGroupHeartbeat")
def leave_consumer(run):
    join_consumer(run)
    run.call("ConsumerGroupHeartbeat", member_id="m", server_assignor=None, member_epoch=-2)


@varies("JoinGroup", "SyncGroup")
def convert_classic(run):
    join_classic(run)
    join_consumer(run)


@varies("JoinGroup")
def join_consumers_as_classic(run):
    join_consumer(run)
    join_classic(run)


# ---- share groups -------------------------------------------------------------------------------


@varies("ShareGroupHeartbeat")
def join_share(run):
    run.call("ShareGroupHeartbeat", member_id="m")


@varies("AlterShareGroupOffsets")
def reset_share(run):
    run.call("AlterShareGroupOffsets")


@varies("DeleteShareGroupOffsets")
def delete_share_offsets(run):
    reset_share(run)
    run.call("DeleteShareGroupOffsets")


def acquire(run):
    """Takes the records of the queue, in a group whose id is the only odd value so far."""
    odd, run.odd = run.odd, {key: run.odd[key] for key in run.odd if key == "group_id"}
    run.values.update(member_id="m", max_wait_ms=1, max_records=3, forgotten_topics_data=[])
    reset_share(run)

    for epoch in itertools.count():
        response = run.call("ShareFetch", acknowledgement_batches=[], share_session_epoch=epoch)
        if any(p["acquired_records"] for t in response["responses"] for p in t["partitions"]):
            break

    run.values.update(share_session_epoch=epoch + 1, last_offset=1, acknowledge_types=[1, 2])
    run.odd = odd


@varies("ShareAcknowledge")
def acknowledge(run):
    acquire(run)
    run.call("ShareAcknowledge")


@varies("ShareFetch")
def acknowledge_in_fetch(run):
    acquire(run)
    run.call("ShareFetch")


# ---- records and transactions -------------------------------------------------------------------

BATCH_FIELDS = {"ProducerEpoch": "i16", "BaseSequence": "i32", "MaxTimestamp": "i64"}


def send_batch(run, **header):
    header.update(ProducerId=run.values["producer_id"], BaseSequence=0)
    header.update(ProducerEpoch=run.values["producer_epoch"])
    header.update({key: run.odd[key] for key in run.odd if key in BATCH_FIELDS})
    run.call("Produce", records=batches.build([(1000, b"", run.name.encode(), [])], **header))


@varies("Produce")
def produce(run):
    run.use("records")
    run.keep(run.call("InitProducerId"), "producer_id", "producer_epoch")
    send_batch(run)


@varies("AppendIf")
def append_if(run):
    run.use("records")
    run.call("AppendIf", cluster_id=None, key=run.name.encode(), timestamp_ms=1000)


@varies("DeleteRecords")
def delete_records(run):
    run.use("trimmed")
    run.call("DeleteRecords", offset=1)


@varies("InitProducerId")
def init_transactions(run):
    run.use("transactions")
    run.values["transactional_id"] = run.name
    run.keep(run.call("InitProducerId"), "producer_id", "producer_epoch")


@varies("AddPartitionsToTxn", "Produce")
def produce_in_transaction(run):
    init_transactions(run)
    run.call("AddPartitionsToTxn")
    send_batch(run, Attributes=0x10)


@varies("AddOffsetsToTxn", "TxnOffsetCommit")
def commit_in_transaction(run):
    produce_in_transaction(run)
    run.call("AddOffsetsToTxn")
    run.call("TxnOffsetCommit")


@varies("TxnOffsetCommit", "EndTxn")
def end_transaction(run):
    commit_in_transaction(run)
    run.call("EndTxn", committed=1)


@varies("WriteTxnMarkers")
def abort_as_administrator(run):
    produce_in_transaction(run)
    run.call("WriteTxnMarkers")


# ---- metadata -----------------------------------------------------------------------------------


@varies("CreateTopics")
def create_topic(run, **values):
    run.use(run.name)
    return run.call("CreateTopics", **values)["topics"][0]["topic_id"]


@varies("Metadata")
def create_topic_on_use(run):
    run.use(run.name)
    run.call("Metadata", allow_auto_topic_creation=1)


@varies("GrowTopic")
def grow_topic(run):
    create_topic(run, **PUBLISHER_TOPIC)
    run.call("GrowTopic", batch_bytes=1 << 17)


@varies("CreatePartitions")
def add_partition(run):
    create_topic(run)
    run.call("CreatePartitions", count=2)


@varies("AlterPartitionReassignments")
def reassign(run):
    create_topic(run)
    run.call("AlterPartitionReassignments", replicas=run.target.replicas[:2])


@varies("DeleteTopics")
def delete_topic(run):
    create_topic(run)
    run.call("OffsetCommit", 8, committed_offset=0)
    run.call("DeleteTopics", topic_names=[run.name])


@varies("AlterConfigs", "IncrementalAlterConfigs")
def configure_group(run):
    run.values.update(resource_type=GROUP, resource_name=run.name)
    run.values["configs.value"] = "7"
    run.call("AlterConfigs", **{"configs.name": "share.delivery.count.limit"})
    run.call("IncrementalAlterConfigs", **{"configs.name": "share.retry.backoff.ms"})


@varies("CreateAcls")
def create_acl(run):
    run.values.update(operation=3, permission_type=3, resource_name=run.name)
    run.call("CreateAcls", resource_type=TOPIC, principal=f"User:{run.name}", host="*")


@varies("DeleteAcls")
def delete_acl(run):
    create_acl(run)
    run.values.update(resource_name_filter=run.name, principal_filter=f"User:{run.name}")
    run.call("DeleteAcls", resource_type_filter=TOPIC, host_filter="*")


@varies("AlterUserScramCredentials")
def replace_user(run):
    run.values.update(mechanism=1, iterations=4096, salted_password=bytes(32), name=run.name)
    run.call("AlterUserScramCredentials", deletions=[])
    run.call("AlterUserScramCredentials", **{"upsertions.name": f"new-{run.name}"})


@varies("AlterClientQuotas")
def set_quota(run):
    run.values.update(entity_type="user", entity_name=None)
    run.call("AlterClientQuotas", key="consumer_byte_rate", value=1e15)


@varies("InviteBroker", "RevokeToken")
def replace_token(run):
    run.call("InviteBroker", uses=1)
    run.call("RevokeToken", id=run.call("ListTokens")["tokens"][0]["id"])
