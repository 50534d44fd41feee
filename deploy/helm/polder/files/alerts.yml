# Alert rules for Polder. They expect one job per cluster, with "polder" in its name.
# Each runbook_url points into Polder's documentation: replace "docs/" with the address at which you publish it.
groups:
  - name: polder
    rules:
      - alert: PolderNodeDown
        expr: up{job=~".*polder.*"} == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.instance }} is down."
          runbook_url: docs/runbooks.md#node-down

      - alert: PolderNodeDegraded
        expr: >-
          max by (job, instance) (polder_node_fault{cause!="log-stalled"}) > 0
          or count by (job, instance) (polder_node_link_state{state=~"drops-large-packets|flapping|one-way"}) >= 2
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.instance }} keeps failing the trials of its links, its requests or its disk."
          runbook_url: docs/runbooks.md#node-degraded

      - alert: PolderShardUnavailable
        expr: max by (job) (polder_shards_unavailable) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} shards have no leader, or no reachable majority."
          runbook_url: docs/runbooks.md#shard-unavailable

      - alert: PolderShardUnderReplicated
        expr: max by (job) (polder_shards_under_replicated) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} shards lack a replica."
          runbook_url: docs/runbooks.md#shard-under-replicated

      - alert: PolderTransactionStuck
        expr: max by (job) (polder_cross_shard_oldest_prepared_seconds) >= 30
        labels:
          severity: critical
        annotations:
          summary: "A transaction across shards has kept keys locked for {{ $value }} s."
          runbook_url: docs/runbooks.md#transaction-stuck

      - alert: PolderDiskFilling
        expr: 1 - polder_disk_free_bytes / polder_disk_size_bytes > 0.85
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          runbook_url: docs/runbooks.md#disk-filling

      - alert: PolderSlowDisk
        expr: rate(polder_fsync_duration_seconds_sum[2m]) / rate(polder_fsync_duration_seconds_count[2m]) > 0.1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "An fsync on {{ $labels.instance }} takes {{ $value | humanizeDuration }} on average."
          runbook_url: docs/runbooks.md#slow-disk

      - alert: PolderReplicasDiffer
        expr: max by (job) (polder_shards_differing) > 0
        labels:
          severity: critical
        annotations:
          summary: "The replicas of {{ $value }} shards differ."
          runbook_url: docs/runbooks.md#replicas-differ

      - alert: PolderDataDamaged
        expr: polder_data_damaged > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has found damaged or lost data."
          runbook_url: docs/runbooks.md#data-damaged

      - alert: PolderBackupLate
        expr: |
          time() - max by (job) (polder_backup_restorable_timestamp_seconds{edge="newest"} > 0) > 900
          or
          (max by (job) (polder_backup_restorable_timestamp_seconds{edge="newest"}) == 0 and max by (job) (polder_backup_failing) == 1)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The backup schedule cannot restore the last 15 minutes."
          runbook_url: docs/runbooks.md#backup-late

      - alert: PolderBackupUnproven
        expr: |
          max by (job) (polder_backup_proof_failing) == 1
          or
          time() - max by (job) (polder_backup_proof_due_timestamp_seconds > 0) > 3600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A restore from the backups is not proven."
          runbook_url: docs/runbooks.md#backup-unproven

      - alert: PolderBackupDamaged
        expr: time() - max by (job) (polder_backup_damage_timestamp_seconds > 0) < 86400
        labels:
          severity: warning
        annotations:
          summary: "Objects of the backups are missing or damaged."
          runbook_url: docs/runbooks.md#backup-damaged

      - alert: PolderBackupForked
        expr: max by (job) (polder_backup_forks) > 0
        labels:
          severity: critical
        annotations:
          summary: "The backups also hold another writer's history."
          runbook_url: docs/runbooks.md#backup-forked

      - alert: PolderStandbyLate
        expr: min by (job) (polder_standby_lag_seconds) > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The standby's data is over a minute old."
          runbook_url: docs/runbooks.md#standby-late

      - alert: PolderSiteLagging
        expr: max by (job) (polder_site_lag_seconds) > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A site of an available namespace is over a minute behind another."
          runbook_url: docs/runbooks.md#site-lagging

      - alert: PolderSiteDetached
        expr: max by (job) (polder_sites_detached) > 0
        labels:
          severity: warning
        annotations:
          summary: "A site of an available namespace is detached."
          runbook_url: docs/runbooks.md#site-detached

      - alert: PolderCertificateExpiring
        expr: polder_tls_expiry_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 14 days left."
          runbook_url: docs/runbooks.md#certificate-expiring

      - alert: PolderClientCertificateExpiring
        expr: max by (job, user) (polder_tls_client_expiry_timestamp_seconds) - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The certificate of user {{ $labels.user }} has less than 14 days left."
          runbook_url: docs/runbooks.md#client-certificate-expiring

      - alert: PolderMasterKeyFailing
        expr: polder_encryption_master_key_failing == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "A master key failed its trial on {{ $labels.instance }}."
          runbook_url: docs/runbooks.md#master-key-failing

      - alert: PolderClockSkew
        expr: abs(polder_clock_skew_seconds) > 2
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster time."
          runbook_url: docs/runbooks.md#clock-skew

      - alert: PolderTimeStepped
        expr: max by (job) (abs(polder_clock_step_seconds)) > 0
        labels:
          severity: critical
        annotations:
          summary: "The cluster time has stepped with a majority of the clocks."
          runbook_url: docs/runbooks.md#time-stepped

      - alert: PolderErrorRate
        expr: |
          sum by (job) (rate(polder_request_errors_total{kind="server", protocol!="admin"}[5m]))
          /
          sum by (job) (rate(polder_request_duration_seconds_count{protocol!="admin"}[5m])) > 0.05
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests fail through the cluster's fault."
          runbook_url: docs/runbooks.md#error-rate

      - alert: PolderSlowClients
        expr: increase(polder_slow_clients_closed_total[2m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} closes clients that do not read."
          runbook_url: docs/runbooks.md#slow-clients

      - alert: PolderConnectionLimit
        expr: increase(polder_connections_refused_total[2m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} refuses connections at a port's limit."
          runbook_url: docs/runbooks.md#connection-limit

      - alert: PolderTaskFailed
        expr: increase(polder_task_panics_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "A task of node {{ $labels.instance }} has panicked."
          runbook_url: docs/runbooks.md#task-failed

      - alert: PolderLogStalled
        expr: max by (job, instance) (polder_node_fault{cause="log-stalled"}) > 0
        labels:
          severity: warning
        annotations:
          summary: "Nothing reads the standard error of node {{ $labels.instance }}."
          runbook_url: docs/runbooks.md#log-stalled

      - alert: PolderQuotaNearlyReached
        expr: max by (job, kind, name, resource) (polder_quota_used / polder_quota_limit) >= 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} uses {{ $value | humanizePercentage }} of its {{ $labels.resource }} quota."
          runbook_url: docs/runbooks.md#quota-nearly-reached

      - alert: PolderBudgetSpent
        expr: max by (job, namespace) (polder_budget_spent_ratio) >= 0.8
        labels:
          severity: warning
        annotations:
          summary: "Namespace {{ $labels.namespace }} has spent {{ $value | humanizePercentage }} of this month's budget."
          runbook_url: docs/runbooks.md#budget-spent

      - alert: PolderFrequentElections
        expr: sum by (job) (increase(polder_elections_won_total[10m])) / max by (job) (polder_shards) > 3
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Shards have changed their leader {{ $value | humanize }} times each in 10 minutes."
          runbook_url: docs/runbooks.md#frequent-elections

      - alert: PolderReplicationLag
        expr: |
          max by (job, peer) (polder_replication_lag_seconds) > 30
          unless on (job, peer)
          label_replace(polder_node_state{state=~"suspect|dead"}, "peer", "$1", "node", "(.*)")
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.peer }} is {{ $value | humanizeDuration }} behind its leaders."
          runbook_url: docs/runbooks.md#replication-lag

      - alert: PolderMemoryOverBudget
        expr: polder_resident_bytes / polder_memory_budget_bytes > 1.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory budget."
          runbook_url: docs/runbooks.md#memory-over-budget
