# Prometheus alert rules for RaftKV. They expect one job for each cluster, with "raftkv" or "raft-kv" in its name.
# `promtool test rules alerts.test.yml` tests them.
groups:
  - name: raftkv
    rules:
      - alert: RaftKVNodeDown
        expr: up{job=~".*raft-?kv.*"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down. Start it, or check the network and Prometheus's token."
      - alert: RaftKVNodeUnreachable
        # A pod that is gone has no series `up`, but the other nodes miss it.
        expr: max by (job, peer) (raftkv_peer_connected) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "No node reaches {{ $labels.peer }}. Start it, or remove it from the cluster."
      - alert: RaftKVLinkBroken
        expr: >-
          raftkv_peer_relayed == 1
          or (raftkv_peer_connected == 0 and on (job, peer) raftkv_peer_connected == 1)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}, though others can. Check the network between them."
      - alert: RaftKVClusterGone
        # It ends a day after the last node was seen.
        expr: count by (job) (last_over_time(raftkv_ready[1d])) unless on (job) raftkv_ready
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus reaches no node of {{ $labels.job }}. Check the nodes and their discovery."
      - alert: RaftKVNodeNotReady
        expr: raftkv_ready == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready. Its /readyz has the reason."
      - alert: RaftKVShardsUnavailable
        expr: max by (job, state) (raftkv_shards_unavailable{state!="lagging"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Shards that cannot serve ({{ $labels.state }}): {{ $value }}. /readyz?verbose has the reasons."
      - alert: RaftKVShardsUnderReplicated
        expr: max by (job) (raftkv_shards_under_replicated) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shards that lack a replica: {{ $value }}. Stop no other node."
      - alert: RaftKVZoneLossNotSurvivable
        expr: max by (job, zone, kind) (raftkv_zone_groups_at_risk) > 0
        # The balancer gets time to spread the replicas.
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Groups ({{ $labels.kind }}) that would not survive the loss of zone {{ $labels.zone }}: {{ $value }}. raft-kv-client status names them, and says what to do."
      - alert: RaftKVReplicaLags
        # It has not applied what another replica had committed two minutes ago.
        expr: >-
          count by (job, instance) (raftkv_raft_applied_index
          < on (job, shard) group_left max by (job, shard) (raftkv_raft_commit_index offset 2m))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replicas on {{ $labels.instance }} that are minutes behind: {{ $value }}. Check its disk and network."
      - alert: RaftKVOperationsFail
        expr: >-
          sum by (job) (rate(raftkv_operation_errors_total{cause!~"invalid_argument|permission_denied|plugin_refused"}[5m]))
          > 0.01 * sum by (job) (rate(raftkv_operations_total[5m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "More than 1 % of the operations fail. raftkv_operation_errors_total has the causes."
      - alert: RaftKVPluginFails
        # The result `failed` is the plugin's own refusal of a command.
        expr: >-
          sum by (job, plugin, version) (rate(raftkv_plugin_commands_total{result!~"ok|failed"}[5m]))
          > 0.01 * sum by (job, plugin, version) (rate(raftkv_plugin_commands_total[5m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.plugin }} {{ $labels.version }} fails more than 1 % of its commands. Read its log, or roll it back."
      - alert: RaftKVQueueNearlyFull
        expr: raftkv_queue_bytes > 0.8 * raftkv_queue_limit_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} of {{ $labels.instance }} is nearly full. Reduce the load, or add nodes."
      - alert: RaftKVOverloaded
        expr: max_over_time(raftkv_server_overloaded[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses calls that would wait too long. Reduce the load, or add shards and nodes."
      - alert: RaftKVSlowDisk
        expr: histogram_quantile(0.99, rate(raftkv_raft_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One fsync in 100 takes over 100 ms on {{ $labels.instance }}. Check its disk."
      - alert: RaftKVDiskHangs
        expr: raftkv_storage_disk_hung == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a disk that does not answer. Check it, and stop no other node."
      - alert: RaftKVDiskFallsBehind
        expr: round(1000 * raftkv_storage_disk_sync_seconds) and raftkv_storage_disk_slow == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value }} ms to sync, so others lead its shards. Check its disk."
      - alert: RaftKVDiskFillsUp
        expr: predict_linear(raftkv_storage_disk_room_bytes[1h], 6 * 3600) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will refuse writes within 6 hours. Make room, or move replicas."
      - alert: RaftKVDiskNearlyFull
        expr: raftkv_storage_disk_nearly_full == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a nearly full disk: it counts as down, or its shards refuse writes. Make room, or move replicas."
      - alert: RaftKVKeyspaceOverQuota
        expr: max by (job, keyspace) (raftkv_keyspace_full) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The keyspace {{ $labels.keyspace }} refuses writes. Delete data, or raise its quota."
      - alert: RaftKVTimersLate
        expr: max by (job, keyspace) (raftkv_timer_lateness_seconds) > 30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Timers of the keyspace {{ $labels.keyspace }} are late. See `timer list` and `plugin logs`."
      - alert: RaftKVTimersWaitForRoom
        expr: sum by (job, reason) (increase(raftkv_wake_delays_total{reason=~"quota|disk"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Timers wait for room ({{ $labels.reason }}). Delete data, or add room."
      - alert: RaftKVTimersParked
        expr: sum by (job) (increase(raftkv_timers_parked_total[1h])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Timers keep failing, and are parked. See `timer list --parked`, then retry or drop them."
      - alert: RaftKVMessagesLate
        expr: max by (job, keyspace) (raftkv_outbox_oldest_age_seconds) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Messages of the keyspace {{ $labels.keyspace }} have waited for over 5 minutes. `status` and `outbox list` say why."
      - alert: RaftKVDeadLetters
        expr: sum by (job, keyspace) (raftkv_outbox_dead_letters) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The keyspace {{ $labels.keyspace }} has dead letters. See `outbox list --dead`, then retry or drop them."
      - alert: RaftKVRunsHeld
        expr: sum by (job, keyspace) (raftkv_workflow_held_runs) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Workflow runs of the keyspace {{ $labels.keyspace }} cannot go on. `workflow list --status held` says why: deploy a fix, or roll back."
      - alert: RaftKVSlotsLocked
        expr: max by (job, keyspace) (raftkv_transaction_oldest_lock_age_seconds) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Slots of the keyspace {{ $labels.keyspace }} have stayed locked, and their keys wait. `shard locks` says for what."
      - alert: RaftKVClockSkew
        expr: abs(raftkv_clock_offset_seconds) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value }} s. Check its time service."
      - alert: RaftKVOperationStuck
        expr: max by (job) (raftkv_operations_stuck) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A cluster operation makes no progress. `raft-kv-client operation list` says what it waits for."
      - alert: RaftKVUsersFileStale
        expr: raftkv_auth_file_stale == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its users file, so revocations are not in force. Its log has the fault."
      - alert: RaftKVEndpointsFileStale
        expr: raftkv_endpoints_file_stale == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its endpoints file, and would not start with it. Its log has the fault."
      - alert: RaftKVWebFileStale
        expr: raftkv_web_file_stale == 1 or increase(raftkv_web_key_failures_total[5m]) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its web file or fetch the keys of an issuer. Its log has the fault."
      - alert: RaftKVStaleAccess
        expr: max by (job) (raftkv_auth_unconfirmed_nodes) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A node has not confirmed the last change of users or grants, and may allow what was revoked. `raft-kv-client status` names it."
      - alert: RaftKVNodesDiffer
        # Only the leader of meta has the series, and a new leader takes some seconds to report it.
        expr: max by (job, node_id, entry) (max_over_time(raftkv_differences[1m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.entry }} differs on {{ $labels.node_id }}. Run `raft-kv-client status`, and see docs/operate/differences.md."
      - alert: RaftKVCertificateExpires
        expr: min by (job, instance) (raftkv_tls_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days, which cuts the node off. Renew it."
      - alert: RaftKVCertificatesStale
        expr: rate(raftkv_tls_reload_failures_total[3m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses its new TLS files, so revocations are not in force. Its log has the fault."
      - alert: RaftKVAuditLinesDropped
        expr: increase(raftkv_audit_dropped_lines_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The audit log of {{ $labels.instance }} is incomplete. Check its disk, and look for a flood of refused calls."
      - alert: RaftKVMachinePaused
        expr: raftkv_boot_clock_slow == 1
        labels: { severity: warning }
        annotations:
          summary: "The time since boot fell behind on {{ $labels.instance }}. If its machine is migrated or suspended, set lease-reads = false."
