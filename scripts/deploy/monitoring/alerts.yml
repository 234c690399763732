# Prometheus alerts for Holdfast. Each cluster is one job, with all its nodes and coordinators, and the
# job's name begins with "holdfast". prometheus.yml shows that.
#
# critical: requests fail, or will soon. warning: the cluster has lost some of its safety. info: there is time.
# A rolling restart fires no alert if each process is back within two minutes.
groups:
  - name: holdfast-requests
    rules:
      # A batch is served although its operations fail, so these are counted separately.
      - alert: HoldfastRequestsUnavailable
        expr: |
          sum by (job) (rate(holdfast_gateway_requests_total{outcome="unavailable"}[2m]))
            / sum by (job) (rate(holdfast_gateway_requests_total[2m])) > 0.01
          or sum by (job) (rate(holdfast_gateway_batch_operations_total{outcome="unavailable"}[2m]))
            / sum by (job) (rate(holdfast_gateway_batch_operations_total[2m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail with 503."
          description: They were not applied. holdfast status names the missing nodes.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#requests-fail-with-503

      - alert: HoldfastOutcomesUnknown
        expr: |
          sum by (job) (rate(holdfast_gateway_requests_total{outcome="outcome-unknown"}[2m]))
            / sum by (job) (rate(holdfast_gateway_requests_total[2m])) > 0.01
          or sum by (job) (rate(holdfast_gateway_batch_operations_total{outcome="outcome-unknown"}[2m]))
            / sum by (job) (rate(holdfast_gateway_batch_operations_total[2m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail with 504."
          description: Clients do not know whether these writes were applied. Look for a slow node.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#requests-fail-with-504

      - alert: HoldfastOverloaded
        expr: |
          sum by (job) (rate(holdfast_gateway_requests_total{outcome="overloaded"}[2m]))
            / sum by (job) (rate(holdfast_gateway_requests_total[2m])) > 0.01
          or sum by (job) (rate(holdfast_gateway_batch_operations_total{outcome="overloaded"}[2m]))
            / sum by (job) (rate(holdfast_gateway_batch_operations_total[2m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} fail with 429."
          description: Nodes have no memory for more requests. The runbook leads from the cause to its setting.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#requests-fail-with-429

      - alert: HoldfastTooManyConnections
        expr: |
          increase(holdfast_gateway_connections_rejected_total[2m]) > 0
            or increase(holdfast_coordinator_connections_rejected_total[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects new connections."
          description: Requests on new connections get 429. Make clients reuse their connections, or raise --max-connections.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#too-many-connections

      - alert: HoldfastDiskSaturated
        expr: holdfast_disk_saturation >= 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is limited by its disk."
          description: Requests that need the disk queue. Add memory, IOPS or nodes.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-node-is-limited-by-its-disk

      - alert: HoldfastOldLocks
        expr: holdfast_transaction_oldest_lock_seconds >= 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Transactions keep keys locked at {{ $labels.instance }}.
          description: Requests for these keys get 503. holdfast status names the partition that the locks wait for.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#keys-stay-locked

      - alert: HoldfastHotKey
        expr: holdfast_hot_key_requests_per_second > 0
        for: 10m
        labels: {severity: info}
        annotations:
          summary: One key gets {{ $value | humanize }} requests per second at {{ $labels.instance }}.
          description: More nodes do not make one key faster. The console's view Hot keys names it.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-key-is-hot

      - alert: HoldfastLargeCollection
        expr: max by (job) (holdfast_storage_largest_collection_bytes) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A Redis collection in {{ $labels.job }} takes {{ $value | humanize1024 }}B, and the limit is 1 MiB.
          description: At the limit, commands that add to it fail. holdfast status names the key.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-collection-is-nearly-full

      - alert: HoldfastBackupFails
        expr: increase(holdfast_backup_failures_total[3h]) > 2
        labels: {severity: warning}
        annotations:
          summary: The scheduled backup fails at {{ $labels.instance }}.
          description: If the cluster is lost, so are the writes since the last backup. holdfast status has the reason.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#backups-fail

      - alert: HoldfastBackupOverdue
        expr: min by (job) (holdfast_coordinator_backup_overdue) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The scheduled backup of {{ $labels.job }} is overdue.
          description: If the cluster is lost, so are the writes since the last backup. holdfast status has the reason.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#backups-fail

      - alert: HoldfastContinuousBackupBehind
        expr: |
          time() - max by (job) (holdfast_coordinator_backup_newest_point_timestamp_seconds)
            and min by (job) (holdfast_coordinator_backup_behind) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The continuous backup of {{ $labels.job }} is behind.
          description: >-
            {{ if lt $value 1e9 }}Its window ended {{ $value | humanizeDuration }} ago.{{ else }}It has no recovery point yet.{{ end }}
            {{ with printf "max(holdfast_coordinator_backup_window_start_timestamp_seconds{job='%s'}) > 0" $labels.job | query }}
            It began at {{ . | first | value | humanizeTimestamp }}.{{ end }}
            If the cluster is lost, so are the later writes. holdfast status shows the window and the reason.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#the-continuous-backup-is-behind

      - alert: HoldfastContinuousBackupGap
        expr: min by (job) (holdfast_coordinator_backup_gap) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The continuous backup of {{ $labels.job }} has a gap.
          description: No recovery point can be restored from the start of the gap to the next base backup. holdfast status shows the times.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#the-continuous-backup-has-a-gap

      - alert: HoldfastStandbyBehind
        expr: min by (job) (holdfast_coordinator_standby_behind) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby {{ $labels.job }} is behind.
          description: A promotion would take longer, or lack more writes. holdfast status has the reason.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-standby-is-behind

      - alert: HoldfastCallersDenied
        expr: |
          sum by (job, instance) (rate(holdfast_gateway_requests_denied_total[5m])) > 1
            or sum by (job, instance) (rate(holdfast_coordinator_requests_denied_total[5m])) > 1
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} denies {{ $value | humanize }} unauthenticated or unauthorized requests per second."
          description: A client has no valid token, or lacks a permission. The audit log has its address.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#requests-fail-with-401-or-403

  - name: holdfast-partitions
    rules:
      - alert: HoldfastPartitionsWithoutPrimary
        expr: |
          max by (job) (holdfast_coordinator_partitions_without_primary
            and on (job, instance) holdfast_coordinator_leading == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions of {{ $labels.job }} without a primary: {{ $value }}."
          description: Their keys cannot be read or written. Start the nodes that are down.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-partition-has-no-primary

      - alert: HoldfastPartitionsRejectWrites
        expr: |
          max by (job) (holdfast_coordinator_partitions_below_min_in_sync
            and on (job, instance) holdfast_coordinator_leading == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions of {{ $labels.job }} with too few replicas in sync for writes: {{ $value }}."
          description: Writes to their keys get 503. Start the nodes that are down.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#requests-fail-with-503

      - alert: HoldfastPartitionsNotServed
        expr: holdfast_partitions_not_serving > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions that {{ $labels.instance }} does not serve although it is their primary: {{ $value }}."
          description: Requests for their keys get 503. The node waits for other replicas, or for the coordinators.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#requests-fail-with-503

      # During a rolling restart, one node after another is behind. HoldfastProcessRestarts covers restarts that do not end.
      - alert: HoldfastPartitionsUnderReplicated
        expr: |
          max by (job) (holdfast_coordinator_partitions_under_replicated
            and on (job, instance) holdfast_coordinator_leading == 1) > 0
            unless on (job) changes(process_start_time_seconds{job=~"holdfast.*"}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Partitions of {{ $labels.job }} that lack a replica: {{ $value }}."
          description: If another node fails, some of them may reject writes. holdfast status says what the repair waits for.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-replica-does-not-catch-up

      - alert: HoldfastReplicaDoesNotCatchUp
        expr: increase(holdfast_learners_paused_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Learners of {{ $labels.instance }} are slower than the writes.
          description: The primary repeatedly pauses them. Its log names their node.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-replica-does-not-catch-up

      - alert: HoldfastMoveStuck
        expr: |
          max by (job) (holdfast_coordinator_moves_stuck
            and on (job, instance) holdfast_coordinator_leading == 1) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Moves in {{ $labels.job }} that make no progress: {{ $value }}."
          description: holdfast moves shows the reason. The coordinators cancel a move after 10 minutes.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-move-is-stuck

      # A repair takes seconds, so the alert stays for an hour: the machine that changed the data is still there.
      - alert: HoldfastCorruptReplica
        expr: |
          holdfast_corrupt_replicas > 0
            or increase(holdfast_replicas_quarantined_total[1h]) > 0
            or increase(holdfast_storage_scrub_errors_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found corrupt data."
          description: The node replaces the replica if enough others are in sync. Check the disk and the memory of its machine.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-replica-is-corrupt

      - alert: HoldfastReplicasDiffer
        expr: increase(holdfast_hash_checks_total{result="different"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: The replicas of a partition of {{ $labels.instance }} differ.
          description: Its log names the partition, and says whether a replica is replaced automatically.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-replica-is-corrupt

      - alert: HoldfastEntriesRejected
        expr: increase(holdfast_replication_entries_rejected_total[1h]) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has rejected entries with a gap or out of order."
          description: No data is lost, but this is a bug in Holdfast. Report it.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-node-rejects-entries

  - name: holdfast-processes
    rules:
      - alert: HoldfastProcessDown
        expr: up{job=~"holdfast.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus gets no metrics from {{ $labels.instance }}.
          description: Start the process. If it runs, Prometheus' page of targets shows the error.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-process-died

      - alert: HoldfastProcessRestarts
        expr: changes(process_start_time_seconds{job=~"holdfast.*"}[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in 30 minutes."
          description: Its log and its exit code say why it exits.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-process-died

      - alert: HoldfastNodeDown
        expr: max by (job, node) (holdfast_coordinator_node_fault{fault="suspected"})
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} of {{ $labels.job }} is down.
          description: Its heartbeats have stopped, or report a fault. Start it again with the same data directory.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-process-died

      - alert: HoldfastNodeSlow
        expr: max by (job, node) (holdfast_coordinator_node_fault{fault="slow"})
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} of {{ $labels.job }} is slow.
          description: It delays writes, so it leaves the in-sync sets. Check its disk, its network and its load.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-node-is-slow

      - alert: HoldfastNodeUnreachable
        expr: max by (job, node) (holdfast_coordinator_node_fault{fault="unreachable"})
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Other nodes cannot connect to node {{ $labels.node }} of {{ $labels.job }}.
          description: Its heartbeats arrive. Check its --advertise-peer-addr and the firewall.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#other-nodes-cannot-reach-a-node

      - alert: HoldfastSettingsDoNotMatch
        expr: |
          max by (job) (holdfast_coordinator_rejected_processes
            and on (job, instance) holdfast_coordinator_leading == 1) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The coordinators of {{ $labels.job }} reject a process, because its settings do not match.
          description: holdfast status names the process and the setting.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#settings-do-not-match

  - name: holdfast-coordinators
    rules:
      # Dead coordinators have no metrics, so the alert begins at the job's targets.
      - alert: HoldfastNoLeader
        expr: count by (job) (up{job=~"holdfast.*"}) unless on (job) holdfast_coordinator_leading == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No coordinator of {{ $labels.job }} leads.
          description: Requests are served only until a node fails or restarts. Start a majority of the coordinators.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#most-or-all-coordinators-are-down

      - alert: HoldfastCoordinatorFails
        expr: max by (job, member) (holdfast_coordinator_member_fault)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Coordinator {{ $labels.member }} of {{ $labels.job }} is unreachable, lags, has lost its directory, or a change of the group is unfinished.
          description: If another coordinator fails, the partition map cannot change.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#one-coordinator-lags-or-fails

      - alert: HoldfastMachineRisk
        expr: max by (job) (holdfast_coordinator_machine_risk) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Too many replicas or coordinators of {{ $labels.job }} share a machine.
          description: If that machine fails, writes stop, or the partition map cannot change. holdfast status names it.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#one-failure-can-stop-writes

      - alert: HoldfastMapFrozen
        expr: max by (job) (holdfast_coordinator_map_frozen) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The partition map of {{ $labels.job }} is frozen.
          description: The coordinators lack the current map, and replace no failed node. Run holdfast recover map --dry-run.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#most-coordinators-are-lost

  - name: holdfast-disks
    rules:
      - alert: HoldfastDiskFull
        expr: holdfast_storage_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is full.
          description: Its partitions lose a replica, or writes get 507. Delete keys, free disk space, or add a node.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#writes-fail-with-507-the-disk-is-full

      - alert: HoldfastDiskNearlyFull
        expr: |
          holdfast_storage_disk_own_bytes
            and holdfast_storage_disk_free_bytes / holdfast_storage_disk_size_bytes <= 0.15
            and holdfast_storage_disk_full == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is at least 85 % full.
          description: The node's own files take {{ $value | humanize1024 }}B. Remove other files, delete keys, or add a node.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-disk-is-nearly-full

      - alert: HoldfastDiskFillsUp
        expr: |
          predict_linear(holdfast_storage_disk_free_bytes[6h], 24 * 3600) < holdfast_storage_disk_reserve_bytes
            and holdfast_storage_disk_full == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day.
          description: That follows from the last six hours. Delete keys, free disk space, or add a node.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#writes-fail-with-507-the-disk-is-full

      - alert: HoldfastScrubDoesNotFinish
        expr: |
          time() - holdfast_storage_scrub_last_pass_timestamp_seconds > 7 * 86400
            and time() - process_start_time_seconds > 7 * 86400
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has not checked all its files for a week."
          description: Damage stays unnoticed for long. Raise --scrub-rate.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#the-scrub-does-not-finish

      - alert: HoldfastClockSkew
        expr: abs(holdfast_clock_offset_seconds) >= 0.1 or abs(holdfast_coordinator_clock_offset_seconds) >= 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}.
          description: The server uses the median of all clocks instead. Repair the time synchronization of its machine.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-clock-is-wrong

  - name: holdfast-security
    rules:
      # The servers derive the stage from the remaining share of the lifetime, as holdfast status does.
      - alert: HoldfastCertificateExpiresSoon
        expr: min by (job, instance, file) (holdfast_certificate_expiry_seconds{stage=~"soon|imminent|expired"})
        for: 10m
        labels: {severity: info}
        annotations:
          summary: A certificate in {{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          description: Replace it. The process reads the new one without a restart.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-certificate-expires-soon

      - alert: HoldfastCertificateExpiresNow
        expr: min by (job, instance, file) (holdfast_certificate_expiry_seconds{stage=~"imminent|expired"})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A certificate in {{ $labels.file }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          description: The connections of the process close with it. Replace it now.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-certificate-expires-soon

      - alert: HoldfastCredentialExpiresSoon
        expr: |
          min by (job, credential) (holdfast_gateway_credential_expiry_seconds{stage=~"soon|imminent"}
            or holdfast_coordinator_credential_expiry_seconds{stage=~"soon|imminent"})
        for: 15m
        labels: {severity: info}
        annotations:
          summary: Clients use {{ $labels.credential }}, which expires in {{ $value | humanizeDuration }}.
          description: Give them a new token or certificate, and revoke the old one.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-token-or-client-certificate-expires

      - alert: HoldfastCredentialExpiresNow
        expr: |
          min by (job, credential) (holdfast_gateway_credential_expiry_seconds{stage=~"imminent|expired"}
            or holdfast_coordinator_credential_expiry_seconds{stage=~"imminent|expired"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Clients use {{ $labels.credential }}, which expires in {{ $value | humanizeDuration }}.
          description: From then on, all their requests are denied. Replace it now.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-token-or-client-certificate-expires

      - alert: HoldfastCertificateNotValid
        expr: holdfast_certificate_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The new certificates of {{ $labels.instance }} are not valid.
          description: The process keeps the old ones, and would not start again. Its log has the reason.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#a-certificate-expires-soon

      - alert: HoldfastScriptsFail
        expr: increase(holdfast_redis_scripts_total{outcome!="ok", outcome!="error"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Redis scripts at {{ $labels.instance }} keep ending with {{ $labels.outcome }}.
          description: These scripts write nothing. Locks and rate limiters may depend on them.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#scripts-fail

      - alert: HoldfastAuditLogFails
        expr: |
          increase(holdfast_gateway_audit_errors_total[15m]) > 0
            or increase(holdfast_coordinator_audit_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log."
          description: Requests continue, and are not recorded. Check the disk of --audit-log.
          runbook_url: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md#the-audit-log-cannot-be-written
