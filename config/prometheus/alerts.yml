# These alerts adapt etcd's monitoring mixin to the metrics of vard_http. The annotation `runbook`
# names the section of the manual that says how to respond.
groups:
  - name: vard-http
    rules:
      - alert: VardMembersDown
        expr: sum without (instance) (up{job="vard-http"} == bool 0) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-member-is-down
          summary: "{{ $value }} of the cluster's members cannot be scraped."

      - alert: VardInsufficientMembers
        expr: >
          sum without (instance) (up{job="vard-http"} == bool 1)
            < (count without (instance) (up{job="vard-http"}) + 1) / 2
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#no-leader-or-no-quorum
          summary: "Too few members are up ({{ $value }}): no quorum, so no write succeeds."

      - alert: VardNoLeader
        expr: etcd_server_has_leader{job="vard-http"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#no-leader-or-no-quorum
          summary: "{{ $labels.instance }} has no leader."

      - alert: VardManyLeaderChanges
        expr: >
          increase((max without (instance) (vard_elections_seen_total{job="vard-http"}
              or etcd_server_leader_changes_seen_total{job="vard-http"})
            or 0 * absent(etcd_server_leader_changes_seen_total{job="vard-http"}))[15m:1m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#frequent-elections
          summary: "{{ $value }} leader changes within 15 minutes."

      - alert: VardSlowPeers
        expr: >
          histogram_quantile(0.99,
            sum without (instance) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job="vard-http"}[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#members-cannot-reach-each-other
          summary: "The p99 round-trip time to {{ $labels.To }} is {{ $value | humanizeDuration }}."

      - alert: VardLostMessages
        expr: rate(etcd_network_peer_sent_failures_total{job="vard-http"}[2m]) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#members-cannot-reach-each-other
          summary: "{{ $labels.instance }} cannot send to {{ $labels.To }}."

      - alert: VardLagging
        expr: >
          (max without (instance) (etcd_server_proposals_committed_total{job="vard-http"})
            - on (job) group_right () etcd_server_proposals_applied_total{job="vard-http"}) > 5000
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-member-lags
          summary: "{{ $labels.instance }} is {{ $value }} entries behind the commit index."

      - alert: VardFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job="vard-http"}[15m]) > 0.01
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#frequent-elections
          summary: "Proposals fail on {{ $labels.instance }}: {{ $value }} per second."

      - alert: VardPendingProposals
        expr: >
          etcd_server_proposals_pending{job="vard-http"} > 1000
            or vard_v3_pending_writes{job="vard-http"} > 1000
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#requests-are-slow-or-fail
          summary: "{{ $value }} writes are pending on {{ $labels.instance }}."

      - alert: VardSlowFsync
        expr: >
          histogram_quantile(0.99,
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="vard-http"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-slow-disk
          summary: "The p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}."

      - alert: VardVerySlowFsync
        expr: >
          histogram_quantile(0.99,
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="vard-http"}[5m])) > 1
        for: 10m
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-slow-disk
          summary: "The p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}."

      - alert: VardDiskHangs
        expr: vard_disk_stalled_seconds{job="vard-http"} > 2
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-slow-disk
          summary: "The disk of {{ $labels.instance }} has not completed a write for {{ $value | humanizeDuration }}."

      - alert: VardSlowCheckpoints
        expr: >
          histogram_quantile(0.99,
            rate(vard_checkpoint_duration_seconds_bucket{job="vard-http"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-slow-disk
          summary: "The p99 database checkpoint time on {{ $labels.instance }} is {{ $value | humanizeDuration }}."

      - alert: VardFailedRequests
        expr: >
          rate(vard_request_failures_total{job="vard-http"}[5m])
            / rate(vard_requests_total{job="vard-http"}[5m]) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#requests-are-slow-or-fail
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.api }} requests to {{ $labels.instance }} fail."

      - alert: VardSlowRequests
        expr: >
          histogram_quantile(0.99,
            rate(vard_request_duration_seconds_bucket{job="vard-http"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#requests-are-slow-or-fail
          summary: "The p99 latency of {{ $labels.api }} on {{ $labels.instance }} is {{ $value | humanizeDuration }}."

      - alert: VardNoSpace
        expr: >
          vard_nospace_cause{job="vard-http"} == 1
            or ignoring (cause) vard_nospace_alarm{job="vard-http"} == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#out-of-space
          summary: "{{ $labels.instance }} rejects writes for lack of space{{ with $labels.cause }} ({{ . }}){{ end }}."

      - alert: VardCorrupt
        expr: max by (member) (vard_corrupt_alarm{job="vard-http"}) == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#members-whose-data-differ
          summary: "The v3 data of member {{ $labels.member }} differs from the others': v3 writes are rejected."

      - alert: VardQuotaLow
        # With --quota-mode=recover, old revisions are meant to fill v3's quota.
        expr: >
          vard_data_bytes{job="vard-http"} > 0.9 * vard_data_quota_bytes{job="vard-http"}
            unless (vard_data_bytes{job="vard-http", api="v3"}
              and ignoring (api, limit) vard_live_data_ratio{job="vard-http"})
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#out-of-space
          summary: "{{ $labels.instance }} holds {{ $value | humanize1024 }}B in {{ $labels.api }}, over 90% of its quota."

      # It has no `for`, because the label `client` can change with every scrape.
      - alert: VardStoreFilling
        expr: vard_live_data_seconds_left{job="vard-http"} > 0
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#out-of-space
          summary: "A client fills the {{ $labels.limit }} of {{ $labels.instance }}. Time left: {{ $value | humanizeDuration }}. Run `vardctl check` to see where."

      - alert: VardGrowthRejected
        expr: vard_live_data_seconds_left{job="vard-http"} == 0
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#out-of-space
          summary: "{{ $labels.instance }} rejects growth in a prefix that has filled its {{ $labels.limit }}. Run `vardctl check` to see which."

      # It has no `for`, because one client can fill the rest within a minute.
      - alert: VardKeyMemoryLow
        expr: vard_key_memory_ratio{job="vard-http"} >= 0.75
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#out-of-space
          summary: "The keys of {{ $labels.instance }} take {{ $value | humanizePercentage }} of the memory for keys."

      - alert: VardDiskLow
        expr: >
          vard_disk_free_bytes{job="vard-http"}
            < 134217728 + 3 * vard_store_size_bytes{job="vard-http"}
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#out-of-space
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left."

      - alert: VardBackupOverdue
        expr: >
          vard_backup_age_seconds{job="vard-http"}
            > 2 * vard_backup_interval_seconds{job="vard-http"}
        for: 15m
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#backups-fail
          summary: "{{ $labels.instance }} has no good backup from the last two backup intervals."

      - alert: VardBackupBehind
        expr: >
          vard_backup_age_seconds{job="vard-http"} > 10
            and vard_backup_continuous{job="vard-http"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#backups-fail
          summary: "The continuous backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind."

      - alert: VardBackupFailing
        expr: max without (reason) (vard_backup_failing{job="vard-http"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#backups-fail
          summary: "The scheduled backups of {{ $labels.instance }} fail."

      - alert: VardBackupLimited
        expr: vard_backup_limited_to{job="vard-http"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#backups-fail
          summary: "The disk of {{ $labels.instance }} has room for only {{ $value }} of its backups."

      - alert: VardBackupForeign
        expr: vard_backup_foreign_files{job="vard-http"} > 0
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#backups-fail
          summary: "A clone of {{ $labels.instance }} has written backups under its name."

      - alert: VardStandbyStopped
        expr: vard_standby_state{job="vard-http", state="stopped"} == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-standby-does-not-follow
          summary: "The standby {{ $labels.instance }} differs from its source, and has stopped following."

      - alert: VardStandbyFailing
        expr: max without (reason) (vard_standby_failing{job="vard-http"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-standby-does-not-follow
          summary: "The standby {{ $labels.instance }} lags, is not verified, or cannot reach its source."

      - alert: VardTakeoverUnfinished
        expr: max without (state) (vard_standby_state{job="vard-http", state=~"fencing|drained|aborting"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-standby-does-not-follow
          summary: "The source of {{ $labels.instance }} is fenced, and rejects writes."

      - alert: VardOldSourceServes
        expr: vard_standby_old_source_serves{job="vard-http"} == 1
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-standby-does-not-follow
          summary: "The cluster that {{ $labels.instance }} has replaced serves again."

      - alert: VardMemoryGrows
        expr: >
          process_resident_memory_bytes{job="vard-http"}
            > 1.5 * process_resident_memory_bytes{job="vard-http"} offset 1h + 268435456
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#memory-or-open-files-run-out
          summary: "The memory of {{ $labels.instance }} grew by half within an hour."

      - alert: VardFewFileDescriptors
        expr: process_open_fds{job="vard-http"} / process_max_fds{job="vard-http"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#memory-or-open-files-run-out
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open file limit."

      - alert: VardClientAtShare
        expr: vard_client_share_reached{job="vard-http"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#a-client-has-reached-its-share
          summary: "A client has reached its share of {{ $labels.budget }} on {{ $labels.instance }}. Run `vardctl check` to see which."

      - alert: VardMixedVersions
        expr: count without (instance, version) (count without (instance) (vard_build_info{job="vard-http"})) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#versions-differ
          summary: "The members run {{ $value }} versions of vard_http."

      - alert: VardCertificateExpiresSoon
        expr: vard_certificate_expires_in_seconds{job="vard-http"} < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: docs/guides/troubleshooting.md#certificate-errors
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} has less than 30 days left."

      - alert: VardCertificateExpiresVerySoon
        expr: vard_certificate_expires_in_seconds{job="vard-http"} < 7 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          runbook: docs/guides/troubleshooting.md#certificate-errors
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} has less than 7 days left."
