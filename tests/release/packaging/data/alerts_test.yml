# promtool test rules: what each of the alerts that wake somebody up makes of a series.
rule_files: [../../../../config/prometheus/alerts.yml]
evaluation_interval: 30s

tests:
  - name: one of three members down
    interval: 30s
    input_series:
      - {series: 'up{job="vard-http", instance="n1"}', values: 1x20}
      - {series: 'up{job="vard-http", instance="n2"}', values: 1x20}
      - {series: 'up{job="vard-http", instance="n3"}', values: 1x4 0x16}
    alert_rule_test:
      - {alertname: VardMembersDown, eval_time: 2m, exp_alerts: []}
      - alertname: VardMembersDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: vard-http, severity: warning}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#a-member-is-down
              summary: 1 of the cluster's members cannot be scraped.
      - {alertname: VardInsufficientMembers, eval_time: 8m, exp_alerts: []}

  - name: two of three members down
    interval: 30s
    input_series:
      - {series: 'up{job="vard-http", instance="n1"}', values: 1x20}
      - {series: 'up{job="vard-http", instance="n2"}', values: 1x4 0x16}
      - {series: 'up{job="vard-http", instance="n3"}', values: 1x4 0x16}
      - {series: 'etcd_server_has_leader{job="vard-http", instance="n1"}', values: 1x5 0x15}
    alert_rule_test:
      - alertname: VardInsufficientMembers
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: vard-http, severity: critical}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#no-leader-or-no-quorum
              summary: "Too few members are up (1): no quorum, so no write succeeds."
      - alertname: VardNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: vard-http, instance: n1, severity: critical}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#no-leader-or-no-quorum
              summary: n1 has no leader.

  - name: a leader a minute
    interval: 1m
    input_series:
      - series: 'etcd_server_leader_changes_seen_total{job="vard-http", instance="n1"}'
        values: 1x10 2+1x20
    alert_rule_test:
      - {alertname: VardManyLeaderChanges, eval_time: 11m, exp_alerts: []}
      - alertname: VardManyLeaderChanges
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: vard-http, severity: warning}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#frequent-elections
              summary: "15 leader changes within 15 minutes."

  - name: a disk whose syncs take between one and two seconds
    interval: 1m
    input_series:
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="vard-http", instance="n1", le="1.024"}'
        values: 0x40
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="vard-http", instance="n1", le="2.048"}'
        values: 0+100x40
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="vard-http", instance="n1", le="+Inf"}'
        values: 0+100x40
    alert_rule_test:
      - {alertname: VardVerySlowFsync, eval_time: 5m, exp_alerts: []}
      - alertname: VardVerySlowFsync
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: vard-http, instance: n1, severity: critical}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#a-slow-disk
              summary: "The p99 fsync latency on n1 is 2.038s."

  - name: one quota is nearly reached, the other one has no limit
    interval: 1m
    input_series:
      - {series: 'vard_data_bytes{job="vard-http", instance="n1", api="v3"}', values: 950x10}
      - {series: 'vard_data_quota_bytes{job="vard-http", instance="n1", api="v3"}', values: 1000x10}
      - {series: 'vard_data_bytes{job="vard-http", instance="n1", api="v2"}', values: 950x10}
    alert_rule_test:
      - alertname: VardQuotaLow
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: vard-http, instance: n1, api: v3, severity: warning}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#out-of-space
              summary: "n1 holds 950B in v3, over 90% of its quota."

  - name: a member is left behind
    interval: 1m
    input_series:
      - {series: 'etcd_server_proposals_committed_total{job="vard-http", instance="n1"}', values: 0+10000x10}
      - {series: 'etcd_server_proposals_applied_total{job="vard-http", instance="n1"}', values: 0+10000x10}
      - {series: 'etcd_server_proposals_committed_total{job="vard-http", instance="n2"}', values: 0x10}
      - {series: 'etcd_server_proposals_applied_total{job="vard-http", instance="n2"}', values: 0x10}
    alert_rule_test:
      - alertname: VardLagging
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: vard-http, instance: n2, severity: warning}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#a-member-lags
              summary: n2 is 30000 entries behind the commit index.

  - name: one v3 request in five fails, which a busy v2 does not hide
    interval: 1m
    input_series:
      - {series: 'vard_requests_total{job="vard-http", instance="n1", api="v2"}', values: 0+6000x20}
      - {series: 'vard_requests_total{job="vard-http", instance="n1", api="v3"}', values: 0+60x20}
      - {series: 'vard_request_failures_total{job="vard-http", instance="n1", api="v2"}', values: 0x20}
      - {series: 'vard_request_failures_total{job="vard-http", instance="n1", api="v3"}', values: 0+12x20}
    alert_rule_test:
      - alertname: VardFailedRequests
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: vard-http, instance: n1, api: v3, severity: critical}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#requests-are-slow-or-fail
              summary: 20% of the v3 requests to n1 fail.

  - name: the backups of one member stop, and another member never had one
    interval: 1m
    input_series:
      - {series: 'vard_backup_age_seconds{job="vard-http", instance="n1"}', values: 0+60x150}
      - {series: 'vard_backup_age_seconds{job="vard-http", instance="n2"}', values: +Inf+0x150}
      - {series: 'vard_backup_interval_seconds{job="vard-http", instance="n1"}', values: 3600x150}
      - {series: 'vard_backup_interval_seconds{job="vard-http", instance="n2"}', values: 3600x150}
      - {series: 'vard_backup_failing{job="vard-http", instance="n1", reason=""}', values: 0x150}
      - {series: 'vard_backup_failing{job="vard-http", instance="n2", reason="full"}', values: 1x150}
    alert_rule_test:
      - alertname: VardBackupFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: vard-http, instance: n2, severity: warning}
            exp_annotations:
              runbook: docs/guides/troubleshooting.md#backups-fail
              summary: The scheduled backups of n2 fail.
    promql_expr_test:
      - expr: count(ALERTS{alertname="VardBackupOverdue", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: count(ALERTS{alertname="VardBackupOverdue", alertstate="firing"})
        eval_time: 140m
        exp_samples: [{labels: "{}", value: 2}]

  - name: all is well
    interval: 1m
    input_series:
      - {series: 'up{job="vard-http", instance="n1"}', values: 1x90}
      - {series: 'etcd_server_has_leader{job="vard-http", instance="n1"}', values: 1x90}
      - {series: 'etcd_server_leader_changes_seen_total{job="vard-http", instance="n1"}', values: 1x90}
      - {series: 'process_resident_memory_bytes{job="vard-http", instance="n1"}', values: 100000000x90}
      - {series: 'vard_disk_free_bytes{job="vard-http", instance="n1"}', values: 10000000000x90}
      - {series: 'vard_store_size_bytes{job="vard-http", instance="n1"}', values: 1000000x90}
      - {series: 'vard_nospace_alarm{job="vard-http", instance="n1"}', values: 0x90}
      - {series: 'vard_build_info{job="vard-http", instance="n1", version="0.1.0"}', values: 1x90}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 90m, exp_samples: []}
