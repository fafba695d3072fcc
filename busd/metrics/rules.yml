# SPDX-License-Identifier: Apache-2.0
# Prometheus rules for shmbus; see shmbus-metrics(7). They assume one job for each cluster.
groups:
  - name: shmbus
    rules:
      # The coordinator of a group may have no replica of a partition, so this joins two brokers.
      # Deleted records are no lag, so it counts from the start of the log if that is later.
      - record: shmbus:group_lag_records
        expr: >
          clamp_min(
            max by (job, topic, partition) (shmbus_partition_high_watermark)
            - on (job, topic, partition) group_right () (
              max by (job, topic, partition) (shmbus_partition_start_offset)
              > on (job, topic, partition) group_right
              max by (job, group, topic, partition) (shmbus_group_committed_offset)
              or max by (job, group, topic, partition) (shmbus_group_committed_offset)),
          0)

      - record: shmbus:share_dead_letters
        expr: >
          max by (job, group, topic) (shmbus_share_dead_letter_topic_info)
          * on (job, topic) group_left
          sum by (job, topic) (max by (job, topic, partition) (
            shmbus_partition_high_watermark - shmbus_partition_start_offset))

      - alert: ShmbusBrokerDown
        expr: up == 0 and on (job, instance) last_over_time(shmbus_build_info[1d])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape the broker {{ $labels.instance }}."
          description: "Start busd there, or see the error on Prometheus's page of targets."

      - alert: ShmbusNoController
        expr: shmbus_has_controller == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The broker {{ $labels.instance }} has no controller."
          description: "Start the other brokers, or repair the network between them."

      - alert: ShmbusOfflinePartitions
        expr: max by (job) (shmbus_cluster_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          description: "Start a broker that has all their records; /healthz names them."

      - alert: ShmbusUnderMinIsr
        expr: max by (job) (shmbus_cluster_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions reject acks=all."
          description: "Start the missing brokers, or lower min.insync.replicas."

      - alert: ShmbusUnderReplicated
        expr: max by (job) (shmbus_cluster_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions are under-replicated."
          description: "Start the missing brokers, or see the log of one that does not catch up."

      # This includes a partition that cannot commit, an unreachable leader, little space on the
      # disk or in /dev/shm, and past losses. The broker supplies the severity.
      - alert: ShmbusHealthProblem
        expr: >
          shmbus_health_problem{check!~"quorum|offline_partitions|under_replicated"}
          unless shmbus_health_problem{check="broker_down",severity="warning"}
        for: 2m
        annotations:
          summary: "The health check {{ $labels.check }} fails on {{ $labels.instance }}."
          description: "The broker's page /healthz has the details and a hint."

      - alert: ShmbusDiskFillingUp
        expr: >
          shmbus_data_time_until_full_seconds >= 0 < 4 * 3600
          and shmbus_data_available_bytes < 0.3 * shmbus_data_capacity_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours."
          description: "Lower retention.bytes or retention.ms, or provide more space."

      - alert: ShmbusSlowFlushes
        expr: histogram_quantile(0.9, rate(shmbus_flush_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Flushes on {{ $labels.instance }} often take more than a second."
          description: "Check the disk, and what else uses it."

      - alert: ShmbusUnstableIsr
        expr: changes(shmbus_isr_shrinks_total[30m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "Followers of {{ $labels.instance }} keep leaving the ISR."
          description: "Check the network, and the disks and the load of the other brokers."

      - alert: ShmbusUnstableController
        expr: max by (job) (changes(shmbus_controller_elections_total[30m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "The brokers keep electing controllers."
          description: "Check the network, and the disks and the load of the voters."

      - alert: ShmbusWriterEvicted
        expr: increase(shmbus_writer_evictions_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A producer on {{ $labels.instance }} has blocked a partition and was evicted."
          description: "The log of busd names the partition and the thread."

      - alert: ShmbusOldTransaction
        expr: >
          max by (job, topic, partition) (
            shmbus_partition_high_watermark - shmbus_partition_last_stable_offset > 0
            and changes(shmbus_partition_last_stable_offset[2m]) == 0
            and shmbus_partition_is_leader == 1)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: >-
            An open transaction keeps {{ $value }} records of
            {{ $labels.topic }}-{{ $labels.partition }} from read_committed consumers.
          description: "Find it with 'shmbusctl transaction list {{ $labels.topic }}'."

      # With transactions, a group that has read all that it can still has a lag: the offsets after
      # the last stable one, and the last markers and aborted records before it.
      - alert: ShmbusGroupStalled
        expr: >
          shmbus:group_lag_records > 0
          and on (job, group, topic, partition) changes(shmbus_group_committed_offset[5m]) == 0
          and on (job, group) shmbus_group_members > 0
          unless on (job, group, topic, partition) (
            max by (job, topic, partition) (shmbus_partition_last_stable_offset)
            - on (job, topic, partition) group_right shmbus_group_committed_offset < 100)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The group {{ $labels.group }} makes no progress in
            {{ $labels.topic }}-{{ $labels.partition }}.
          description: "It has members and unread records, but commits no new offset."

      # ShmbusHealthProblem covers a link that is stopped, down or stuck, or that skips records.
      - alert: ShmbusLinkFallsBehind
        expr: >
          min_over_time(shmbus_link_lag_records[15m])
          > max_over_time(shmbus_link_lag_records[15m] offset 30m)
          and on (job, group) shmbus_link_info{state="connected"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The link {{ $labels.group }} is connected, but its lag keeps growing."
          description: "Raise its --rate, forward fewer topics, or get a faster connection."

      - alert: ShmbusOldJobs
        expr: max by (job, group) (shmbus_share_oldest_record_age_seconds) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job of the queue {{ $labels.group }} is unfinished after an hour."
          description: "Start or add workers; see 'shmbusctl queue describe'."

      - alert: ShmbusDeadLetters
        expr: shmbus:share_dead_letters > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.group }} has {{ $value }} dead letters."
          description: "Fix the cause, and then run 'shmbusctl queue retry'."

      - alert: ShmbusMetricsIncomplete
        expr: >
          shmbus_metrics_truncated == 1
          or (shmbus_metrics_truncated unless on (job, instance) shmbus_broker_info)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Metrics of {{ $labels.instance }} are missing, so other alerts cannot fire."
          description: "Allow Prometheus to describe the cluster, or delete unused groups."
