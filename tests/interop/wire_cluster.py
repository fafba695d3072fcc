# SPDX-License-Identifier: Apache-2.0
"""Tests the APIs for the cluster, log directories and producers, in every version."""

import wire_client
from wire_client import batches, fixture
from wire_client.fixture import (
    NO_OPERATIONS,
    NODE,
    NOW,
    each_version,
    expect_equal,
    produce,
    since,
)
from wire_client.plugin import with_bus

pytest_plugins = ["wire_client.plugin"]

ONE = [(NOW, b"key", b"value", [])]


@with_bus()
def test_describe_cluster(bus, own):
    """DescribeCluster: every version."""
    (node,) = own.call("Metadata", 1, Topics=[])["Brokers"]
    broker = {"BrokerId": NODE, "Host": node["Host"], "Port": node["Port"], "Rack": None}
    for version, client in each_version(bus, "DescribeCluster"):
        for include in (False, True):
            response = client.call(
                "DescribeCluster", version, IncludeClusterAuthorizedOperations=include
            )
            operations = response.pop("ClusterAuthorizedOperations")
            assert operations & 1 << 8 if include else operations == NO_OPERATIONS
            assert response.pop("ClusterId")
            head = {"ThrottleTimeMs": 0, "ErrorCode": 0, "ErrorMessage": None}
            kind = since(version, 1, EndpointType=1)
            brokers = [broker | since(version, 2, IsFenced=False)]
            expect_equal(response, {**head, **kind, "ControllerId": NODE, "Brokers": brokers})
        for kind, error in ((2, 114), (3, 115)) * (version >= 1):
            response = client.call("DescribeCluster", version, EndpointType=kind)
            assert (
                response["ErrorCode"] == error
                and response["ErrorMessage"]
                and response["Brokers"] == []
            )


@with_bus()
def test_log_dirs(bus, own):
    """DescribeLogDirs: every version."""
    fixture.create(own, "t", 2)
    fixture.create(own, "empty")
    size = sum(
        len(batches.build(ONE))
        for _ in range(3)
        if not produce(own, "t", batches.build(ONE))["ErrorCode"]
    )
    for version, client in each_version(bus, "DescribeLogDirs"):

        def part(index, size):
            return {
                "PartitionIndex": index,
                "PartitionSize": size,
                "OffsetLag": 0,
                "IsFutureKey": False,
            }

        def request(topics):
            response = client.call("DescribeLogDirs", version, Topics=topics)
            (directory,) = response.pop("Results")
            expect_equal(response, {"ThrottleTimeMs": 0, **since(version, 3, ErrorCode=0)})
            total, usable = directory.pop("TotalBytes", 2), directory.pop("UsableBytes", 1)
            assert total >= usable > 0, (total, usable)
            found = directory.pop("Topics")
            expect_equal(directory, {"ErrorCode": 0, "LogDir": str(bus.data)})
            return sorted(found, key=lambda topic: topic["Name"])

        both = {"Name": "t", "Partitions": [part(0, size), part(1, 0)]}
        expect_equal(request(None), [{"Name": "empty", "Partitions": [part(0, 0)]}, both])
        requested = [{"Topic": "t", "Partitions": [1, 8, 0]}, {"Topic": "no", "Partitions": [0]}]
        expect_equal(request(requested), [{"Name": "t", "Partitions": both["Partitions"][::-1]}])
        expect_equal(request([]), [])


@with_bus()
def test_elections(bus, own):
    """ElectLeaders: every version."""
    fixture.create(own, "t", 2)
    for version, client in each_version(bus, "ElectLeaders"):
        requested = [{"Topic": "t", "Partitions": [0, 5]}, {"Topic": "no", "Partitions": [0]}]
        for kind in (0, 1)[: 1 + (version >= 1)]:
            response = client.call(
                "ElectLeaders", version, ElectionType=kind, TopicPartitions=requested
            )
            head = {"ThrottleTimeMs": 0, **since(version, 1, ErrorCode=0)}
            rows = response["ReplicaElectionResults"]
            for topic in rows:
                for row in topic["PartitionResult"]:
                    assert row.pop("ErrorMessage")
            found = [
                {"Topic": "t", "PartitionResult": [
                    {"PartitionId": 0, "ErrorCode": 84}, {"PartitionId": 5, "ErrorCode": 3},
                ]},
                {"Topic": "no", "PartitionResult": [{"PartitionId": 0, "ErrorCode": 3}]},
            ]  # fmt: skip
            expect_equal(response, {**head, "ReplicaElectionResults": found})
            response = client.call("ElectLeaders", version, ElectionType=kind, TopicPartitions=None)
            expect_equal(response, {**head, "ReplicaElectionResults": []})
        if version >= 1:
            response = client.call(
                "ElectLeaders", version, ElectionType=9, TopicPartitions=requested
            )
            expect_equal(
                response, {"ThrottleTimeMs": 0, "ErrorCode": 42, "ReplicaElectionResults": []}
            )


