# Alert rules for nodes that are scraped as the job `ringkv`.
groups:
  - name: ringkv
    rules:
      - alert: RingkvNodeDown
        expr: up{job="ringkv"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Start the node. `ringkv status` shows whether all keys still have their quorums."
          runbook: "docs/troubleshooting.md#a-node-is-down"

      - alert: RingkvNoNodeReady
        expr: absent(ringkv_ready == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node is ready"
          description: "Start the nodes that are down, or repair the network between them."
          runbook: "docs/troubleshooting.md#a-node-is-not-ready"

      - alert: RingkvNodeNotReady
        expr: ringkv_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "/health/ready says whether it is catching up, is very slow, or reaches too few nodes."
          runbook: "docs/troubleshooting.md#a-node-is-not-ready"

      - alert: RingkvQuorumFailures
        expr: sum without (outcome) (rate(ringkv_quorum_failures_total[1m])) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} fails commands for lack of a quorum"
          description: "`ringkv status` names the nodes that are missing."
          runbook: "docs/troubleshooting.md#requests-fail-for-lack-of-a-quorum"

      - alert: RingkvPeerUnreachable
        expr: ringkv_peer_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}"
          description: "If both nodes run, their logs say why the link fails."
          runbook: "docs/troubleshooting.md#two-nodes-cannot-reach-each-other"

      - alert: RingkvNodeSlow
        expr: ringkv_slow == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is slow because of its {{ $labels.cause }}"
          description: "Its own clients wait, and all do if another node fails. INFO ring shows its delays."
          runbook: "docs/troubleshooting.md#a-node-is-slow"

      - alert: RingkvLatencyHigh
        expr: sum without (cmd) (rate(redis_commands_latencies_usec_sum{job="ringkv"}[5m])) / sum without (cmd) (rate(redis_commands_latencies_usec_count[5m])) > 100000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Commands at {{ $labels.instance }} take over 100 ms on average"
          description: "`ringkv top` names the cause."
          runbook: "docs/top.md#troubles"

      - alert: RingkvReplicasLag
        expr: ringkv_peer_lag_seconds > 600 and ringkv_peer_up == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has long differed from {{ $labels.peer }}"
          description: "Reads with R = 1 may be stale. See INFO convergence."
          runbook: "docs/troubleshooting.md#replicas-differ"

      - alert: RingkvCertificateExpires
        expr: ringkv_tls_cert_expires_soon == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A TLS certificate of {{ $labels.instance }} expires soon"
          description: "New connections of clients and nodes will fail. Replace its file."
          runbook: "docs/tls.md#renewing-certificates"

      - alert: RingkvDiskSpaceLow
        expr: ringkv_disk_space_low == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has little free disk space"
          description: "The next snapshots may not fit. Free space, or enlarge the disk."
          runbook: "docs/troubleshooting.md#a-disk-is-full-slow-or-broken"

      - alert: RingkvFilesDamaged
        expr: ringkv_disk_damage_found > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damaged files at its start"
          description: "Its log names them. Check the disk."
          runbook: "docs/troubleshooting.md#a-disk-is-full-slow-or-broken"

      - alert: RingkvDiskUnwell
        expr: ringkv_disk_unwell == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a full, slow or broken disk"
          description: "The node does not count toward write quorums. See INFO persistence."
          runbook: "docs/troubleshooting.md#a-disk-is-full-slow-or-broken"

      - alert: RingkvSnapshotFailed
        expr: redis_rdb_last_bgsave_status{job="ringkv"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not write its last snapshot"
          description: "The log of the node says why."
          runbook: "docs/troubleshooting.md#a-disk-is-full-slow-or-broken"

      - alert: RingkvBackupMissing
        expr: min without (instance, pod) (ringkv_backup_missing) == 1
        for: 26h
        labels: { severity: warning }
        annotations:
          summary: "No scheduled backup has ever run"
          description: "Start one, or send CAPTURE REPORT NONE if none is wanted."
          runbook: "docs/backups.md#monitoring"

      - alert: RingkvBackupFailed
        expr: max without (instance, pod) (ringkv_last_backup_status) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The last scheduled backup has failed"
          description: "The log of its job says why. The earlier backups are whole."
          runbook: "docs/troubleshooting.md#a-backup-has-failed-or-is-too-old"

      - alert: RingkvBackupTooOld
        expr: min without (instance, pod) (ringkv_last_backup_age_seconds) > 26 * 3600
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The last good backup is more than a day old"
          description: "See whether its job still runs, and reaches the cluster."
          runbook: "docs/troubleshooting.md#a-backup-has-failed-or-is-too-old"

      - alert: RingkvContinuousBackupStopped
        expr: min without (instance, pod) (ringkv_last_backup_age_seconds - 3 * ringkv_backup_interval_seconds) > 300
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The continuous backup stores no moments"
          description: "See whether it still runs. Its log says why it fails."
          runbook: "docs/backups.md#when-something-fails"

      - alert: RingkvStandbyBehind
        expr: min without (instance, pod) (ringkv_standby_age_seconds) > 900
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The standby is more than 15 minutes behind"
          description: "See the logs of ringkv restore --follow and of the backup."
          runbook: "docs/backups.md#when-something-fails"

      # Without it, the series of the rules on backups and standbys could vanish unnoticed.
      - alert: RingkvBackupStateLost
        expr: max without (instance, pod) (ringkv_backup_state_kept) == 0 and max without (instance, pod) (max_over_time(ringkv_backup_state_kept[7d])) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has forgotten its backups, or that it was a standby"
          description: "All nodes have started without their files. Restore it, and start its backup or follower again, or send CAPTURE REPORT NONE."
          runbook: "docs/backups.md#when-something-fails"

      - alert: RingkvBackupShrunk
        expr: max without (instance, pod) (ringkv_last_backup_shrunk) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The data has dropped sharply between two backups"
          description: "The last backup before the drop is kept, and ringkv status names it."
          runbook: "docs/backups.md#after-a-sharp-drop"

      - alert: RingkvRestoreUnfinished
        expr: max without (instance, pod) (ringkv_restore_unfinished) == 1
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "A restore has begun and not ended"
          description: "The cluster is locked. If ringkv restore has stopped, repeat it."
          runbook: "docs/troubleshooting.md#a-restore-is-unfinished"

      - alert: RingkvMemoryNearLimit
        expr: redis_memory_used_dataset_bytes{job="ringkv"} / ringkv_memory_max_dataset_bytes > 0.9 and on (job, instance) redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of what maxmemory leaves for the keys"
          description: "Writes are refused at the limit. Raise it or delete keys."
          runbook: "docs/troubleshooting.md#memory-is-full"

      - alert: RingkvColdValuesNearLimit
        expr: ringkv_cold_bytes / (ringkv_cold_max_bytes > 0) > 0.9 and on (job, instance) redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of cold_bytes_max"
          description: "Writes are refused soon after that limit. Raise it or delete keys."
          runbook: "docs/troubleshooting.md#memory-is-full"

      - alert: RingkvMemoryFull
        expr: ringkv_memory_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is at its maxmemory and cannot evict"
          description: "Writes to its keys are refused. Raise the limit or delete keys."
          runbook: "docs/troubleshooting.md#memory-is-full"

      - alert: RingkvChangeRefused
        expr: ringkv_topology_refused == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Nodes cannot leave or join, because the keys would not fit"
          description: "Pods that are scaled away will stop all the same. Set their number back, or raise the limit of memory. `ringkv status` has the figures."
          runbook: "docs/troubleshooting.md#nodes-cannot-leave-or-join"

      - alert: RingkvClientsNearLimit
        expr: redis_connected_clients{job="ringkv"} / redis_max_clients > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has over 90% of maxclients"
          description: "Raise the limit, or find leaked connections with CLIENT LIST."
          runbook: "docs/troubleshooting.md#there-are-too-many-clients"

      - alert: RingkvClockOffset
        expr: abs(ringkv_peer_clock_offset_seconds) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} and {{ $labels.peer }} disagree about the time"
          description: "Keys expire early or late. Check the time synchronisation."
          runbook: "docs/troubleshooting.md#clocks-differ"
