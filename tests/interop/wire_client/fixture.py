# SPDX-License-Identifier: Apache-2.0
"""Common helpers of the wire tests. Their pytest fixtures are in plugin.py."""

import time
import uuid


from . import codec, connection

NODE = 1
# the timestamp of test records
NOW = (int(time.time()) - 3600) * 1000
NO_OPERATIONS = -2147483648
UNKNOWN_ID = uuid.UUID(int=77)


def connect(bus, **options):
    return connection.Client(bus.address, transport=bus.transport, **options)


def restart(bus, client, **options):
    """Kills and starts busd, and reconnects the client to the Unix socket."""
    bus.kill()
    bus.start(**options)
    bus.address = bus.socket
    client.close()
    client.__init__(bus.address)


def create(client, name, partitions=1, **settings):
    """Creates a topic and returns its id."""
    response = client.call(
        "CreateTopics",
        7,
        Topics=[
            {
                "Name": name,
                "NumPartitions": partitions,
                "ReplicationFactor": -1,
                "Configs": [
                    {"Name": k.replace("_", "."), "Value": str(v)} for k, v in settings.items()
                ],
            }
        ],
    )
    (row,) = response["Topics"]
    assert row["ErrorCode"] == 0, row
    assert row["TopicId"] != codec.ZERO_UUID
    return row["TopicId"]


def named(client, topic, by_id):
    """Returns the field that identifies a topic in a request and in its response."""
    if not by_id:
        return {"Name": topic}
    request = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
    (row,) = client.call("Metadata", 12, **request)["Topics"]
    return {"TopicId": UNKNOWN_ID if row["ErrorCode"] else row["TopicId"]}


def produce(client, topic, records, version=11, partition=0, acks=1):
    """Sends one batch unchanged and returns the partition's response."""
    name = named(client, topic, version >= 13)
    response = client.call(
        "Produce",
        version,
        Acks=acks,
        TimeoutMs=10000,
        TopicData=[{**name, "PartitionData": [{"Index": partition, "Records": records}]}],
    )
    (row,) = response["Responses"]
    expect_fields(row, name)
    return row["PartitionResponses"][0]


def fetch(client, topic, topic_id=None, version=16, offset=0, partition=0, **values):
    """Fetches one partition, by topic name or id depending on the version. Returns its response."""
    part = {
        "Partition": partition,
        "CurrentLeaderEpoch": -1,
        "FetchOffset": offset,
        "LastFetchedEpoch": -1,
        "LogStartOffset": -1,
        "PartitionMaxBytes": 1 << 20,
    }
    part.update({k: values.pop(k) for k in list(values) if k in part})
    entry = {"Topic": topic, "TopicId": topic_id or codec.ZERO_UUID, "Partitions": [part]}
    fields = {"ReplicaId": -1, "MaxWaitMs": 0, "MinBytes": 0, "SessionEpoch": -1, **values}
    response = client.call("Fetch", version, Topics=[entry], **fields)
    if not response["Responses"]:
        return response
    return response["Responses"][0]["Partitions"][0]


def expect_fields(found, expected):
    """Asserts that the fields in `expected` are equal. Other fields are ignored."""
    got = {name: found.get(name, "absent") for name in expected}
    assert got == expected, f"\nfound    {got}\nexpected {expected}"


def expect_equal(found, expected):
    assert found == expected, f"\nfound    {found}\nexpected {expected}"


def pop_error_message(row, name="ErrorMessage"):
    """Removes the error message, and asserts that it is set exactly if there is an error."""
    if name in row:
        assert bool(row.pop(name)) == (row["ErrorCode"] != 0), row


def since(version, first, **values):
    """Returns `values` if `version` is at least `first`, otherwise {}."""
    return values if version >= first else {}


def each_version(bus, name):
    """Yields (version, client) for every version of an API. Flexible versions are yielded twice,
    the second time with unknown tagged fields."""
    for version in codec.APIS[name].versions():
        for unknown_tags in (False, True)[: 1 + codec.APIS[name].flexible(version)]:
            with connect(bus) as client:
                client.unknown_tags = unknown_tags
                yield version, client
