# SPDX-License-Identifier: Apache-2.0
# Input of `promtool test rules`. In each test, the series named "a" has the problem, and those
# named "b" or "c" come close to it. Queries on ALERTS also show that no other alert fires.
rule_files: [../../../busd/metrics/rules.yml]
evaluation_interval: 1m
tests:
  - name: brokers and partitions
    interval: 1m
    input_series:
      - {series: 'up{job="j",instance="a"}', values: 1 0x20}
      - {series: 'shmbus_build_info{job="j",instance="a",version="1"}', values: 1 stale}
      - {series: 'up{job="other",instance="b"}', values: 0x20}
      - {series: 'shmbus_has_controller{job="j",instance="a"}', values: 0x20}
      - {series: 'shmbus_has_controller{job="j",instance="b"}', values: 1x14 0 1x5}
      - {series: 'shmbus_cluster_offline_partitions{job="j",instance="a"}', values: 2x20}
      - {series: 'shmbus_cluster_offline_partitions{job="j",instance="b"}', values: 2x20}
      - {series: 'shmbus_cluster_under_min_isr_partitions{job="j",instance="a"}', values: 1x20}
      - {series: 'shmbus_cluster_under_min_isr_partitions{job="b"}', values: 0x20}
      - {series: 'shmbus_cluster_under_replicated_partitions{job="j"}', values: 1x20}
      - {series: 'shmbus_cluster_under_replicated_partitions{job="b"}', values: 0x9 1x10}
      - {series: 'shmbus_isr_shrinks_total{job="j",instance="a"}', values: 0+1x20}
      - {series: 'shmbus_isr_shrinks_total{job="j",instance="b"}', values: 0x9 1000x10}
      - {series: 'shmbus_controller_elections_total{job="j"}', values: 0+1x20}
      - {series: 'shmbus_controller_elections_total{job="b"}', values: 9x9 11x10}
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ShmbusBrokerDown",job="j",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusNoController",job="j",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusOfflinePartitions",job="j"}', value: 1}
          - {labels: '{alertname="ShmbusUnderMinIsr",job="j"}', value: 1}
          - {labels: '{alertname="ShmbusUnderReplicated",job="j"}', value: 1}
          - {labels: '{alertname="ShmbusUnstableIsr",job="j",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusUnstableController",job="j"}', value: 1}
    alert_rule_test:
      - alertname: ShmbusOfflinePartitions
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: j, severity: critical}
            exp_annotations:
              summary: 2 partitions have no leader.
              description: Start a broker that has all their records; /healthz names them.

  - name: one broker
    interval: 1m
    input_series:
      - series: 'shmbus_health_problem{instance="a",check="shared_memory",severity="critical"}'
        values: 1x30
      - series: 'shmbus_health_problem{instance="b",check="quorum",severity="critical"}'
        values: 1x30
      - {series: 'shmbus_data_capacity_bytes{instance="a"}', values: 1000x30}
      - {series: 'shmbus_data_available_bytes{instance="a"}', values: 250-2x30}
      - {series: 'shmbus_data_capacity_bytes{instance="b"}', values: 1000x30}
      - {series: 'shmbus_data_available_bytes{instance="b"}', values: 200x30}
      - {series: 'shmbus_data_time_until_full_seconds{instance="a"}', values: 7500-60x30}
      - {series: 'shmbus_data_time_until_full_seconds{instance="b"}', values: -1x30}
      - {series: 'shmbus_flush_duration_seconds_bucket{instance="a",le="1"}', values: 0+5x30}
      - {series: 'shmbus_flush_duration_seconds_bucket{instance="a",le="2.5"}', values: 0+9x30}
      - {series: 'shmbus_flush_duration_seconds_bucket{instance="a",le="+Inf"}', values: 0+9x30}
      - {series: 'shmbus_flush_duration_seconds_bucket{instance="b",le="1"}', values: 0+19x30}
      - {series: 'shmbus_flush_duration_seconds_bucket{instance="b",le="2.5"}', values: 0+20x30}
      - {series: 'shmbus_flush_duration_seconds_bucket{instance="b",le="+Inf"}', values: 0+20x30}
      - {series: 'shmbus_writer_evictions_total{instance="a"}', values: 0x20 1x9}
      - {series: 'shmbus_writer_evictions_total{instance="b"}', values: 0 1x29}
      - {series: 'shmbus_metrics_truncated{instance="a"}', values: 0x30}
      - {series: 'shmbus_metrics_truncated{instance="a2"}', values: 1x30}
      - {series: 'shmbus_broker_info{instance="a2",broker="1"}', values: 1x30}
      - {series: 'shmbus_metrics_truncated{instance="b"}', values: 0x30}
      - {series: 'shmbus_broker_info{instance="b",broker="2"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="ShmbusHealthProblem",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusDiskFillingUp",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusSlowFlushes",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusWriterEvicted",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusMetricsIncomplete",instance="a"}', value: 1}
          - {labels: '{alertname="ShmbusMetricsIncomplete",instance="a2"}', value: 1}
      - expr: count by (alertname) (ALERTS{severity="critical"})
        eval_time: 25m
        exp_samples: [{labels: '{alertname="ShmbusHealthProblem"}', value: 1}]

  - name: groups whose coordinator has no replica
    interval: 1m
    input_series:
      - {series: 'shmbus_partition_high_watermark{instance="1",topic="t"}', values: 100+10x20}
      - {series: 'shmbus_partition_high_watermark{instance="2",topic="t"}', values: 99+10x20}
      - {series: 'shmbus_partition_start_offset{instance="1",topic="t"}', values: 50x20}
      - {series: 'shmbus_group_committed_offset{instance="3",group="a",topic="t"}', values: 40x20}
      - {series: 'shmbus_group_members{instance="3",group="a"}', values: 1x20}
      - {series: 'shmbus_group_committed_offset{instance="3",group="b",topic="t"}', values: 50+1x20}
      - {series: 'shmbus_group_members{instance="3",group="b"}', values: 1x20}
      - {series: 'shmbus_group_committed_offset{instance="3",group="c",topic="t"}', values: 40x20}
      - {series: 'shmbus_group_members{instance="3",group="c"}', values: 0x20}
      # The group has read all but a marker, and retention has emptied the topic.
      - {series: 'shmbus_partition_high_watermark{topic="empty"}', values: 9x20}
      - {series: 'shmbus_partition_start_offset{topic="empty"}', values: 9x20}
      - {series: 'shmbus_group_committed_offset{group="b",topic="empty"}', values: 8x20}
    promql_expr_test:
      - expr: shmbus:group_lag_records{group!="c"}
        eval_time: 15m
        exp_samples:
          - {labels: 'shmbus:group_lag_records{group="a",topic="t"}', value: 200}
          - {labels: 'shmbus:group_lag_records{group="b",topic="t"}', value: 185}
          - {labels: 'shmbus:group_lag_records{group="b",topic="empty"}', value: 0}
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ShmbusGroupStalled",group="a"}', value: 1}

  - name: links
    interval: 1m
    input_series:
      - {series: 'shmbus_link_lag_records{group="slow"}', values: 0+10x120}
      - {series: 'shmbus_link_info{group="slow",state="connected"}', values: 1x120}
      - {series: 'shmbus_link_lag_records{group="catching-up"}', values: 5000-10x120}
      - {series: 'shmbus_link_info{group="catching-up",state="connected"}', values: 1x120}
      - {series: 'shmbus_link_lag_records{group="offline"}', values: 0+10x120}
      - {series: 'shmbus_link_info{group="offline",state="disconnected"}', values: 1x120}
    promql_expr_test:
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples: [{labels: '{alertname="ShmbusLinkFallsBehind",group="slow"}', value: 1}]

  - name: queues
    interval: 1m
    input_series:
      - {series: 'shmbus_share_oldest_record_age_seconds{group="a"}', values: 3500+60x20}
      - {series: 'shmbus_share_oldest_record_age_seconds{group="b"}', values: 30x20}
      - {series: 'shmbus_share_dead_letter_topic_info{group="a",topic="a.dead"}', values: 1x20}
      - {series: 'shmbus_share_dead_letter_topic_info{group="b",topic="b.dead"}', values: 1x20}
      - {series: 'shmbus_partition_high_watermark{instance="1",topic="a.dead"}', values: 7x20}
      - {series: 'shmbus_partition_start_offset{instance="1",topic="a.dead"}', values: 7x20}
      - {series: 'shmbus_partition_high_watermark{instance="1",topic="b.dead"}', values: 9x20}
      - {series: 'shmbus_partition_start_offset{instance="1",topic="b.dead"}', values: 6x20}
      - {series: 'shmbus_partition_high_watermark{instance="2",topic="b.dead"}', values: 9x20}
      - {series: 'shmbus_partition_start_offset{instance="2",topic="b.dead"}', values: 6x20}
    promql_expr_test:
      - expr: shmbus:share_dead_letters{group="b"}
        eval_time: 15m
        exp_samples: [{labels: 'shmbus:share_dead_letters{group="b",topic="b.dead"}', value: 3}]
      - expr: count by (alertname, group) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ShmbusOldJobs",group="a"}', value: 1}
          - {labels: '{alertname="ShmbusDeadLetters",group="b"}', value: 1}

  - name: transactions
    interval: 1m
    input_series:
      # A transaction stays open, and the group waits for it.
      - {series: 'shmbus_partition_is_leader{topic="a"}', values: 1x20}
      - {series: 'shmbus_partition_high_watermark{topic="a"}', values: 500+10x20}
      - {series: 'shmbus_partition_last_stable_offset{topic="a"}', values: 50x20}
      - {series: 'shmbus_group_committed_offset{group="g",topic="a"}', values: 50x20}
      # Transactions overlap but end, and the group has stopped.
      - {series: 'shmbus_partition_is_leader{topic="b"}', values: 1x20}
      - {series: 'shmbus_partition_high_watermark{topic="b"}', values: 500+10x20}
      - {series: 'shmbus_partition_last_stable_offset{topic="b"}', values: 495+10x20}
      - {series: 'shmbus_group_committed_offset{group="g",topic="b"}', values: 50x20}
      # The group has read all but the last marker.
      - {series: 'shmbus_partition_is_leader{topic="c"}', values: 1x20}
      - {series: 'shmbus_partition_high_watermark{topic="c"}', values: 51x20}
      - {series: 'shmbus_partition_last_stable_offset{topic="c"}', values: 51x20}
      - {series: 'shmbus_group_committed_offset{group="g",topic="c"}', values: 50x20}
      - {series: 'shmbus_group_members{group="g"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ShmbusOldTransaction",topic="a"}', value: 1}
          - {labels: '{alertname="ShmbusGroupStalled",topic="b"}', value: 1}
