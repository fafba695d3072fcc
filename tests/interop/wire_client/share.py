# SPDX-License-Identifier: Apache-2.0
"""A worker of a share group (KIP-932), and the requests of its administrator."""

import uuid

from . import batches, codec, fixture

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
OPEN, CLOSE = 0, -1
GROUP_RESOURCE = 32
WAIT_MS = 30000


def configure(client, group, **settings):
    """Sets group settings, whose names have _ for each dot."""
    configs = [{"Name": k.replace("_", "."), "Value": str(v)} for k, v in settings.items()]
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group, "Configs": configs}
    (row,) = client.call("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
    assert row["ErrorCode"] == 0, row


def send(client, topic, *values, partition=0, compression=batches.NONE):
    """Produces one batch with acks=all, and returns its base offset."""
    batch = batches.build([(fixture.NOW, None, value, []) for value in values], compression)
    row = fixture.produce(client, topic, batch, partition=partition, acks=-1)
    assert row["ErrorCode"] == 0, row
    return row["BaseOffset"]


def heartbeat(client, group, member, epoch=OPEN, topics=None, **values):
    request = {"GroupId": group, "MemberId": member, "MemberEpoch": epoch}
    return client.call("ShareGroupHeartbeat", 1, **request, SubscribedTopicNames=topics, **values)


def offsets(client, group, topic, partition=0, version=1):
    """Returns one partition of DescribeShareGroupOffsets."""
    requested = {"GroupId": group, "Topics": [{"TopicName": topic, "Partitions": [partition]}]}
    (row,) = client.call("DescribeShareGroupOffsets", version, Groups=[requested])["Groups"]
    assert row["ErrorCode"] == 0, row
    return row["Topics"][0]["Partitions"][0]


def reset(client, group, topic, offset, partition=0):
    partitions = [{"PartitionIndex": partition, "StartOffset": offset}]
    topics = [{"TopicName": topic, "Partitions": partitions}]
    return client.call("AlterShareGroupOffsets", 0, GroupId=group, Topics=topics)


def batch(first, last, *types, **tags):
    return {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types), **tags}


def rows(response):
    """Returns the partitions of a response that has no error of its own."""
    assert response["ErrorCode"] == 0, response
    assert not codec.find_unknown_tags(response), response
    return [row for topic in response["Responses"] for row in topic["Partitions"]]


def deliveries(row):
    """Returns the acquired records of a partition as (offset, value, delivery count)."""
    assert row["ErrorCode"] == row["AcknowledgeErrorCode"] == 0, row
    values = {r[0]: r[3] for _, records in batches.read(row["Records"]) for r in records}
    return [
        (offset, values[offset], acquired["DeliveryCount"])
        for acquired in row["AcquiredRecords"]
        for offset in range(acquired["FirstOffset"], acquired["LastOffset"] + 1)
    ]


class Worker:
    """A share session for one topic. Its first fetch opens it, with the partitions `partitions`."""

    def __init__(self, client, group, topic_id, partitions=(0,), version=2):
        self.client, self.group, self.topic_id = client, group, topic_id
        self.partitions, self.version = partitions, version
        self.member, self.epoch = uuid.uuid4().hex[:22], OPEN

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def _send(self, name, acks, partition, values):
        listed = [partition] if acks is not None else self.partitions if self.epoch == OPEN else []
        partitions = [{"PartitionIndex": p, "AcknowledgementBatches": acks or []} for p in listed]
        request = {
            "GroupId": self.group,
            "MemberId": self.member,
            "ShareSessionEpoch": self.epoch,
            "Topics": [{"TopicId": self.topic_id, "Partitions": partitions}] if listed else [],
        }
        self.client.send(name, self.version, **{**request, **values})
        self.epoch += "ShareSessionEpoch" not in values

    def start_fetch(self, count=100, acks=None, partition=0, **values):
        defaults = {"MaxWaitMs": WAIT_MS, "MinBytes": 1, "MaxRecords": count, "ShareAcquireMode": 1}
        self._send("ShareFetch", acks, partition, {**defaults, **values})

    def fetch(self, *arguments, **values):
        self.start_fetch(*arguments, **values)
        return self.client.receive()

    def finish_take(self):
        return [d for row in rows(self.client.receive()) for d in deliveries(row)]

    def take(self, *arguments, **values):
        """Waits for records, and returns them like deliveries()."""
        self.start_fetch(*arguments, **values)
        return self.finish_take()

    def acknowledge(self, *acks, partition=0, **values):
        self._send("ShareAcknowledge", list(acks), partition, values)
        return self.client.receive()

    def ack(self, *acks, **values):
        """Returns the error code of the partition."""
        (row,) = rows(self.acknowledge(*acks, **values))
        assert bool(row["ErrorMessage"]) == (row["ErrorCode"] != 0), row
        return row["ErrorCode"]
