# SPDX-License-Identifier: Apache-2.0
"""An independent Kafka client, based on layouts.txt and on no shmbus code."""

DATA = ("Produce", "Metadata", "ApiVersions", "InitProducerId")
READING = ("Fetch", "ListOffsets", "OffsetForLeaderEpoch")
GROUPS = (
    "OffsetCommit", "OffsetFetch", "FindCoordinator", "JoinGroup", "Heartbeat", "LeaveGroup",
    "SyncGroup", "DescribeGroups", "ListGroups", "DeleteGroups", "OffsetDelete",
    "ConsumerGroupHeartbeat", "ConsumerGroupDescribe",
)  # fmt: skip
TOPICS = (
    "CreateTopics", "CreatePartitions", "DeleteTopics", "DeleteRecords", "DescribeTopicPartitions",
    "DescribeConfigs", "AlterConfigs", "IncrementalAlterConfigs", "ListConfigResources",
)  # fmt: skip
CLUSTER = (
    "DescribeCluster", "DescribeLogDirs", "ElectLeaders", "AlterPartitionReassignments",
    "ListPartitionReassignments", "DescribeQuorum", "UpdateFeatures", "UnregisterBroker",
    "DescribeProducers",
)  # fmt: skip
SECURITY = (
    "SaslHandshake", "SaslAuthenticate", "DescribeAcls", "CreateAcls", "DeleteAcls",
    "DescribeUserScramCredentials", "AlterUserScramCredentials", "DescribeClientQuotas",
    "AlterClientQuotas",
)  # fmt: skip
SHARE = (
    "ShareGroupHeartbeat", "ShareGroupDescribe", "ShareFetch", "ShareAcknowledge",
    "DescribeShareGroupOffsets", "AlterShareGroupOffsets", "DeleteShareGroupOffsets",
)  # fmt: skip
TRANSACTIONS = (
    "AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn", "WriteTxnMarkers", "TxnOffsetCommit",
    "DescribeTransactions", "ListTransactions",
)  # fmt: skip

# The APIs that each test covers. Every test finally checks that it omitted no version.
DRIVEN = DATA + READING + GROUPS + TOPICS + CLUSTER + SECURITY + SHARE + TRANSACTIONS
