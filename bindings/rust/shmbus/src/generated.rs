// SPDX-License-Identifier: Apache-2.0
// Generated from the headers of libbus by generate.py. Do not edit.

impl ErrorCode {
    /// `success`
    pub const NONE: Self = Self(sys::BUS_ERR_NONE);
    /// `the offset is outside the range of the partition`
    pub const OFFSET_OUT_OF_RANGE: Self = Self(sys::BUS_ERR_OFFSET_OUT_OF_RANGE);
    /// `the data failed its checksum or is malformed`
    pub const CORRUPT_MESSAGE: Self = Self(sys::BUS_ERR_CORRUPT_MESSAGE);
    /// `no such topic or partition`
    pub const UNKNOWN_TOPIC_OR_PARTITION: Self = Self(sys::BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    /// `the fetch size is invalid`
    pub const INVALID_FETCH_SIZE: Self = Self(sys::BUS_ERR_INVALID_FETCH_SIZE);
    /// `the partition currently has no leader`
    pub const LEADER_NOT_AVAILABLE: Self = Self(sys::BUS_ERR_LEADER_NOT_AVAILABLE);
    /// `this broker is not the leader of the partition`
    pub const NOT_LEADER_OR_FOLLOWER: Self = Self(sys::BUS_ERR_NOT_LEADER_OR_FOLLOWER);
    /// `the request timed out`
    pub const REQUEST_TIMED_OUT: Self = Self(sys::BUS_ERR_REQUEST_TIMED_OUT);
    /// `the broker is not available`
    pub const BROKER_NOT_AVAILABLE: Self = Self(sys::BUS_ERR_BROKER_NOT_AVAILABLE);
    /// `the replica is not available`
    pub const REPLICA_NOT_AVAILABLE: Self = Self(sys::BUS_ERR_REPLICA_NOT_AVAILABLE);
    /// `the batch is larger than max.message.bytes`
    pub const MESSAGE_TOO_LARGE: Self = Self(sys::BUS_ERR_MESSAGE_TOO_LARGE);
    /// `the controller epoch is stale`
    pub const STALE_CONTROLLER_EPOCH: Self = Self(sys::BUS_ERR_STALE_CONTROLLER_EPOCH);
    /// `the metadata of the committed offset is too large`
    pub const OFFSET_METADATA_TOO_LARGE: Self = Self(sys::BUS_ERR_OFFSET_METADATA_TOO_LARGE);
    /// `the connection was lost before a response arrived`
    pub const NETWORK_EXCEPTION: Self = Self(sys::BUS_ERR_NETWORK_EXCEPTION);
    /// `the coordinator is loading`
    pub const COORDINATOR_LOAD_IN_PROGRESS: Self = Self(sys::BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS);
    /// `the coordinator is not available`
    pub const COORDINATOR_NOT_AVAILABLE: Self = Self(sys::BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    /// `this broker is not the coordinator`
    pub const NOT_COORDINATOR: Self = Self(sys::BUS_ERR_NOT_COORDINATOR);
    /// `the topic name is invalid`
    pub const INVALID_TOPIC_EXCEPTION: Self = Self(sys::BUS_ERR_INVALID_TOPIC_EXCEPTION);
    /// `the batch is larger than a segment`
    pub const RECORD_LIST_TOO_LARGE: Self = Self(sys::BUS_ERR_RECORD_LIST_TOO_LARGE);
    /// `fewer replicas are in sync than min.insync.replicas`
    pub const NOT_ENOUGH_REPLICAS: Self = Self(sys::BUS_ERR_NOT_ENOUGH_REPLICAS);
    /// `too few replicas were in sync after the append`
    pub const NOT_ENOUGH_REPLICAS_AFTER_APPEND: Self = Self(sys::BUS_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND);
    /// `acks must be 0, 1 or all`
    pub const INVALID_REQUIRED_ACKS: Self = Self(sys::BUS_ERR_INVALID_REQUIRED_ACKS);
    /// `the group generation is not current`
    pub const ILLEGAL_GENERATION: Self = Self(sys::BUS_ERR_ILLEGAL_GENERATION);
    /// `the member's protocols are incompatible with the group's`
    pub const INCONSISTENT_GROUP_PROTOCOL: Self = Self(sys::BUS_ERR_INCONSISTENT_GROUP_PROTOCOL);
    /// `the group id is invalid`
    pub const INVALID_GROUP_ID: Self = Self(sys::BUS_ERR_INVALID_GROUP_ID);
    /// `the coordinator does not know this member`
    pub const UNKNOWN_MEMBER_ID: Self = Self(sys::BUS_ERR_UNKNOWN_MEMBER_ID);
    /// `the session timeout is outside the allowed range`
    pub const INVALID_SESSION_TIMEOUT: Self = Self(sys::BUS_ERR_INVALID_SESSION_TIMEOUT);
    /// `the group is rebalancing`
    pub const REBALANCE_IN_PROGRESS: Self = Self(sys::BUS_ERR_REBALANCE_IN_PROGRESS);
    /// `the offset commit is too large, or exceeds the user's share of metadata.map.bytes`
    pub const INVALID_COMMIT_OFFSET_SIZE: Self = Self(sys::BUS_ERR_INVALID_COMMIT_OFFSET_SIZE);
    /// `not authorized for this topic: check its access.read and access.write settings, or the ACLs`
    pub const TOPIC_AUTHORIZATION_FAILED: Self = Self(sys::BUS_ERR_TOPIC_AUTHORIZATION_FAILED);
    /// `not authorized for this group`
    pub const GROUP_AUTHORIZATION_FAILED: Self = Self(sys::BUS_ERR_GROUP_AUTHORIZATION_FAILED);
    /// `not authorized for this cluster operation`
    pub const CLUSTER_AUTHORIZATION_FAILED: Self = Self(sys::BUS_ERR_CLUSTER_AUTHORIZATION_FAILED);
    /// `the timestamp of a record is outside the allowed range`
    pub const INVALID_TIMESTAMP: Self = Self(sys::BUS_ERR_INVALID_TIMESTAMP);
    /// `the SASL mechanism is not supported`
    pub const UNSUPPORTED_SASL_MECHANISM: Self = Self(sys::BUS_ERR_UNSUPPORTED_SASL_MECHANISM);
    /// `the request is not valid before authentication is complete`
    pub const ILLEGAL_SASL_STATE: Self = Self(sys::BUS_ERR_ILLEGAL_SASL_STATE);
    /// `the version is not supported`
    pub const UNSUPPORTED_VERSION: Self = Self(sys::BUS_ERR_UNSUPPORTED_VERSION);
    /// `the topic already exists`
    pub const TOPIC_ALREADY_EXISTS: Self = Self(sys::BUS_ERR_TOPIC_ALREADY_EXISTS);
    /// `the number of partitions is invalid`
    pub const INVALID_PARTITIONS: Self = Self(sys::BUS_ERR_INVALID_PARTITIONS);
    /// `the replication factor is invalid`
    pub const INVALID_REPLICATION_FACTOR: Self = Self(sys::BUS_ERR_INVALID_REPLICATION_FACTOR);
    /// `the replica assignment is invalid`
    pub const INVALID_REPLICA_ASSIGNMENT: Self = Self(sys::BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    /// `the configuration is invalid`
    pub const INVALID_CONFIG: Self = Self(sys::BUS_ERR_INVALID_CONFIG);
    /// `this broker is not the controller`
    pub const NOT_CONTROLLER: Self = Self(sys::BUS_ERR_NOT_CONTROLLER);
    /// `the request is malformed`
    pub const INVALID_REQUEST: Self = Self(sys::BUS_ERR_INVALID_REQUEST);
    /// `the message format does not support this`
    pub const UNSUPPORTED_FOR_MESSAGE_FORMAT: Self = Self(sys::BUS_ERR_UNSUPPORTED_FOR_MESSAGE_FORMAT);
    /// `a policy forbids the request`
    pub const POLICY_VIOLATION: Self = Self(sys::BUS_ERR_POLICY_VIOLATION);
    /// `a sequence number is missing before this batch`
    pub const OUT_OF_ORDER_SEQUENCE_NUMBER: Self = Self(sys::BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER);
    /// `the sequence number was used before`
    pub const DUPLICATE_SEQUENCE_NUMBER: Self = Self(sys::BUS_ERR_DUPLICATE_SEQUENCE_NUMBER);
    /// `the producer epoch is stale`
    pub const INVALID_PRODUCER_EPOCH: Self = Self(sys::BUS_ERR_INVALID_PRODUCER_EPOCH);
    /// `the operation is invalid in the transaction's current state`
    pub const INVALID_TXN_STATE: Self = Self(sys::BUS_ERR_INVALID_TXN_STATE);
    /// `the producer id does not match the transactional id`
    pub const INVALID_PRODUCER_ID_MAPPING: Self = Self(sys::BUS_ERR_INVALID_PRODUCER_ID_MAPPING);
    /// `the transaction timeout is too long`
    pub const INVALID_TRANSACTION_TIMEOUT: Self = Self(sys::BUS_ERR_INVALID_TRANSACTION_TIMEOUT);
    /// `another transaction of this producer is still completing`
    pub const CONCURRENT_TRANSACTIONS: Self = Self(sys::BUS_ERR_CONCURRENT_TRANSACTIONS);
    /// `the transaction coordinator was replaced`
    pub const TRANSACTION_COORDINATOR_FENCED: Self = Self(sys::BUS_ERR_TRANSACTION_COORDINATOR_FENCED);
    /// `not authorized for this transactional id`
    pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: Self = Self(sys::BUS_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    /// `security is not enabled`
    pub const SECURITY_DISABLED: Self = Self(sys::BUS_ERR_SECURITY_DISABLED);
    /// `the operation was not attempted`
    pub const OPERATION_NOT_ATTEMPTED: Self = Self(sys::BUS_ERR_OPERATION_NOT_ATTEMPTED);
    /// `a storage error occurred`
    pub const KAFKA_STORAGE_ERROR: Self = Self(sys::BUS_ERR_KAFKA_STORAGE_ERROR);
    /// `the log directory was not found`
    pub const LOG_DIR_NOT_FOUND: Self = Self(sys::BUS_ERR_LOG_DIR_NOT_FOUND);
    /// `authentication failed`
    pub const SASL_AUTHENTICATION_FAILED: Self = Self(sys::BUS_ERR_SASL_AUTHENTICATION_FAILED);
    /// `the producer id is unknown`
    pub const UNKNOWN_PRODUCER_ID: Self = Self(sys::BUS_ERR_UNKNOWN_PRODUCER_ID);
    /// `a partition reassignment is in progress`
    pub const REASSIGNMENT_IN_PROGRESS: Self = Self(sys::BUS_ERR_REASSIGNMENT_IN_PROGRESS);
    /// `the group still has members`
    pub const NON_EMPTY_GROUP: Self = Self(sys::BUS_ERR_NON_EMPTY_GROUP);
    /// `no such group`
    pub const GROUP_ID_NOT_FOUND: Self = Self(sys::BUS_ERR_GROUP_ID_NOT_FOUND);
    /// `no such fetch session`
    pub const FETCH_SESSION_ID_NOT_FOUND: Self = Self(sys::BUS_ERR_FETCH_SESSION_ID_NOT_FOUND);
    /// `the fetch session epoch is invalid`
    pub const INVALID_FETCH_SESSION_EPOCH: Self = Self(sys::BUS_ERR_INVALID_FETCH_SESSION_EPOCH);
    /// `the leader has no such listener`
    pub const LISTENER_NOT_FOUND: Self = Self(sys::BUS_ERR_LISTENER_NOT_FOUND);
    /// `deleting topics is disabled`
    pub const TOPIC_DELETION_DISABLED: Self = Self(sys::BUS_ERR_TOPIC_DELETION_DISABLED);
    /// `the leader epoch of the request is older than the broker's`
    pub const FENCED_LEADER_EPOCH: Self = Self(sys::BUS_ERR_FENCED_LEADER_EPOCH);
    /// `the leader epoch of the request is newer than the broker's`
    pub const UNKNOWN_LEADER_EPOCH: Self = Self(sys::BUS_ERR_UNKNOWN_LEADER_EPOCH);
    /// `the compression type is not supported`
    pub const UNSUPPORTED_COMPRESSION_TYPE: Self = Self(sys::BUS_ERR_UNSUPPORTED_COMPRESSION_TYPE);
    /// `the broker epoch is stale`
    pub const STALE_BROKER_EPOCH: Self = Self(sys::BUS_ERR_STALE_BROKER_EPOCH);
    /// `the leader cannot determine the offset yet`
    pub const OFFSET_NOT_AVAILABLE: Self = Self(sys::BUS_ERR_OFFSET_NOT_AVAILABLE);
    /// `rejoin with the assigned member id`
    pub const MEMBER_ID_REQUIRED: Self = Self(sys::BUS_ERR_MEMBER_ID_REQUIRED);
    /// `the preferred leader is not available`
    pub const PREFERRED_LEADER_NOT_AVAILABLE: Self = Self(sys::BUS_ERR_PREFERRED_LEADER_NOT_AVAILABLE);
    /// `the group is full`
    pub const GROUP_MAX_SIZE_REACHED: Self = Self(sys::BUS_ERR_GROUP_MAX_SIZE_REACHED);
    /// `another member has joined with this instance id: each member needs a unique one`
    pub const FENCED_INSTANCE_ID: Self = Self(sys::BUS_ERR_FENCED_INSTANCE_ID);
    /// `no eligible leader is available`
    pub const ELIGIBLE_LEADERS_NOT_AVAILABLE: Self = Self(sys::BUS_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE);
    /// `no election is needed`
    pub const ELECTION_NOT_NEEDED: Self = Self(sys::BUS_ERR_ELECTION_NOT_NEEDED);
    /// `no reassignment is in progress`
    pub const NO_REASSIGNMENT_IN_PROGRESS: Self = Self(sys::BUS_ERR_NO_REASSIGNMENT_IN_PROGRESS);
    /// `the group is subscribed to the topic`
    pub const GROUP_SUBSCRIBED_TO_TOPIC: Self = Self(sys::BUS_ERR_GROUP_SUBSCRIBED_TO_TOPIC);
    /// `a record failed validation`
    pub const INVALID_RECORD: Self = Self(sys::BUS_ERR_INVALID_RECORD);
    /// `the committed offset is not known yet`
    pub const UNSTABLE_OFFSET_COMMIT: Self = Self(sys::BUS_ERR_UNSTABLE_OFFSET_COMMIT);
    /// `the quota is exceeded`
    pub const THROTTLING_QUOTA_EXCEEDED: Self = Self(sys::BUS_ERR_THROTTLING_QUOTA_EXCEEDED);
    /// `a newer producer fenced this one`
    pub const PRODUCER_FENCED: Self = Self(sys::BUS_ERR_PRODUCER_FENCED);
    /// `no such resource`
    pub const RESOURCE_NOT_FOUND: Self = Self(sys::BUS_ERR_RESOURCE_NOT_FOUND);
    /// `the resource is specified more than once`
    pub const DUPLICATE_RESOURCE: Self = Self(sys::BUS_ERR_DUPLICATE_RESOURCE);
    /// `the credential is not acceptable`
    pub const UNACCEPTABLE_CREDENTIAL: Self = Self(sys::BUS_ERR_UNACCEPTABLE_CREDENTIAL);
    /// `the voter sets differ`
    pub const INCONSISTENT_VOTER_SET: Self = Self(sys::BUS_ERR_INCONSISTENT_VOTER_SET);
    /// `the update version is invalid`
    pub const INVALID_UPDATE_VERSION: Self = Self(sys::BUS_ERR_INVALID_UPDATE_VERSION);
    /// `the feature could not be updated`
    pub const FEATURE_UPDATE_FAILED: Self = Self(sys::BUS_ERR_FEATURE_UPDATE_FAILED);
    /// `the principal could not be deserialized`
    pub const PRINCIPAL_DESERIALIZATION_FAILURE: Self = Self(sys::BUS_ERR_PRINCIPAL_DESERIALIZATION_FAILURE);
    /// `no such snapshot`
    pub const SNAPSHOT_NOT_FOUND: Self = Self(sys::BUS_ERR_SNAPSHOT_NOT_FOUND);
    /// `the position is out of range`
    pub const POSITION_OUT_OF_RANGE: Self = Self(sys::BUS_ERR_POSITION_OUT_OF_RANGE);
    /// `no topic has this id`
    pub const UNKNOWN_TOPIC_ID: Self = Self(sys::BUS_ERR_UNKNOWN_TOPIC_ID);
    /// `the broker is already registered`
    pub const DUPLICATE_BROKER_REGISTRATION: Self = Self(sys::BUS_ERR_DUPLICATE_BROKER_REGISTRATION);
    /// `the broker id is not registered`
    pub const BROKER_ID_NOT_REGISTERED: Self = Self(sys::BUS_ERR_BROKER_ID_NOT_REGISTERED);
    /// `the topic id does not match`
    pub const INCONSISTENT_TOPIC_ID: Self = Self(sys::BUS_ERR_INCONSISTENT_TOPIC_ID);
    /// `the cluster id does not match`
    pub const INCONSISTENT_CLUSTER_ID: Self = Self(sys::BUS_ERR_INCONSISTENT_CLUSTER_ID);
    /// `no such transactional id`
    pub const TRANSACTIONAL_ID_NOT_FOUND: Self = Self(sys::BUS_ERR_TRANSACTIONAL_ID_NOT_FOUND);
    /// `the fetch session mixes topic names and ids`
    pub const FETCH_SESSION_TOPIC_ID_ERROR: Self = Self(sys::BUS_ERR_FETCH_SESSION_TOPIC_ID_ERROR);
    /// `the replica may not join the in-sync set`
    pub const INELIGIBLE_REPLICA: Self = Self(sys::BUS_ERR_INELIGIBLE_REPLICA);
    /// `a new leader was elected`
    pub const NEW_LEADER_ELECTED: Self = Self(sys::BUS_ERR_NEW_LEADER_ELECTED);
    /// `the offset is in tiered storage`
    pub const OFFSET_MOVED_TO_TIERED_STORAGE: Self = Self(sys::BUS_ERR_OFFSET_MOVED_TO_TIERED_STORAGE);
    /// `the member epoch is fenced`
    pub const FENCED_MEMBER_EPOCH: Self = Self(sys::BUS_ERR_FENCED_MEMBER_EPOCH);
    /// `another member still holds the instance id`
    pub const UNRELEASED_INSTANCE_ID: Self = Self(sys::BUS_ERR_UNRELEASED_INSTANCE_ID);
    /// `the assignor is not supported`
    pub const UNSUPPORTED_ASSIGNOR: Self = Self(sys::BUS_ERR_UNSUPPORTED_ASSIGNOR);
    /// `the member epoch is stale`
    pub const STALE_MEMBER_EPOCH: Self = Self(sys::BUS_ERR_STALE_MEMBER_EPOCH);
    /// `the request was sent to the wrong type of endpoint`
    pub const MISMATCHED_ENDPOINT_TYPE: Self = Self(sys::BUS_ERR_MISMATCHED_ENDPOINT_TYPE);
    /// `the endpoint type is not supported`
    pub const UNSUPPORTED_ENDPOINT_TYPE: Self = Self(sys::BUS_ERR_UNSUPPORTED_ENDPOINT_TYPE);
    /// `no controller has this id`
    pub const UNKNOWN_CONTROLLER_ID: Self = Self(sys::BUS_ERR_UNKNOWN_CONTROLLER_ID);
    /// `no telemetry subscription has this id`
    pub const UNKNOWN_SUBSCRIPTION_ID: Self = Self(sys::BUS_ERR_UNKNOWN_SUBSCRIPTION_ID);
    /// `the telemetry is too large`
    pub const TELEMETRY_TOO_LARGE: Self = Self(sys::BUS_ERR_TELEMETRY_TOO_LARGE);
    /// `the registration is invalid`
    pub const INVALID_REGISTRATION: Self = Self(sys::BUS_ERR_INVALID_REGISTRATION);
    /// `the transaction must be aborted`
    pub const TRANSACTION_ABORTABLE: Self = Self(sys::BUS_ERR_TRANSACTION_ABORTABLE);
    /// `the record is not acquired by this member`
    pub const INVALID_RECORD_STATE: Self = Self(sys::BUS_ERR_INVALID_RECORD_STATE);
    /// `the share session does not exist`
    pub const SHARE_SESSION_NOT_FOUND: Self = Self(sys::BUS_ERR_SHARE_SESSION_NOT_FOUND);
    /// `the share session has another epoch`
    pub const INVALID_SHARE_SESSION_EPOCH: Self = Self(sys::BUS_ERR_INVALID_SHARE_SESSION_EPOCH);
    /// `the share-partition was loaded again, reset or deleted`
    pub const FENCED_STATE_EPOCH: Self = Self(sys::BUS_ERR_FENCED_STATE_EPOCH);
    /// `the regular expression is invalid`
    pub const INVALID_REGULAR_EXPRESSION: Self = Self(sys::BUS_ERR_INVALID_REGULAR_EXPRESSION);
    /// `the broker has too many share sessions`
    pub const SHARE_SESSION_LIMIT_REACHED: Self = Self(sys::BUS_ERR_SHARE_SESSION_LIMIT_REACHED);
    /// `busd cannot be reached`
    pub const DAEMON_UNAVAILABLE: Self = Self(sys::BUS_ERR_DAEMON_UNAVAILABLE);
    /// `a system call failed`
    pub const SYSTEM: Self = Self(sys::BUS_ERR_SYSTEM);
    /// `out of memory`
    pub const NO_MEMORY: Self = Self(sys::BUS_ERR_NO_MEMORY);
    /// `the timeout expired`
    pub const TIMED_OUT: Self = Self(sys::BUS_ERR_TIMED_OUT);
    /// `the buffer is full`
    pub const QUEUE_FULL: Self = Self(sys::BUS_ERR_QUEUE_FULL);
    /// `an argument is invalid`
    pub const INVALID_ARGUMENT: Self = Self(sys::BUS_ERR_INVALID_ARGUMENT);
    /// `the call is invalid in the object's current state`
    pub const WRONG_STATE: Self = Self(sys::BUS_ERR_WRONG_STATE);
    /// `the client and busd use different shared memory layouts`
    pub const LAYOUT_VERSION: Self = Self(sys::BUS_ERR_LAYOUT_VERSION);
    /// `no space left for the partition`
    pub const DISK_FULL: Self = Self(sys::BUS_ERR_DISK_FULL);
    /// `the append lock was revoked because it was held too long`
    pub const EVICTED: Self = Self(sys::BUS_ERR_EVICTED);
    /// `a limit on open files, mappings or clients was reached`
    pub const LIMIT_REACHED: Self = Self(sys::BUS_ERR_LIMIT_REACHED);
    /// `permission denied`
    pub const PERMISSION: Self = Self(sys::BUS_ERR_PERMISSION);
    /// `the data directory was written by a newer version`
    pub const DATA_VERSION: Self = Self(sys::BUS_ERR_DATA_VERSION);
    /// `another busd is using the data directory`
    pub const DATA_LOCKED: Self = Self(sys::BUS_ERR_DATA_LOCKED);
    /// `this build does not support the codec`
    pub const UNSUPPORTED_CODEC: Self = Self(sys::BUS_ERR_UNSUPPORTED_CODEC);
    /// `the partition is offline`
    pub const PARTITION_OFFLINE: Self = Self(sys::BUS_ERR_PARTITION_OFFLINE);
    /// `the text is not in the expected format`
    pub const INVALID_FORMAT: Self = Self(sys::BUS_ERR_INVALID_FORMAT);
    /// `an unexpected server error occurred`
    pub const UNKNOWN_SERVER_ERROR: Self = Self(sys::BUS_ERR_UNKNOWN_SERVER_ERROR);
    /// `direct=require, but the partition cannot be written in place`
    pub const DIRECT_UNAVAILABLE: Self = Self(sys::BUS_ERR_DIRECT_UNAVAILABLE);
    /// `no server reads the requests of the service`
    pub const NO_RESPONDERS: Self = Self(sys::BUS_ERR_NO_RESPONDERS);
    /// `the server has replied with an error`
    pub const REMOTE_ERROR: Self = Self(sys::BUS_ERR_REMOTE_ERROR);
    /// `the stored state cannot be loaded: see busd's health`
    pub const UNUSABLE_STATE: Self = Self(sys::BUS_ERR_UNUSABLE_STATE);
    /// `a wake-up has ended the call`
    pub const INTERRUPTED: Self = Self(sys::BUS_ERR_INTERRUPTED);
    /// `the call would have to wait`
    pub const WOULD_BLOCK: Self = Self(sys::BUS_ERR_WOULD_BLOCK);
    /// `the write may or may not have taken effect`
    pub const IN_DOUBT: Self = Self(sys::BUS_ERR_IN_DOUBT);
    /// `records that the process has produced for this work have failed`
    pub const OUTPUT_LOST: Self = Self(sys::BUS_ERR_OUTPUT_LOST);
}
