# promtool test rules alerts_test.yml
# Each rule is silent at the first time and fires at the second. Series have one sample a minute.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: node-down
    interval: 1m
    input_series:
      - series: 'up{job="polder", instance="a"}'
        values: '1x9 0x10'
      - series: 'up{job="polder", instance="b"}'
        values: '1x20'
      - series: 'up{job="other", instance="c"}'
        values: '0x20'
    alert_rule_test:
      - {alertname: PolderNodeDown, eval_time: 10m, exp_alerts: []}
      - alertname: PolderNodeDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "critical"}
            exp_annotations:
              summary: "Node a is down."
              runbook_url: docs/runbooks.md#node-down

  - name: node-degraded
    interval: 1m
    input_series:
      - series: 'polder_node_link_state{job="polder", instance="a", node="2", state="flapping"}'
        values: '1x20'
      - series: 'polder_node_link_state{job="polder", instance="a", node="3", state="flapping"}'
        values: '_x10 1x10'
      - series: 'polder_node_fault{job="polder", instance="b", cause="log-stalled"}'
        values: '1x20'
    alert_rule_test:
      - {alertname: PolderNodeDegraded, eval_time: 9m, exp_alerts: []}
      - alertname: PolderNodeDegraded
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "critical"}
            exp_annotations:
              summary: "Node a keeps failing the trials of its links, its requests or its disk."
              runbook_url: docs/runbooks.md#node-degraded

  - name: log-stalled
    interval: 1m
    input_series:
      - series: 'polder_node_fault{job="polder", instance="a", cause="log-stalled"}'
        values: '0x9 1x10'
    alert_rule_test:
      - {alertname: PolderLogStalled, eval_time: 9m, exp_alerts: []}
      - alertname: PolderLogStalled
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "Nothing reads the standard error of node a."
              runbook_url: docs/runbooks.md#log-stalled

  - name: shard-unavailable
    interval: 1m
    input_series:
      - series: 'polder_shards_unavailable{job="polder", instance="a"}'
        values: '0x9 2x10'
      - series: 'polder_shards_unavailable{job="polder", instance="b"}'
        values: '0x9 3x10'
    alert_rule_test:
      - {alertname: PolderShardUnavailable, eval_time: 10m, exp_alerts: []}
      - alertname: PolderShardUnavailable
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "critical"}
            exp_annotations:
              summary: "3 shards have no leader, or no reachable majority."
              runbook_url: docs/runbooks.md#shard-unavailable

  - name: shard-under-replicated
    interval: 1m
    input_series:
      - series: 'polder_shards_under_replicated{job="polder", instance="a"}'
        values: '0x9 4x10'
    alert_rule_test:
      - {alertname: PolderShardUnderReplicated, eval_time: 14m, exp_alerts: []}
      - alertname: PolderShardUnderReplicated
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "4 shards lack a replica."
              runbook_url: docs/runbooks.md#shard-under-replicated

  - name: disk-filling
    interval: 1m
    input_series:
      - series: 'polder_disk_free_bytes{job="polder", instance="a"}'
        values: '20x9 10x10'
      - series: 'polder_disk_size_bytes{job="polder", instance="a"}'
        values: '100x20'
      - series: 'polder_disk_free_bytes{job="polder", instance="gateway"}'
        values: '0x20'
    alert_rule_test:
      - {alertname: PolderDiskFilling, eval_time: 10m, exp_alerts: []}
      - alertname: PolderDiskFilling
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "The disk of a is 90% full."
              runbook_url: docs/runbooks.md#disk-filling

  - name: slow-disk
    interval: 1m
    input_series:
      - series: 'polder_fsync_duration_seconds_sum{job="polder", instance="a"}'
        values: '0+1x9 34+25x10'
      - series: 'polder_fsync_duration_seconds_count{job="polder", instance="a"}'
        values: '0+100x20'
      - series: 'polder_fsync_duration_seconds_sum{job="polder", instance="idle"}'
        values: '5x20'
      - series: 'polder_fsync_duration_seconds_count{job="polder", instance="idle"}'
        values: '9x20'
    alert_rule_test:
      - {alertname: PolderSlowDisk, eval_time: 10m, exp_alerts: []}
      - alertname: PolderSlowDisk
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "An fsync on a takes 250ms on average."
              runbook_url: docs/runbooks.md#slow-disk

  - name: replicas-differ
    interval: 1m
    input_series:
      - series: 'polder_shards_differing{job="polder", instance="a"}'
        values: '0x9 2x10'
      - series: 'polder_shards_differing{job="polder", instance="b"}'
        values: '0x20'
    alert_rule_test:
      - {alertname: PolderReplicasDiffer, eval_time: 9m, exp_alerts: []}
      - alertname: PolderReplicasDiffer
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "critical"}
            exp_annotations:
              summary: "The replicas of 2 shards differ."
              runbook_url: docs/runbooks.md#replicas-differ

  - name: data-damaged
    interval: 1m
    input_series:
      - series: 'polder_data_damaged{job="polder", instance="a"}'
        values: '0x9 1x10'
    alert_rule_test:
      - {alertname: PolderDataDamaged, eval_time: 9m, exp_alerts: []}
      - alertname: PolderDataDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "a has found damaged or lost data."
              runbook_url: docs/runbooks.md#data-damaged

  - name: backup-unproven
    interval: 1m
    input_series:
      - series: 'polder_backup_proof_failing{job="polder", instance="a"}'
        values: '0x4 1x5'
    alert_rule_test:
      - {alertname: PolderBackupUnproven, eval_time: 5m, exp_alerts: []}
      - alertname: PolderBackupUnproven
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "A restore from the backups is not proven."
              runbook_url: docs/runbooks.md#backup-unproven

  - name: backup-unproven, when a proof is overdue
    interval: 1m
    input_series:
      - series: 'polder_backup_proof_due_timestamp_seconds{job="polder", instance="a"}'
        values: '60x70'
    alert_rule_test:
      - {alertname: PolderBackupUnproven, eval_time: 61m, exp_alerts: []}
      - alertname: PolderBackupUnproven
        eval_time: 64m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "A restore from the backups is not proven."
              runbook_url: docs/runbooks.md#backup-unproven

  - name: backup-damaged
    interval: 1m
    input_series:
      - series: 'polder_backup_damage_timestamp_seconds{job="polder", instance="a"}'
        values: '0x4 300x5'
    alert_rule_test:
      - {alertname: PolderBackupDamaged, eval_time: 4m, exp_alerts: []}
      - alertname: PolderBackupDamaged
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "Objects of the backups are missing or damaged."
              runbook_url: docs/runbooks.md#backup-damaged

  - name: transaction-stuck
    interval: 1m
    input_series:
      - series: 'polder_cross_shard_oldest_prepared_seconds{job="polder", instance="a"}'
        values: '0 0 2 62'
    alert_rule_test:
      - {alertname: PolderTransactionStuck, eval_time: 2m, exp_alerts: []}
      - alertname: PolderTransactionStuck
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "critical"}
            exp_annotations:
              summary: "A transaction across shards has kept keys locked for 62 s."
              runbook_url: docs/runbooks.md#transaction-stuck

  - name: backup-forked
    interval: 1m
    input_series:
      - series: 'polder_backup_forks{job="polder", instance="a"}'
        values: '0 0 0 1'
    alert_rule_test:
      - {alertname: PolderBackupForked, eval_time: 2m, exp_alerts: []}
      - alertname: PolderBackupForked
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "critical"}
            exp_annotations:
              summary: "The backups also hold another writer's history."
              runbook_url: docs/runbooks.md#backup-forked

  - name: backup-late
    interval: 1m
    input_series:
      - series: 'polder_backup_restorable_timestamp_seconds{job="polder", instance="a", edge="newest"}'
        values: '0x1 60x30'
      - series: 'polder_backup_restorable_timestamp_seconds{job="polder", instance="a", edge="oldest"}'
        values: '1x30'
      - series: 'polder_backup_failing{job="polder", instance="a"}'
        values: '0x30'
    alert_rule_test:
      - {alertname: PolderBackupLate, eval_time: 16m, exp_alerts: []}
      - alertname: PolderBackupLate
        eval_time: 18m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "The backup schedule cannot restore the last 15 minutes."
              runbook_url: docs/runbooks.md#backup-late

  - name: backup-late, when the first full backup fails
    interval: 1m
    input_series:
      - series: 'polder_backup_restorable_timestamp_seconds{job="polder", instance="a", edge="newest"}'
        values: '0x30'
      - series: 'polder_backup_failing{job="polder", instance="a"}'
        values: '0x19 1x10'
    alert_rule_test:
      - {alertname: PolderBackupLate, eval_time: 20m, exp_alerts: []}
      - alertname: PolderBackupLate
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "The backup schedule cannot restore the last 15 minutes."
              runbook_url: docs/runbooks.md#backup-late

  - name: standby-late
    interval: 1m
    input_series:
      - series: 'polder_standby_lag_seconds{job="polder", instance="a"}'
        values: '5 5 65 125'
      - series: 'polder_standby_lag_seconds{job="polder", instance="b"}'
        values: '65 125 185 245'
    alert_rule_test:
      - {alertname: PolderStandbyLate, eval_time: 2m, exp_alerts: []}
      - alertname: PolderStandbyLate
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "The standby's data is over a minute old."
              runbook_url: docs/runbooks.md#standby-late

  - name: site-lagging
    interval: 1m
    input_series:
      - series: 'polder_site_lag_seconds{job="polder", instance="a", namespace="carts", site="eu", peer="us"}'
        values: '0 5 65 125'
    alert_rule_test:
      - {alertname: PolderSiteLagging, eval_time: 2m, exp_alerts: []}
      - alertname: PolderSiteLagging
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "A site of an available namespace is over a minute behind another."
              runbook_url: docs/runbooks.md#site-lagging

  - name: site-detached
    interval: 1m
    input_series:
      - series: 'polder_sites_detached{job="polder", instance="a"}'
        values: '0 0 0 1'
    alert_rule_test:
      - {alertname: PolderSiteDetached, eval_time: 2m, exp_alerts: []}
      - alertname: PolderSiteDetached
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "A site of an available namespace is detached."
              runbook_url: docs/runbooks.md#site-detached

  - name: certificate-expiring
    interval: 1m
    input_series:
      - series: 'polder_tls_expiry_timestamp_seconds{job="polder", instance="a", certificate="node"}'
        values: '1210200x20'
      - series: 'polder_tls_expiry_timestamp_seconds{job="polder", instance="a", certificate="ca"}'
        values: '99999999x20'
    alert_rule_test:
      - {alertname: PolderCertificateExpiring, eval_time: 10m, exp_alerts: []}
      - alertname: PolderCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", certificate: "node", severity: "warning"}
            exp_annotations:
              summary: "The node certificate of a has less than 14 days left."
              runbook_url: docs/runbooks.md#certificate-expiring

  - name: client-certificate-expiring
    interval: 1m
    input_series:
      - series: 'polder_tls_client_expiry_timestamp_seconds{job="polder", instance="a", user="ada"}'
        values: '1210200x20'
      - series: 'polder_tls_client_expiry_timestamp_seconds{job="polder", instance="a", user="renewed"}'
        values: '1210200x20'
      - series: 'polder_tls_client_expiry_timestamp_seconds{job="polder", instance="b", user="renewed"}'
        values: '99999999x20'
    alert_rule_test:
      - {alertname: PolderClientCertificateExpiring, eval_time: 10m, exp_alerts: []}
      - alertname: PolderClientCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", user: "ada", severity: "warning"}
            exp_annotations:
              summary: "The certificate of user ada has less than 14 days left."
              runbook_url: docs/runbooks.md#client-certificate-expiring

  - name: master-key-failing
    interval: 1m
    input_series:
      - series: 'polder_encryption_master_key_failing{job="polder", instance="a"}'
        values: '0 1x5'
    alert_rule_test:
      - {alertname: PolderMasterKeyFailing, eval_time: 2m, exp_alerts: []}
      - alertname: PolderMasterKeyFailing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "critical"}
            exp_annotations:
              summary: "A master key failed its trial on a."
              runbook_url: docs/runbooks.md#master-key-failing

  - name: clock-skew
    interval: 1m
    input_series:
      - series: 'polder_clock_skew_seconds{job="polder", instance="a"}'
        values: '0 1.5 -3600'
    alert_rule_test:
      - {alertname: PolderClockSkew, eval_time: 1m, exp_alerts: []}
      - alertname: PolderClockSkew
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "The clock of a differs from the cluster time."
              runbook_url: docs/runbooks.md#clock-skew

  - name: time-stepped
    interval: 1m
    input_series:
      - series: 'polder_clock_step_seconds{job="polder", instance="a"}'
        values: '0 0 -3600'
    alert_rule_test:
      - {alertname: PolderTimeStepped, eval_time: 1m, exp_alerts: []}
      - alertname: PolderTimeStepped
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "critical"}
            exp_annotations:
              summary: "The cluster time has stepped with a majority of the clocks."
              runbook_url: docs/runbooks.md#time-stepped

  - name: error-rate
    interval: 1m
    input_series:
      - series: 'polder_request_duration_seconds_count{job="polder", instance="a", protocol="redis"}'
        values: '0+1000x20'
      - series: 'polder_request_errors_total{job="polder", instance="a", protocol="redis", kind="server"}'
        values: '0x9 100+100x10'
      - series: 'polder_request_errors_total{job="polder", instance="a", protocol="redis", kind="client"}'
        values: '0+500x20'
      - series: 'polder_request_errors_total{job="polder", instance="a", protocol="admin", kind="server"}'
        values: '0+500x20'
    alert_rule_test:
      - {alertname: PolderErrorRate, eval_time: 10m, exp_alerts: []}
      - alertname: PolderErrorRate
        eval_time: 18m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "10% of the requests fail through the cluster's fault."
              runbook_url: docs/runbooks.md#error-rate

  - name: slow-clients
    interval: 1m
    input_series:
      - series: 'polder_slow_clients_closed_total{job="polder", instance="a"}'
        values: '3x9 4+1x5'
    alert_rule_test:
      - {alertname: PolderSlowClients, eval_time: 9m, exp_alerts: []}
      - alertname: PolderSlowClients
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "Node a closes clients that do not read."
              runbook_url: docs/runbooks.md#slow-clients

  - name: task-failed
    interval: 1m
    input_series:
      - series: 'polder_task_panics_total{job="polder", instance="a"}'
        values: '0x9 1x20'
    alert_rule_test:
      - {alertname: PolderTaskFailed, eval_time: 9m, exp_alerts: []}
      - alertname: PolderTaskFailed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "A task of node a has panicked."
              runbook_url: docs/runbooks.md#task-failed
      - {alertname: PolderTaskFailed, eval_time: 28m, exp_alerts: []}

  - name: connection-limit
    interval: 1m
    input_series:
      - series: 'polder_connections_refused_total{job="polder", instance="a"}'
        values: '3x9 4+1x5'
    alert_rule_test:
      - {alertname: PolderConnectionLimit, eval_time: 9m, exp_alerts: []}
      - alertname: PolderConnectionLimit
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "Node a refuses connections at a port's limit."
              runbook_url: docs/runbooks.md#connection-limit

  - name: quota-nearly-reached
    interval: 1m
    input_series:
      - series: 'polder_quota_limit{job="polder", instance="a", kind="namespace", name="shop", resource="storage"}'
        values: '1000x10'
      - series: 'polder_quota_used{job="polder", instance="a", kind="namespace", name="shop", resource="storage"}'
        values: '790x4 900x5'
      - series: 'polder_quota_limit{job="polder", instance="b", kind="namespace", name="shop", resource="storage"}'
        values: '1000x10'
      - series: 'polder_quota_used{job="polder", instance="b", kind="namespace", name="shop", resource="storage"}'
        values: '790x4 850x5'
      - series: 'polder_quota_limit{job="polder", instance="a", kind="namespace", name="shop", resource="weight"}'
        values: '3x10'
    alert_rule_test:
      - {alertname: PolderQuotaNearlyReached, eval_time: 5m, exp_alerts: []}
      - alertname: PolderQuotaNearlyReached
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: "polder", kind: "namespace", name: "shop", resource: "storage", severity: "warning"}
            exp_annotations:
              summary: "The namespace shop uses 90% of its storage quota."
              runbook_url: docs/runbooks.md#quota-nearly-reached

  - name: frequent-elections
    interval: 1m
    input_series:
      - series: 'polder_elections_won_total{job="polder", instance="a"}'
        values: '0+5x40'
      - series: 'polder_shards{job="polder", instance="a"}'
        values: '10x40'
    alert_rule_test:
      - {alertname: PolderFrequentElections, eval_time: 15m, exp_alerts: []}
      - alertname: PolderFrequentElections
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: "polder", severity: "warning"}
            exp_annotations:
              summary: "Shards have changed their leader 5 times each in 10 minutes."
              runbook_url: docs/runbooks.md#frequent-elections

  - name: replication-lag
    interval: 1m
    input_series:
      - series: 'polder_replication_lag_seconds{job="polder", instance="a", peer="2"}'
        values: '1x9 45x10'
      - series: 'polder_replication_lag_seconds{job="polder", instance="a", peer="3"}'
        values: '600x20'
      - series: 'polder_node_state{job="polder", instance="a", node="3", state="dead"}'
        values: '1x20'
      - series: 'polder_node_state{job="polder", instance="a", node="2", state="alive"}'
        values: '1x20'
    alert_rule_test:
      - {alertname: PolderReplicationLag, eval_time: 14m, exp_alerts: []}
      - alertname: PolderReplicationLag
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: "polder", peer: "2", severity: "warning"}
            exp_annotations:
              summary: "Node 2 is 45s behind its leaders."
              runbook_url: docs/runbooks.md#replication-lag

  - name: budget-spent
    interval: 1m
    input_series:
      - series: 'polder_budget_spent_ratio{job="polder", instance="a", namespace="shop"}'
        values: '0.5x9 0.9x10'
    alert_rule_test:
      - {alertname: PolderBudgetSpent, eval_time: 9m, exp_alerts: []}
      - alertname: PolderBudgetSpent
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: "polder", namespace: "shop", severity: "warning"}
            exp_annotations:
              summary: "Namespace shop has spent 90% of this month's budget."
              runbook_url: docs/runbooks.md#budget-spent

  - name: memory-over-budget
    interval: 1m
    input_series:
      - series: 'polder_resident_bytes{job="polder", instance="a"}'
        values: '100x9 125x10'
      - series: 'polder_memory_budget_bytes{job="polder", instance="a"}'
        values: '100x20'
    alert_rule_test:
      - {alertname: PolderMemoryOverBudget, eval_time: 14m, exp_alerts: []}
      - alertname: PolderMemoryOverBudget
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: "polder", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "Node a uses 125% of its memory budget."
              runbook_url: docs/runbooks.md#memory-over-budget