@with_bus()
def test_reassignments(bus, own):
    """AlterPartitionReassignments and ListPartitionReassignments: every version."""
    fixture.create(own, "t", 2)
    head = {"ThrottleTimeMs": 0, "ErrorCode": 0, "ErrorMessage": None}
    for version, client in each_version(bus, "AlterPartitionReassignments"):
        moves = [(0, [NODE], 0), (1, None, 85), (1, [5], 39), (1, [], 39), (7, [NODE], 3)]
        parts = [{"PartitionIndex": index, "Replicas": nodes} for index, nodes, _ in moves]
        response = client.call(
            "AlterPartitionReassignments", version, Topics=[{"Name": "t", "Partitions": parts}]
        )
        for row in response["Responses"][0]["Partitions"]:
            assert bool(row.pop("ErrorMessage")) == bool(row["ErrorCode"])
        rows = [{"PartitionIndex": index, "ErrorCode": error} for index, _, error in moves]
        allowed = since(version, 1, AllowReplicationFactorChange=True)
        expect_equal(
            response, {**head, **allowed, "Responses": [{"Name": "t", "Partitions": rows}]}
        )
    for version, client in each_version(bus, "ListPartitionReassignments"):
        for topics in (None, [{"Name": "t", "PartitionIndexes": [0]}]):
            expect_equal(
                client.call("ListPartitionReassignments", version, Topics=topics),
                {**head, "Topics": []},
            )


@with_bus()
def test_quorum(bus, own):
    """DescribeQuorum: every version."""
    (node,) = own.call("Metadata", 1, Topics=[])["Brokers"]
    fixture.create(own, "t")
    for version, client in each_version(bus, "DescribeQuorum"):
        requested = [("__cluster_metadata", 0), ("__cluster_metadata", 4), ("t", 0)]
        response = client.call(
            "DescribeQuorum",
            version,
            Topics=[
                {"TopicName": name, "Partitions": [{"PartitionIndex": p}]} for name, p in requested
            ],
        )
        if version >= 2:
            (reported,) = response.pop("Nodes")
            port = [listener["Port"] for listener in reported["Listeners"]]
            assert reported["NodeId"] == NODE and port == [node["Port"]] * (node["Port"] > 0)
        rows = [topic.pop("Partitions") for topic in response["Topics"]]
        names = [{"TopicName": name} for name, _ in requested]
        text = since(version, 2, ErrorMessage=None)
        expect_equal(response, {"ErrorCode": 0, **text, "Topics": names})
        (log,), (lost,), (other,) = rows
        (voter,) = log.pop("CurrentVoters")
        end = voter["LogEndOffset"]
        assert end > 0 and voter["ReplicaId"] == NODE
        if version >= 1:
            assert min(voter["LastFetchTimestamp"], voter["LastCaughtUpTimestamp"]) > NOW
        head = {"PartitionIndex": 0, "ErrorCode": 0, **text, "LeaderId": NODE, "LeaderEpoch": 1}
        expect_equal(log, {**head, "HighWatermark": end, "Observers": []})
        assert lost["ErrorCode"] == other["ErrorCode"] == 3 and lost["PartitionIndex"] == 4


@with_bus()
def test_features(bus):
    """UpdateFeatures: every version."""
    for version, client in each_version(bus, "UpdateFeatures"):
        requested = [{"Feature": "metadata.version", "MaxVersionLevel": 20}]
        response = client.call("UpdateFeatures", version, FeatureUpdates=requested)
        message = response.pop("ErrorMessage")
        assert "cluster upgrade" in message, message
        rows = [{"Feature": "metadata.version", "ErrorCode": 95, "ErrorMessage": message}]
        results = {"Results": rows} if version < 2 else {}
        expect_equal(response, {"ThrottleTimeMs": 0, "ErrorCode": 95, **results})
        response = client.call("UpdateFeatures", version, FeatureUpdates=[])
        nothing = {"Results": []} if version < 2 else {}
        expect_equal(
            response, {"ThrottleTimeMs": 0, "ErrorCode": 0, "ErrorMessage": None, **nothing}
        )


@with_bus()
def test_unregister(bus):
    """UnregisterBroker: every version."""
    for version, client in each_version(bus, "UnregisterBroker"):
        for node, error in ((55, 102), (NODE, 42)):
            response = client.call("UnregisterBroker", version, BrokerId=node)
            assert response.pop("ErrorMessage")
            expect_equal(response, {"ThrottleTimeMs": 0, "ErrorCode": error})


@with_bus()
def test_producers(bus, own):
    """DescribeProducers: every version."""
    fixture.create(own, "t", 2)
    producer_id = own.call("InitProducerId", 5, ProducerId=-1, ProducerEpoch=-1)["ProducerId"]
    for first, count in ((0, 1), (1, 3)):
        fields = {"ProducerId": producer_id, "ProducerEpoch": 0, "BaseSequence": first}
        assert produce(own, "t", batches.build(ONE * count, **fields))["ErrorCode"] == 0
    for version, client in each_version(bus, "DescribeProducers"):
        requested = [
            {"Name": "t", "PartitionIndexes": [0, 1, 6]},
            {"Name": "no", "PartitionIndexes": [0]},
        ]
        response = client.call("DescribeProducers", version, Topics=requested)
        parts = [row for topic in response["Topics"] for row in topic.pop("Partitions")]
        expect_equal(response, {"ThrottleTimeMs": 0, "Topics": [{"Name": "t"}, {"Name": "no"}]})
        (producer,) = parts[0].pop("ActiveProducers")
        assert producer.pop("LastTimestamp") > NOW
        none = {"CoordinatorEpoch": -1, "CurrentTxnStartOffset": -1}
        expect_equal(
            producer, {"ProducerId": producer_id, "ProducerEpoch": 0, "LastSequence": 3, **none}
        )
        for row, index, error in zip(parts, (0, 1, 6, 0), (0, 0, 3, 3)):
            assert bool(row.pop("ErrorMessage")) == bool(error) and not row.pop(
                "ActiveProducers", None
            )
            expect_equal(row, {"PartitionIndex": index, "ErrorCode": error})


def test_every_version(untested_versions):
    """Every version was tested."""
    assert untested_versions(wire_client.CLUSTER) == []
