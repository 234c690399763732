# Tests of alerts.yml: promtool test rules alerts_test.yml
#
# A series has one value each minute. The time begins at 0, so earlier times are negative. Each test asks for
# all alerts that have ever fired, so it also shows that the others stay quiet.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="c1"}', values: 1x180}
      - {series: 'up{job="holdfast", instance="n1"}', values: 1x180}
      - {series: 'up{job="another-app", instance="x"}', values: 0x180}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n1"}', values: -1000000x180}
      - {series: 'process_start_time_seconds{job="another-app", instance="x"}', values: 0+60x180}
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1x180}
      - {series: 'holdfast_coordinator_map_frozen{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_partitions_without_primary{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_partitions_below_min_in_sync{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_partitions_under_replicated{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_moves_stuck{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_rejected_processes{job="holdfast", instance="c1"}', values: 0x180}
      # Counters remember errors of long ago.
      - {series: 'holdfast_coordinator_audit_errors_total{job="holdfast", instance="c1"}', values: 3x180}
      - {series: 'holdfast_gateway_audit_errors_total{job="holdfast", instance="n1"}', values: 3x180}
      - {series: 'holdfast_gateway_connections_rejected_total{job="holdfast", instance="n1"}', values: 3x180}
      - {series: 'holdfast_coordinator_connections_rejected_total{job="holdfast", instance="c1"}', values: 3x180}
      - {series: 'holdfast_backup_failures_total{job="holdfast", instance="n1"}', values: 3x180}
      - {series: 'holdfast_coordinator_backup_overdue{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_backup_behind{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_backup_gap{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_coordinator_backup_newest_point_timestamp_seconds{job="holdfast", instance="c1"}', values: 0x180}
      - {series: 'holdfast_learners_paused_total{job="holdfast", instance="n1"}', values: 3x180}
      - {series: 'holdfast_replicas_quarantined_total{job="holdfast", instance="n1"}', values: 3x180}
      - {series: 'holdfast_replication_entries_rejected_total{job="holdfast", instance="n1"}', values: 3x180}
      - {series: 'holdfast_storage_scrub_errors_total{job="holdfast", instance="n1"}', values: 3x180}
      - {series: 'holdfast_hash_checks_total{job="holdfast", instance="n1", result="different"}', values: 3x180}
      - {series: 'holdfast_hash_checks_total{job="holdfast", instance="n1", result="equal"}', values: 0+80x180}
      # A few requests fail, and many ask for keys that do not exist.
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+60000x180}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="key-not-found"}', values: 0+60000x180}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="unavailable"}', values: 0+10x180}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="outcome-unknown"}', values: 0+10x180}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="overloaded"}', values: 0+10x180}
      - {series: 'holdfast_gateway_batch_operations_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+60000x180}
      - {series: 'holdfast_gateway_batch_operations_total{job="holdfast", instance="n1", outcome="unavailable"}', values: 0+10x180}
      - {series: 'holdfast_gateway_requests_denied_total{job="holdfast", instance="n1", code="unauthenticated"}', values: 0+10x180}
      - {series: 'holdfast_coordinator_requests_denied_total{job="holdfast", instance="c1", code="unauthenticated"}', values: 0+10x180}
      - {series: 'holdfast_hot_key_requests_per_second{job="holdfast", instance="n1"}', values: 0x60 2000x2 0x117}
      - {series: 'holdfast_partitions_not_serving{job="holdfast", instance="n1"}', values: 0x180}
      - {series: 'holdfast_corrupt_replicas{job="holdfast", instance="n1"}', values: 0x180}
      - {series: 'holdfast_storage_disk_full{job="holdfast", instance="n1"}', values: 0x180}
      - {series: 'holdfast_storage_disk_free_bytes{job="holdfast", instance="n1"}', values: 100e9-1e6x180}
      - {series: 'holdfast_storage_disk_size_bytes{job="holdfast", instance="n1"}', values: 600e9x180}
      - {series: 'holdfast_storage_disk_own_bytes{job="holdfast", instance="n1"}', values: 50e9x180}
      - {series: 'holdfast_storage_disk_reserve_bytes{job="holdfast", instance="n1"}', values: 5e8x180}
      - {series: 'holdfast_storage_scrub_last_pass_timestamp_seconds{job="holdfast", instance="n1"}', values: -3600x180}
      - {series: 'holdfast_certificate_expiry_seconds{job="holdfast", instance="n1", file="node.crt", stage="valid"}', values: 259200-60x180}
      - {series: 'holdfast_clock_offset_seconds{job="holdfast", instance="n1"}', values: 0.02x180}
      - {series: 'holdfast_coordinator_clock_offset_seconds{job="holdfast", instance="c1"}', values: -0.02x180}
      - {series: 'holdfast_gateway_credential_expiry_seconds{job="holdfast", instance="n1", credential="token/a", stage="valid"}', values: 86400-60x180}
      - {series: 'holdfast_coordinator_credential_expiry_seconds{job="holdfast", instance="c1", credential="token/a", stage="valid"}', values: 86400-60x180}
      - {series: 'holdfast_certificate_reload_failed{job="holdfast", instance="n1"}', values: 0x60 1 0x118}
    promql_expr_test:
      - {expr: &fired 'max without (alertstate) (max_over_time(ALERTS{alertstate="firing"}[1d]))', eval_time: 3h, exp_samples: []}

  # Each process is down for two minutes: first c1 and c2, which lead in turn, then six nodes. Some node is always
  # behind. A node that has started has not finished a scrub, and its counters begin at 0.
  - name: a rolling restart
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="c1"}', values: 1 0 0 1x57}
      - {series: 'up{job="holdfast", instance="c2"}', values: 1x3 0 0 1x54}
      - {series: 'up{job="holdfast", instance="n1"}', values: 1x7 0 0 1x50}
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1 stale _ 0 0 1x55}
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c2"}', values: 0 0 1 1 stale _ 0x54}
      - {series: 'holdfast_coordinator_member_fault{job="holdfast", instance="c2", member="c1", fault="unreachable"}', values: _ _ 1 stale}
      - {series: 'holdfast_coordinator_member_fault{job="holdfast", instance="c1", member="c2", fault="unreachable"}', values: _x5 1 stale}
      # A coordinator that has started replays old maps.
      - {series: 'holdfast_coordinator_partitions_without_primary{job="holdfast", instance="c2"}', values: 0x3 stale _ 9 9 0x52}
      - {series: 'holdfast_coordinator_partitions_under_replicated{job="holdfast", instance="c1"}', values: 0 stale _ 0x4 128x24 0x27}
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n1", fault="suspected"}', values: _x8 1 1 1 stale}
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n2", fault="suspected"}', values: _x12 1 1 1 stale}
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n3", fault="suspected"}', values: _x16 1 1 1 stale}
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n1", fault="unreachable"}', values: _x11 1 stale}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n1"}', values: -1000000x7 stale _ 600x50}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n2"}', values: -1000000x11 stale _ 840x46}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n3"}', values: -1000000x15 stale _ 1080x42}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n4"}', values: -1000000x19 stale _ 1320x38}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n5"}', values: -1000000x23 stale _ 1560x34}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n6"}', values: -1000000x27 stale _ 1800x30}
      - {series: 'holdfast_partitions_not_serving{job="holdfast", instance="n1"}', values: 0x7 stale _ 40 0x49}
      - {series: 'holdfast_learners_paused_total{job="holdfast", instance="n2"}', values: 0x9 1 2 stale _ 0x46}
      - {series: 'holdfast_replicas_quarantined_total{job="holdfast", instance="n1"}', values: 3x7 stale _ 0x50}
      - {series: 'holdfast_storage_scrub_last_pass_timestamp_seconds{job="holdfast", instance="n1"}', values: -3600x7 stale _ -1700000000x50}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+60000x7 stale _ 0+60000x50}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="unavailable"}', values: 0x7 stale _ 0 5000x49}
    promql_expr_test:
      - {expr: *fired, eval_time: 1h, exp_samples: []}

  - name: requests fail with 503
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+6000x30}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n2", outcome="unavailable"}', values: 0+120x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastRequestsUnavailable", severity="critical", job="holdfast"}'}

  - name: requests fail with 504
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+6000x30}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n2", outcome="outcome-unknown"}', values: 0+120x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastOutcomesUnknown", severity="critical", job="holdfast"}'}

  - name: requests fail with 429
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+6000x30}
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n2", outcome="overloaded"}', values: 0+120x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastOverloaded", severity="critical", job="holdfast"}'}

  - name: operations of batches fail
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_requests_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+60x30}
      - {series: 'holdfast_gateway_batch_operations_total{job="holdfast", instance="n1", outcome="ok"}', values: 0+6000x30}
      - {series: 'holdfast_gateway_batch_operations_total{job="holdfast", instance="n1", outcome="unavailable"}', values: 0+120x30}
      - {series: 'holdfast_gateway_batch_operations_total{job="holdfast", instance="n1", outcome="outcome-unknown"}', values: 0+120x30}
      - {series: 'holdfast_gateway_batch_operations_total{job="holdfast", instance="n1", outcome="overloaded"}', values: 0+120x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastRequestsUnavailable", severity="critical", job="holdfast"}'}
          - {value: 1, labels: '{alertname="HoldfastOutcomesUnknown", severity="critical", job="holdfast"}'}
          - {value: 1, labels: '{alertname="HoldfastOverloaded", severity="critical", job="holdfast"}'}

  - name: too many connections
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_connections_rejected_total{job="holdfast", instance="n1"}', values: 0+5x30}
      - {series: 'holdfast_coordinator_connections_rejected_total{job="holdfast", instance="c1"}', values: 0+5x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastTooManyConnections", severity="critical", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastTooManyConnections", severity="critical", job="holdfast", instance="c1"}'}

  - name: a saturated disk
    interval: 1m
    input_series:
      - {series: 'holdfast_disk_saturation{job="holdfast", instance="n1"}', values: 0.9x30}
      - {series: 'holdfast_disk_saturation{job="holdfast", instance="n2"}', values: 1x5 0.1x24}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastDiskSaturated", severity="warning", job="holdfast", instance="n1"}'}

  - name: old locks
    interval: 1m
    input_series:
      - {series: 'holdfast_transaction_oldest_lock_seconds{job="holdfast", instance="n1"}', values: 0+60x30}
      - {series: 'holdfast_transaction_oldest_lock_seconds{job="holdfast", instance="n2"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastOldLocks", severity="warning", job="holdfast", instance="n1"}'}

  - name: a hot key
    interval: 1m
    input_series:
      - {series: 'holdfast_hot_key_requests_per_second{job="holdfast", instance="n1"}', values: 2000x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastHotKey", severity="info", job="holdfast", instance="n1"}'}

  - name: a large collection
    interval: 1m
    input_series:
      - {series: 'holdfast_storage_largest_collection_bytes{job="holdfast", instance="n1"}', values: 600000x30}
      - {series: 'holdfast_storage_largest_collection_bytes{job="holdfast", instance="n2"}', values: 600000x30}
      - {series: 'holdfast_storage_largest_collection_bytes{job="holdfast-other", instance="n1"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastLargeCollection", severity="warning", job="holdfast"}'}

  - name: backups fail
    interval: 1m
    input_series:
      - {series: 'holdfast_backup_failures_total{job="holdfast", instance="n1"}', values: 0+1x30}
      - {series: 'holdfast_coordinator_backup_overdue{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'holdfast_coordinator_backup_behind{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'holdfast_coordinator_backup_gap{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'holdfast_coordinator_backup_newest_point_timestamp_seconds{job="holdfast", instance="c1"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastBackupFails", severity="warning", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastBackupOverdue", severity="warning", job="holdfast"}'}
          - {value: 1, labels: '{alertname="HoldfastContinuousBackupBehind", severity="warning", job="holdfast"}'}
          - {value: 1, labels: '{alertname="HoldfastContinuousBackupGap", severity="warning", job="holdfast"}'}

  - name: the alert for a continuous backup shows its window
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_backup_behind{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'holdfast_coordinator_backup_window_start_timestamp_seconds{job="holdfast", instance="c1"}', values: 60x30}
      - {series: 'holdfast_coordinator_backup_newest_point_timestamp_seconds{job="holdfast", instance="c1"}', values: 600x30}
    alert_rule_test:
      - alertname: HoldfastContinuousBackupBehind
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: holdfast}
            exp_annotations:
              summary: The continuous backup of holdfast is behind.
              description: >-
                Its window ended 20m 0s ago.  It began at 1970-01-01 00:01:00 +0000 UTC.
                If the cluster is lost, so are the later writes. holdfast status shows the window and the reason.
              runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#the-continuous-backup-is-behind

  - name: a standby is behind
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_standby_behind{job="holdfast", instance="c1"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastStandbyBehind", severity="warning", job="holdfast"}'}

  - name: wrong tokens
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_requests_denied_total{job="holdfast", instance="n1", code="unauthenticated"}', values: 0+600x30}
      - {series: 'holdfast_coordinator_requests_denied_total{job="holdfast", instance="c1", code="permission-denied"}', values: 0+600x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastCallersDenied", severity="info", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastCallersDenied", severity="info", job="holdfast", instance="c1"}'}

  - name: a node is down
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'up{job="holdfast", instance="n1"}', values: 0x30}
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n1", fault="suspected"}', values: 1x30}
      - {series: 'holdfast_coordinator_partitions_under_replicated{job="holdfast", instance="c1"}', values: 128x30}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n2"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastProcessDown", severity="warning", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastNodeDown", severity="warning", job="holdfast", node="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastPartitionsUnderReplicated", severity="warning", job="holdfast"}'}

  - name: a node is down, and the leader changes
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n1", fault="suspected"}', values: 1 1 stale}
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c2", node="n1", fault="suspected"}', values: _ _ 1 1}
    promql_expr_test:
      - expr: *fired
        eval_time: 3m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastNodeDown", severity="warning", job="holdfast", node="n1"}'}

  - name: several nodes are down
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'holdfast_coordinator_partitions_without_primary{job="holdfast", instance="c1"}', values: 4x30}
      - {series: 'holdfast_coordinator_partitions_below_min_in_sync{job="holdfast", instance="c1"}', values: 40x30}
      - {series: 'holdfast_partitions_not_serving{job="holdfast", instance="n1"}', values: 9x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastPartitionsWithoutPrimary", severity="critical", job="holdfast"}'}
          - {value: 1, labels: '{alertname="HoldfastPartitionsRejectWrites", severity="critical", job="holdfast"}'}
          - {value: 1, labels: '{alertname="HoldfastPartitionsNotServed", severity="critical", job="holdfast", instance="n1"}'}

  - name: a process exits repeatedly
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="holdfast", instance="n1"}', values: 0x4 300x4 600x4 900x15}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastProcessRestarts", severity="warning", job="holdfast", instance="n1"}'}

  - name: one node is slow, and one cannot be reached
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n1", fault="slow"}', values: 1x30}
      - {series: 'holdfast_coordinator_node_fault{job="holdfast", instance="c1", node="n2", fault="unreachable"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastNodeSlow", severity="warning", job="holdfast", node="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastNodeUnreachable", severity="warning", job="holdfast", node="n2"}'}

  - name: a learner is too slow
    interval: 1m
    input_series:
      - {series: 'holdfast_learners_paused_total{job="holdfast", instance="n1"}', values: 0+1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastReplicaDoesNotCatchUp", severity="warning", job="holdfast", instance="n1"}'}

  - name: a move is stuck
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'holdfast_coordinator_moves_stuck{job="holdfast", instance="c1"}', values: 0 1x8 0x20}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastMoveStuck", severity="warning", job="holdfast"}'}

  - name: data is corrupt
    interval: 1m
    input_series:
      - {series: 'holdfast_corrupt_replicas{job="holdfast", instance="n1"}', values: 1x30}
      - {series: 'holdfast_replicas_quarantined_total{job="holdfast", instance="n2"}', values: 0x9 1x20}
      - {series: 'holdfast_storage_scrub_errors_total{job="holdfast", instance="n3"}', values: 0x9 1x20}
      - {series: 'holdfast_hash_checks_total{job="holdfast", instance="n4", result="different"}', values: 0x9 1x20}
      - {series: 'holdfast_replication_entries_rejected_total{job="holdfast", instance="n5"}', values: 0x9 1x20}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastCorruptReplica", severity="warning", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastCorruptReplica", severity="warning", job="holdfast", instance="n2"}'}
          - {value: 1, labels: '{alertname="HoldfastCorruptReplica", severity="warning", job="holdfast", instance="n3"}'}
          - {value: 1, labels: '{alertname="HoldfastReplicasDiffer", severity="warning", job="holdfast", instance="n4", result="different"}'}
          - {value: 1, labels: '{alertname="HoldfastEntriesRejected", severity="info", job="holdfast", instance="n5"}'}

  - name: a process is rejected
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_rejected_processes{job="holdfast", instance="c1"}', values: 0x9 1x9 0x10}
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastSettingsDoNotMatch", severity="warning", job="holdfast"}'}

  - name: one coordinator is left
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="c1"}', values: 1x30}
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1 0x29}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastNoLeader", severity="critical", job="holdfast"}'}

  - name: all coordinators are gone
    interval: 1m
    input_series:
      - {series: 'up{job="holdfast", instance="n1"}', values: 1x30}
      - {series: 'holdfast_coordinator_leading{job="holdfast", instance="c1"}', values: 1 stale}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastNoLeader", severity="critical", job="holdfast"}'}

  - name: a coordinator lags
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_member_fault{job="holdfast", instance="c1", member="c2", fault="lagging"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastCoordinatorFails", severity="warning", job="holdfast", member="c2"}'}

  - name: replicas share a machine
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_machine_risk{job="holdfast", instance="c1"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastMachineRisk", severity="warning", job="holdfast"}'}

  - name: the coordinators were restored
    interval: 1m
    input_series:
      - {series: 'holdfast_coordinator_map_frozen{job="holdfast", instance="c1"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastMapFrozen", severity="critical", job="holdfast"}'}

  - name: other files take most of a disk
    interval: 1m
    input_series:
      - {series: 'holdfast_storage_disk_full{job="holdfast", instance="n1"}', values: 0x10}
      - {series: 'holdfast_storage_disk_free_bytes{job="holdfast", instance="n1"}', values: 14e9x10}
      - {series: 'holdfast_storage_disk_size_bytes{job="holdfast", instance="n1"}', values: 100e9x10}
      - {series: 'holdfast_storage_disk_own_bytes{job="holdfast", instance="n1"}', values: 1e9x10}
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastDiskNearlyFull", severity="warning", job="holdfast", instance="n1"}'}

  - name: one disk is full, and one fills up
    interval: 1m
    input_series:
      - {series: 'holdfast_storage_disk_full{job="holdfast", instance="n1"}', values: 1x90}
      - {series: 'holdfast_storage_disk_free_bytes{job="holdfast", instance="n1"}', values: 1e8x90}
      - {series: 'holdfast_storage_disk_reserve_bytes{job="holdfast", instance="n1"}', values: 5e8x90}
      - {series: 'holdfast_storage_disk_full{job="holdfast", instance="n2"}', values: 0x90}
      - {series: 'holdfast_storage_disk_free_bytes{job="holdfast", instance="n2"}', values: 100e9-1e8x90}
      - {series: 'holdfast_storage_disk_reserve_bytes{job="holdfast", instance="n2"}', values: 5e8x90}
    promql_expr_test:
      - expr: *fired
        eval_time: 90m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastDiskFull", severity="critical", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastDiskFillsUp", severity="warning", job="holdfast", instance="n2"}'}

  - name: a scrub takes more than a week; n2 has just started
    interval: 1m
    input_series:
      - {series: 'holdfast_storage_scrub_last_pass_timestamp_seconds{job="holdfast", instance="n1"}', values: -700000x90}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n1"}', values: -900000x90}
      - {series: 'holdfast_storage_scrub_last_pass_timestamp_seconds{job="holdfast", instance="n2"}', values: -1700000000x90}
      - {series: 'process_start_time_seconds{job="holdfast", instance="n2"}', values: 0x90}
    promql_expr_test:
      - expr: *fired
        eval_time: 90m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastScrubDoesNotFinish", severity="info", job="holdfast", instance="n1"}'}

  - name: certificates expire in ten days, and in one
    interval: 1m
    input_series:
      - {series: 'holdfast_certificate_expiry_seconds{job="holdfast", instance="n1", file="node.crt", stage="soon"}', values: 864000-60x30}
      - {series: 'holdfast_certificate_expiry_seconds{job="holdfast", instance="c1", file="ca.crt", stage="imminent"}', values: 86400-60x30}
      - {series: 'holdfast_certificate_reload_failed{job="holdfast", instance="n1"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastCertificateExpiresSoon", severity="info", job="holdfast", instance="n1", file="node.crt"}'}
          - {value: 1, labels: '{alertname="HoldfastCertificateExpiresSoon", severity="info", job="holdfast", instance="c1", file="ca.crt"}'}
          - {value: 1, labels: '{alertname="HoldfastCertificateExpiresNow", severity="critical", job="holdfast", instance="c1", file="ca.crt"}'}
          - {value: 1, labels: '{alertname="HoldfastCertificateNotValid", severity="warning", job="holdfast", instance="n1"}'}

  - name: one token in use expires in ten days, and another has expired
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_credential_expiry_seconds{job="holdfast", instance="n1", credential="token/a", stage="soon"}', values: 864000-60x30}
      - {series: 'holdfast_coordinator_credential_expiry_seconds{job="holdfast", instance="c1", credential="token/b", stage="expired"}', values: 0-60x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastCredentialExpiresSoon", severity="info", job="holdfast", credential="token/a"}'}
          - {value: 1, labels: '{alertname="HoldfastCredentialExpiresNow", severity="critical", job="holdfast", credential="token/b"}'}

  - name: one clock is behind, and one is ahead
    interval: 1m
    input_series:
      - {series: 'holdfast_clock_offset_seconds{job="holdfast", instance="n1"}', values: -0.25x30}
      - {series: 'holdfast_coordinator_clock_offset_seconds{job="holdfast", instance="c1"}', values: 86400x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastClockSkew", severity="warning", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastClockSkew", severity="warning", job="holdfast", instance="c1"}'}

  - name: scripts fail
    interval: 1m
    input_series:
      - {series: 'holdfast_redis_scripts_total{job="holdfast", instance="n1", outcome="worker-failed"}', values: 0+1x30}
      - {series: 'holdfast_redis_scripts_total{job="holdfast", instance="n1", outcome="error"}', values: 0+1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastScriptsFail", severity="warning", job="holdfast", instance="n1", outcome="worker-failed"}'}

  - name: audit logs fail
    interval: 1m
    input_series:
      - {series: 'holdfast_gateway_audit_errors_total{job="holdfast", instance="n1"}', values: 0+1x30}
      - {series: 'holdfast_coordinator_audit_errors_total{job="holdfast", instance="c1"}', values: 0+1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {value: 1, labels: '{alertname="HoldfastAuditLogFails", severity="warning", job="holdfast", instance="n1"}'}
          - {value: 1, labels: '{alertname="HoldfastAuditLogFails", severity="warning", job="holdfast", instance="c1"}'}
