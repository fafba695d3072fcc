/* SPDX-License-Identifier: Apache-2.0
 * Pins the layout of the stable structs on 64-bit systems. A new field must come out of `reserved`,
 * and is then added here. No existing number may change.
 */
#include "unit/unit.h"

#include <bus/bus.h>
#include <stdio.h>

/* clang-format off */
#define SIZE(type, bytes) {#type, sizeof(struct type), bytes}
#define AT(type, field, offset) {#type "." #field, offsetof(struct type, field), offset}

static const struct {
    const char *name;
    size_t actual, expected;
} layout[] = {
    SIZE(bus_setting, 16),
    AT(bus_setting, name, 0), AT(bus_setting, value, 8),
    SIZE(bus_topic_options, 64),
    AT(bus_topic_options, partitions, 0), AT(bus_topic_options, replication_factor, 4),
    AT(bus_topic_options, settings, 8), AT(bus_topic_options, setting_count, 16),
    AT(bus_topic_options, if_not_exists, 24),
    SIZE(bus_partition_replicas, 96),
    AT(bus_partition_replicas, leader, 0), AT(bus_partition_replicas, leader_epoch, 4),
    AT(bus_partition_replicas, replicas, 8), AT(bus_partition_replicas, isr, 16),
    AT(bus_partition_replicas, replica_count, 24), AT(bus_partition_replicas, isr_count, 28),
    SIZE(bus_partition_state, 96),
    AT(bus_partition_state, log_start_offset, 0), AT(bus_partition_state, end_offset, 8),
    AT(bus_partition_state, durable_offset, 16), AT(bus_partition_state, leader, 24),
    AT(bus_partition_state, leader_epoch, 28),
    SIZE(bus_setting_state, 64),
    AT(bus_setting_state, name, 0), AT(bus_setting_state, value, 8),
    AT(bus_setting_state, description, 16), AT(bus_setting_state, is_default, 24),
    AT(bus_setting_state, read_only, 25),
    SIZE(bus_compaction, 112),
    AT(bus_compaction, partition, 0), AT(bus_compaction, phase, 4),
    AT(bus_compaction, clean_offset, 8), AT(bus_compaction, bytes_done, 16),
    AT(bus_compaction, bytes_total, 24), AT(bus_compaction, runs, 32),
    AT(bus_compaction, ended_ms, 40), AT(bus_compaction, bytes_before, 48),
    AT(bus_compaction, bytes_after, 56), AT(bus_compaction, records_removed, 64),
    AT(bus_compaction, failure, 72),
    SIZE(bus_size, 56),
    AT(bus_size, topic, 0), AT(bus_size, partition, 8), AT(bus_size, bytes, 16),
    SIZE(bus_status, 1032),
    AT(bus_status, version, 0), AT(bus_status, data_dir, 32), AT(bus_status, cluster_id, 288),
    AT(bus_status, node_id, 352), AT(bus_status, uptime_ms, 360), AT(bus_status, partitions, 368),
    AT(bus_status, open_partitions, 372), AT(bus_status, connections, 376),
    AT(bus_status, memory_bytes, 384), AT(bus_status, listeners, 392),
    SIZE(bus_problem, 64),
    AT(bus_problem, check, 0), AT(bus_problem, message, 8), AT(bus_problem, hint, 16),
    AT(bus_problem, is_critical, 24),
    SIZE(bus_client_topic, 56),
    AT(bus_client_topic, topic, 0), AT(bus_client_topic, lag, 8),
    AT(bus_client_topic, partitions, 16), AT(bus_client_topic, is_writer, 20),
    AT(bus_client_topic, is_direct, 21),
    SIZE(bus_client_info, 144),
    AT(bus_client_info, user, 0), AT(bus_client_info, client_id, 8),
    AT(bus_client_info, command, 16), AT(bus_client_info, address, 24),
    AT(bus_client_info, group, 32), AT(bus_client_info, topics, 40),
    AT(bus_client_info, topic_count, 48), AT(bus_client_info, connected_ms, 56),
    AT(bus_client_info, pid, 64), AT(bus_client_info, node_id, 68),
    AT(bus_client_info, connections, 72), AT(bus_client_info, left_ms, 80),
    SIZE(bus_config_info, 88),
    AT(bus_config_info, name, 0), AT(bus_config_info, type, 8),
    AT(bus_config_info, default_value, 16), AT(bus_config_info, range, 24),
    AT(bus_config_info, unit, 32), AT(bus_config_info, scope, 40),
    AT(bus_config_info, description, 48),
    SIZE(bus_record, 88),
    AT(bus_record, topic, 0), AT(bus_record, partition, 8), AT(bus_record, header_count, 12),
    AT(bus_record, offset, 16), AT(bus_record, timestamp_ms, 24), AT(bus_record, key, 32),
    AT(bus_record, value, 40), AT(bus_record, key_size, 48), AT(bus_record, value_size, 52),
    AT(bus_record, headers, 56), AT(bus_record, headers_size, 64), AT(bus_record, private_bits, 68),
    SIZE(bus_record_header, 32),
    AT(bus_record_header, key, 0), AT(bus_record_header, key_size, 8),
    AT(bus_record_header, value, 16), AT(bus_record_header, value_size, 24),
    SIZE(bus_assignment, 40),
    AT(bus_assignment, topic, 0), AT(bus_assignment, partition, 8), AT(bus_assignment, offset, 16),
    SIZE(bus_consumer_counters, 192),
    AT(bus_consumer_counters, records, 0), AT(bus_consumer_counters, bytes, 8),
    AT(bus_consumer_counters, direct_records, 16), AT(bus_consumer_counters, broker_records, 24),
    AT(bus_consumer_counters, copied_values, 32), AT(bus_consumer_counters, offset_resets, 40),
    AT(bus_consumer_counters, skipped_records, 48), AT(bus_consumer_counters, rebalances, 56),
    AT(bus_consumer_counters, lost_partitions, 64), AT(bus_consumer_counters, commits, 72),
    AT(bus_consumer_counters, failed_commits, 80),
    AT(bus_consumer_counters, superseded_records, 88),
    SIZE(bus_request_copy, 64),
    AT(bus_request_copy, partition, 0), AT(bus_request_copy, offset, 8),
    AT(bus_request_copy, headers, 16), AT(bus_request_copy, header_count, 24),
    AT(bus_request_copy, sent, 32),
    SIZE(bus_recent_topics, 392),
    SIZE(bus_request_result, 136),
    AT(bus_request_result, id, 0), AT(bus_request_result, error, 8),
    AT(bus_request_result, reply, 16),
    SIZE(bus_group_state, 72),
    AT(bus_group_state, group, 0), AT(bus_group_state, state, 8),
    AT(bus_group_state, protocol_type, 16), AT(bus_group_state, protocol, 24),
    AT(bus_group_state, members, 32), AT(bus_group_state, error, 36),
    AT(bus_group_state, type, 40), AT(bus_group_state, epoch, 48),
    SIZE(bus_member_state, 72),
    AT(bus_member_state, member_id, 0), AT(bus_member_state, instance_id, 8),
    AT(bus_member_state, client_id, 16), AT(bus_member_state, host, 24),
    AT(bus_member_state, partitions, 32), AT(bus_member_state, epoch, 36),
    AT(bus_member_state, type, 40),
    SIZE(bus_topic_partition, 16),
    AT(bus_topic_partition, topic, 0), AT(bus_topic_partition, partition, 8),
    SIZE(bus_commit_state, 104),
    AT(bus_commit_state, group, 0), AT(bus_commit_state, topic, 8),
    AT(bus_commit_state, metadata, 16), AT(bus_commit_state, offset, 24),
    AT(bus_commit_state, log_start_offset, 32), AT(bus_commit_state, end_offset, 40),
    AT(bus_commit_state, lag, 48), AT(bus_commit_state, partition, 56),
    AT(bus_commit_state, leader_epoch, 60), AT(bus_commit_state, error, 64),
    AT(bus_commit_state, acquired, 68), AT(bus_commit_state, delayed, 72),
    AT(bus_commit_state, unwritten_letters, 76),
    AT(bus_commit_state, oldest_timestamp_ms, 80), AT(bus_commit_state, scheduled, 88),
    AT(bus_commit_state, has_more_scheduled, 92), AT(bus_commit_state, position, 96),
    SIZE(bus_commit_change, 48),
    AT(bus_commit_change, topic, 0), AT(bus_commit_change, metadata, 8),
    AT(bus_commit_change, offset, 16), AT(bus_commit_change, partition, 24),
    AT(bus_commit_change, error, 28),
    SIZE(bus_offset_query, 56),
    AT(bus_offset_query, topic, 0), AT(bus_offset_query, timestamp_ms, 8),
    AT(bus_offset_query, offset, 16), AT(bus_offset_query, found_ms, 24),
    AT(bus_offset_query, partition, 32), AT(bus_offset_query, error, 36),
    SIZE(bus_header, 24),
    AT(bus_header, key, 0), AT(bus_header, value, 8), AT(bus_header, value_size, 16),
    SIZE(bus_delivery, 40),
    AT(bus_delivery, error, 0), AT(bus_delivery, partition, 4), AT(bus_delivery, offset, 8),
    AT(bus_delivery, timestamp_ms, 16),
    SIZE(bus_message, 88),
    AT(bus_message, partition, 0), AT(bus_message, has_partition, 4),
    AT(bus_message, has_timestamp, 5), AT(bus_message, timestamp_ms, 8), AT(bus_message, key, 16),
    AT(bus_message, key_size, 24), AT(bus_message, value, 32), AT(bus_message, value_size, 40),
    AT(bus_message, headers, 48), AT(bus_message, header_count, 56), AT(bus_message, opaque, 64),
    SIZE(bus_producer_counters, 192),
    AT(bus_producer_counters, records, 0), AT(bus_producer_counters, bytes, 8),
    AT(bus_producer_counters, batches, 16), AT(bus_producer_counters, direct_records, 24),
    AT(bus_producer_counters, broker_records, 32), AT(bus_producer_counters, failed_records, 40),
    AT(bus_producer_counters, retries, 48), AT(bus_producer_counters, buffered_bytes, 56),
    SIZE(bus_loan, 40),
    AT(bus_loan, value, 0), AT(bus_loan, value_size, 8), AT(bus_loan, owner, 16),
    SIZE(bus_password, 56),
    AT(bus_password, mechanism, 0), AT(bus_password, iterations, 4), AT(bus_password, salt, 8),
    AT(bus_password, salt_size, 16), AT(bus_password, salted, 24),
    AT(bus_password, salted_size, 32),
    SIZE(bus_user, 32),
    AT(bus_user, name, 0), AT(bus_user, mechanism, 8), AT(bus_user, iterations, 12),
    SIZE(bus_acl, 56),
    AT(bus_acl, resource, 0), AT(bus_acl, pattern, 4), AT(bus_acl, name, 8),
    AT(bus_acl, principal, 16), AT(bus_acl, host, 24), AT(bus_acl, operation, 32),
    AT(bus_acl, permission, 36),
};
/* clang-format on */

static void
test_layout(void)
{
    if (!unit_require(sizeof(void *) == 8, "the layout is pinned only for 64-bit systems"))
        return;

    for (size_t i = 0; i < sizeof layout / sizeof layout[0]; i++) {
        if (layout[i].actual != layout[i].expected)
            printf("# %s: %zu, not %zu\n", layout[i].name, layout[i].actual, layout[i].expected);
        CU_ASSERT_EQUAL(layout[i].actual, layout[i].expected);
    }
}

static const struct unit_case cases[] = {
    {"the public structs keep their sizes and offsets", test_layout},
    {NULL, NULL},
};

void
register_client_abi(void)
{
    unit_register("client_abi", cases);
}
