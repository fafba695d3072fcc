# SPDX-License-Identifier: Apache-2.0
"""A transactional producer on the wire, and readers of what it has written."""

import collections
import struct

import harness
import txn_checker
from txn_checker import ABORT, COMMIT, Entry

from . import batches, fixture

TRANSACTIONAL, CONTROL = 0x10, 0x20  # attributes of a batch
LOADING, NOT_AVAILABLE, NOT_COORDINATOR, NOT_ENOUGH_REPLICAS, CONCURRENT = 14, 15, 16, 19, 51
RETRIABLE = {LOADING, NOT_AVAILABLE, NOT_COORDINATOR, NOT_ENOUGH_REPLICAS, CONCURRENT}
UNSTABLE_OFFSET_COMMIT = 88

# The newest versions of the requests in KIP-98's protocol and in KIP-890's.
V1 = {"InitProducerId": 5, "AddPartitionsToTxn": 3, "AddOffsetsToTxn": 4}
V1.update(Produce=11, TxnOffsetCommit=4, EndTxn=4)
V2 = {**V1, "Produce": 12, "TxnOffsetCommit": 5, "EndTxn": 5}


def errors(value):
    """Returns all error codes of a response, in order."""
    if isinstance(value, dict):
        return ([value["ErrorCode"]] if "ErrorCode" in value else []) + errors([*value.values()])
    return [code for item in value for code in errors(item)] if isinstance(value, list) else []


def call(client, name, version, **values):
    """Repeats a request while it gets an error that Kafka's clients retry."""
    responses = []

    def is_final():
        responses[:] = [client.call(name, version, **values)]
        return RETRIABLE.isdisjoint(errors(responses))

    harness.until(is_final, f"a final response to {name}", detail=lambda: str(responses))
    return responses[0]


class Producer:
    """A method that sends one request returns its first error code, and sets `response`."""

    def __init__(self, client, name, versions):
        self.client, self.name, self.versions = client, name, versions
        self.id = self.epoch = -1
        self.sequences = collections.Counter()
        self.response = None

    def request(self, api, **values):
        own = {"TransactionalId": self.name}
        if api != "Produce":
            own.update(ProducerId=self.id, ProducerEpoch=self.epoch)
        self.response = call(self.client, api, self.versions[api], **{**own, **values})
        error = errors(self.response)[0]
        if self.response.pop("ErrorMessage", None):
            assert self.client.transport == "unix" and any(errors(self.response)), self.response
        if not error and "ProducerEpoch" in self.response:
            self.id, self.epoch = self.response["ProducerId"], self.response["ProducerEpoch"]
            self.sequences = collections.Counter()
        return error

    def init(self, timeout_ms=600000, **values):
        call(self.client, "FindCoordinator", 3, Key=self.name, KeyType=1)
        return self.request("InitProducerId", TransactionTimeoutMs=timeout_ms, **values)

    def add(self, *topics):
        rows = [{"Name": topic, "Partitions": [0]} for topic in topics]
        return self.request("AddPartitionsToTxn", Topics=rows)

    def add_group(self, group):
        return self.request("AddOffsetsToTxn", GroupId=group)

    def produce(self, topic, value, header=None, **values):
        """`header` overrides fields of the batch."""
        fields = {"Attributes": TRANSACTIONAL, "ProducerId": self.id, "ProducerEpoch": self.epoch}
        fields.update({"BaseSequence": self.sequences[topic], **(header or {})})
        batch = batches.build([(fixture.NOW, None, value.encode(), [])], **fields)
        name = fixture.named(self.client, topic, self.versions["Produce"] >= 13)
        data = [{**name, "PartitionData": [{"Index": 0, "Records": batch}]}]
        error = self.request("Produce", TimeoutMs=60000, TopicData=data, **{"Acks": -1, **values})
        if not error:
            self.sequences[topic] = fields["BaseSequence"] + 1
        return error

    def offset_commit(self, group, topic, offset, **member):
        row = {"PartitionIndex": 0, "CommittedOffset": offset, "CommittedMetadata": f"at {offset}"}
        topics = [{"Name": topic, "Partitions": [row]}]
        return self.request("TxnOffsetCommit", GroupId=group, Topics=topics, **member)

    def commit(self, **values):
        return self.request("EndTxn", Committed=True, **values)

    def abort(self):
        return self.request("EndTxn", Committed=False)

    def send(self, topic, value):
        """Adds a record to the transaction, which must succeed."""
        assert self.versions["Produce"] >= 12 or self.add(topic) == 0, self.response
        assert self.produce(topic, value) == 0, self.response

    def send_offset(self, group, topic, offset, **member):
        """Adds an offset to the transaction, which must succeed."""
        assert self.versions["TxnOffsetCommit"] >= 5 or self.add_group(group) == 0, self.response
        assert self.offset_commit(group, topic, offset, **member) == 0, self.response


