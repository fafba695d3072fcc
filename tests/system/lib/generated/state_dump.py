# SPDX-License-Identifier: Apache-2.0
"""Reads all that clients have stored. Each function returns a dict by (kind, name)."""

import kafka_wire as wire
from generated.storing import BROKER, DATA_TOPICS, GROUP, TOPIC, Rejected, batches, call

OWN_SOURCES = {TOPIC: {1}, BROKER: {2, 3}, GROUP: {8}}  # of the values that are not inherited
DESCRIBE_BY_TYPE = {
    b"classic": "DescribeGroups",
    b"consumer": "ConsumerGroupDescribe",
    b"share": "ShareGroupDescribe",
}
# A new coordinator computes the target again, in a new epoch, if a partition has yet to move.
TARGET = ("group_state", "group_epoch", "assignment_epoch", "target_assignment")
IN_PROGRESS = {14}  # makes until_accepted() try again


def normalized(value, *ignored):
    """Returns a copy with sorted lists, and without the ignored fields."""
    if isinstance(value, dict):
        return {k: normalized(v, *ignored) for k, v in value.items() if k not in ignored}
    if isinstance(value, list):
        return sorted((normalized(item, *ignored) for item in value), key=repr)
    return value


def by_name(kind, rows, field, *ignored):
    return {(kind, row[field]): normalized(row, *ignored) for row in rows}


def settings(client, kind, name):
    resource = {"resource_type": kind, "resource_name": name, "configuration_keys": None}
    return {
        ("setting", (kind, name, row["name"])): row["value"]
        for row in call(client, "DescribeConfigs", **resource)["results"][0]["configs"]
        if row["config_source"] in OWN_SOURCES[kind]
    }


def metadata(broker):
    with wire.Client(broker.socket) as client:
        if call(client, "ListPartitionReassignments", topics=None, timeout_ms=60000)["topics"]:
            raise Rejected("a reassignment", IN_PROGRESS)

        state = settings(client, BROKER, "")
        for topic in call(client, "DescribeTopicPartitions", topics=[], cursor=None)["topics"]:
            state["topic", topic["name"]] = topic["topic_id"], len(topic["partitions"])
            state["replicas", topic["name"]] = [p["replica_nodes"] for p in topic["partitions"]]

        listed = call(client, "ListConfigResources", resource_types=[TOPIC, GROUP])
        for row in listed["config_resources"]:
            state |= settings(client, row["resource_type"], row["resource_name"])

        enums = ["resource_type_filter", "pattern_type_filter", "operation", "permission_type"]
        names = ["resource_name_filter", "principal_filter", "host_filter"]
        acls = call(client, "DescribeAcls", **dict.fromkeys(enums, 1), **dict.fromkeys(names))
        state |= {("acl", repr(row)): True for row in normalized(acls["resources"])}

        users = call(client, "DescribeUserScramCredentials", users=None)["results"]
        state["quotas", ""] = normalized(call(client, "DescribeClientQuotas", components=[]))
        state |= by_name("token", call(client, "ListTokens")["tokens"], "id")
        return state | by_name("user", users, "user")


def groups(client):
    state = {}
    listed = call(client, "ListGroups", states_filter=[], types_filter=[])["groups"]
    for group_type, request in DESCRIBE_BY_TYPE.items():
        ids = [row["group_id"] for row in listed if row["group_type"] == group_type]
        rows = call(client, request, groups=ids, group_ids=ids)["groups"]
        # Only the end of a classic rebalance is stored.
        rows = [row for row in rows if b"Rebalance" not in row["group_state"]]
        for row in rows:
            is_moving = row["group_state"] in (b"Assigning", b"Reconciling")
            state["group", row["group_id"]] = normalized(row, *(TARGET if is_moving else ()))

        asked = [dict(group_id=i, member_id=None, member_epoch=-1, topics=None) for i in ids]
        request = "DescribeShareGroupOffsets" if group_type == b"share" else "OffsetFetch"
        rows = [row for row in call(client, request, groups=asked)["groups"] if row["topics"]]
        for offset in (p for row in rows for topic in row["topics"] for p in topic["partitions"]):
            # After a crash or a restoration, busd lowers an offset that is past the log's end.
            if offset.get("committed_offset", 0) > 1:
                offset["committed_offset"] = "above 1"
        state |= by_name("offsets", rows, "group_id", "lag")
    return state


def transactions(client):
    filters = {"state_filters": [], "producer_id_filters": [], "transactional_id_pattern": None}
    listed = call(client, "ListTransactions", **filters)["transaction_states"]
    ids = [row["transactional_id"] for row in listed]
    rows = call(client, "DescribeTransactions", transactional_ids=ids)["transaction_states"]

    if any(row["transaction_state"].startswith(b"Prepare") for row in rows):
        raise Rejected("a marker", IN_PROGRESS)
    return by_name("transaction", rows, "transactional_id")


def partition(client, topic):
    def only_partition(request, version=None, **values):
        response = call(client, request, version, name=topic, topic=topic, replica_id=-1, **values)
        return (response.get("topics") or response["responses"])[0]["partitions"][0]

    producers = only_partition("DescribeProducers")["active_producers"]
    state = by_name("producer", producers, "producer_id", "last_timestamp", "coordinator_epoch")

    offset = state["start", topic] = only_partition("ListOffsets", timestamp=-2)["offset"]
    end = only_partition("ListOffsets", timestamp=-1)["offset"]
    kind = "transactional record" if topic == "transactions" else "record"
    while offset < end:
        fetched = only_partition("Fetch", 4, fetch_offset=offset, partition_max_bytes=1 << 20)
        for header, records in batches.read(fetched["records"]):
            if not header["Attributes"] & 0x20:  # a new coordinator may repeat a marker
                state |= {(kind, (topic, r[0])): r for r in records if r[0] >= offset}
            offset = header["BaseOffset"] + header["LastDelta"] + 1

    if kind != "record":
        values = {"fetch_offset": 0, "partition_max_bytes": 1 << 20, "isolation_level": 1}
        aborted = only_partition("Fetch", 4, **values)["aborted_transactions"]
        state |= by_name("aborted", aborted or [], "first_offset")
    return state


def everything(leader_of):
    """`leader_of` returns the broker that leads a topic."""
    coordinator = leader_of("__consumer_offsets")
    with wire.Client(coordinator.socket) as client:
        call(client, "OffsetFetch", topics=None, member_id=None)  # fails until it has loaded
        state = transactions(client) | groups(client)

    for topic in DATA_TOPICS:
        with wire.Client(leader_of(topic).socket) as client:
            state |= partition(client, topic)
    return state | metadata(coordinator)