def start(client, name, versions, **values):
    """Returns an initialized producer."""
    producer = Producer(client, name, versions)
    assert producer.init(**values) == 0, producer.response
    return producer


def fetch(client, topic, **values):
    return fixture.fetch(client, topic, version=12, **values)


def entries(raw):
    """Yields the records and markers of transactional batches."""
    for header, records in batches.read(raw):
        assert header["Attributes"] & TRANSACTIONAL, header
        for offset, _, key, value, _ in records:
            if header["Attributes"] & CONTROL:
                assert (header["BaseSequence"], value[:2], len(value)) == (-1, b"\0\0", 6), header
                text = {(0, 0): ABORT, (0, 1): COMMIT}[struct.unpack(">hh", key)]
            else:
                text = value.decode()
            yield Entry(offset, header["ProducerId"], header["ProducerEpoch"], text)


def read_log(client, topic, partition=0):
    """Returns all entries of a partition, or None while it has an error or an open transaction."""
    log = []
    while True:
        row = fetch(client, topic, partition=partition, offset=len(log))
        if row["ErrorCode"] or row["LastStableOffset"] < row["HighWatermark"]:
            return None
        log += entries(row["Records"])
        if len(log) == row["HighWatermark"]:
            return log


def stable_log(client, topic, partition=0):
    return harness.until(lambda: read_log(client, topic, partition), f"the markers of {topic}")


def read_committed(client, topic):
    """Waits until no transaction is open. Returns the values that a Kafka client would deliver,
    and checks them against the markers."""
    log = stable_log(client, topic)
    expected = txn_checker.committed(log)
    delivered, offset = [], 0
    while offset < len(log):
        row = fetch(client, topic, offset=offset, IsolationLevel=1, MinBytes=1, MaxWaitMs=600000)
        assert row["ErrorCode"] == 0, row
        aborted = {(a["ProducerId"], a["FirstOffset"]) for a in row["AbortedTransactions"]}
        for entry in entries(row["Records"]):
            begun = {a for a in aborted if a[0] == entry.producer and a[1] <= entry.offset}
            if entry.value == ABORT:
                aborted -= begun
            elif entry.value != COMMIT and not begun:
                delivered.append(entry)
            offset = entry.offset + 1
    fixture.expect_equal(delivered, expected)
    return [entry.value for entry in delivered]


def offset_fetch(client, group, topic, version=9, stable=True):
    """Returns the row of partition 0."""
    topics = [{**fixture.named(client, topic, version >= 10), "PartitionIndexes": [0]}]
    request = {"GroupId": group, "Topics": topics}
    request = {"Groups": [{**request, "MemberEpoch": -1}]} if version >= 8 else request
    response = call(client, "OffsetFetch", version, RequireStable=stable, **request)
    return response.get("Groups", [response])[0]["Topics"][0]["Partitions"][0]


def stable_offset(client, group, topic):
    def attempt():
        row = offset_fetch(client, group, topic)
        return row["ErrorCode"] != UNSTABLE_OFFSET_COMMIT and row

    row = harness.until(attempt, f"a stable offset of {group}")
    assert row["ErrorCode"] == 0, row
    return row["CommittedOffset"]
