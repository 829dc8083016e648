# Each rule fires for its fault, and neither too early nor for the harmless series beside it.
rule_files: [alerts.yml]
tests:
  - name: a node that is down, and not one that restarts
    interval: 1m
    input_series:
      - { series: 'up{job="raftkv", instance="a"}', values: 0x30 }
      - { series: 'up{job="raftkv", instance="b"}', values: 1x17 0 1x10 }
    alert_rule_test:
      - { alertname: RaftKVNodeDown, eval_time: 0m }
      - alertname: RaftKVNodeDown
        eval_time: 18m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "a is down. Start it, or check the network and Prometheus's token."
  - name: a job that is named after the Kubernetes manifest
    interval: 1m
    input_series:
      - { series: 'up{job="kv/raft-kv", instance="a"}', values: 0x30 }
      - { series: 'up{job="other", instance="b"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVNodeDown, eval_time: 0m }
      - alertname: RaftKVNodeDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: kv/raft-kv, instance: a, severity: warning }
            exp_annotations:
              summary: "a is down. Start it, or check the network and Prometheus's token."
  - name: a pod that is gone, and not one that a single node misses
    interval: 1m
    input_series:
      - { series: 'raftkv_peer_connected{job="raft-kv", instance="a", peer="c"}', values: 1x5 0x25 }
      - { series: 'raftkv_peer_connected{job="raft-kv", instance="a", peer="d"}', values: 0x30 }
      - { series: 'raftkv_peer_connected{job="raft-kv", instance="b", peer="d"}', values: 1x30 }
    alert_rule_test:
      - { alertname: RaftKVNodeUnreachable, eval_time: 0m }
      - alertname: RaftKVNodeUnreachable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raft-kv, peer: c, severity: warning }
            exp_annotations:
              summary: "No node reaches c. Start it, or remove it from the cluster."
  - name: links that are broken, and not those to a dead node
    interval: 1m
    input_series:
      - { series: 'raftkv_peer_relayed{job="raftkv", instance="a", peer="b"}', values: 1x30 }
      - { series: 'raftkv_peer_connected{job="raftkv", instance="a", peer="c"}', values: 0x30 }
      - { series: 'raftkv_peer_connected{job="raftkv", instance="a", peer="d"}', values: 0x30 }
      - { series: 'raftkv_peer_connected{job="raftkv", instance="b", peer="d"}', values: 1x30 }
    alert_rule_test:
      - { alertname: RaftKVLinkBroken, eval_time: 0m }
      - alertname: RaftKVLinkBroken
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, peer: b, severity: warning }
            exp_annotations:
              summary: "a cannot reach b, though others can. Check the network between them."
          - exp_labels: { job: raftkv, instance: a, peer: d, severity: warning }
            exp_annotations:
              summary: "a cannot reach d, though others can. Check the network between them."
  - name: a disk that hangs, and one that is slower than the others
    interval: 1m
    input_series:
      - { series: 'raftkv_storage_disk_hung{job="raftkv", instance="a"}', values: 1x30 }
      - { series: 'raftkv_storage_disk_hung{job="raftkv", instance="b"}', values: 0x30 }
      - { series: 'raftkv_storage_disk_slow{job="raftkv", instance="a"}', values: 0x30 }
      - { series: 'raftkv_storage_disk_slow{job="raftkv", instance="b"}', values: 1x30 }
      - { series: 'raftkv_storage_disk_sync_seconds{job="raftkv", instance="a"}', values: 0.001x30 }
      - { series: 'raftkv_storage_disk_sync_seconds{job="raftkv", instance="b"}', values: 0.15x30 }
    alert_rule_test:
      - { alertname: RaftKVDiskHangs, eval_time: 0m }
      - { alertname: RaftKVDiskFallsBehind, eval_time: 0m }
      - alertname: RaftKVDiskHangs
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: critical }
            exp_annotations:
              summary: "a has a disk that does not answer. Check it, and stop no other node."
      - alertname: RaftKVDiskFallsBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: b, severity: warning }
            exp_annotations:
              summary: "b takes 150 ms to sync, so others lead its shards. Check its disk."
  - name: all pods are gone, and not one that has a new address
    interval: 1m
    input_series:
      - { series: 'raftkv_ready{job="raft-kv", instance="a"}', values: 1x5 stale }
      - { series: 'raftkv_ready{job="raftkv", instance="a"}', values: 1x5 stale }
      - { series: 'raftkv_ready{job="raftkv", instance="b"}', values: _x6 1x25 }
    alert_rule_test:
      - { alertname: RaftKVClusterGone, eval_time: 0m }
      - alertname: RaftKVClusterGone
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raft-kv, severity: critical }
            exp_annotations:
              summary: "Prometheus reaches no node of raft-kv. Check the nodes and their discovery."
  - name: a node that stays unready
    interval: 1m
    input_series:
      - { series: 'raftkv_ready{job="raftkv", instance="a"}', values: 0x30 }
      - { series: 'raftkv_ready{job="raftkv", instance="b"}', values: 1x30 }
    alert_rule_test:
      - { alertname: RaftKVNodeNotReady, eval_time: 0m }
      - alertname: RaftKVNodeNotReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "a is not ready. Its /readyz has the reason."
  - name: shards without a leader, once for the cluster
    interval: 1m
    input_series:
      - { series: 'raftkv_shards_unavailable{job="raftkv", instance="a", state="no_leader"}', values: 2x30 }
      - { series: 'raftkv_shards_unavailable{job="raftkv", instance="b", state="no_leader"}', values: 2x30 }
      - { series: 'raftkv_shards_unavailable{job="raftkv", instance="a", state="frozen"}', values: 0x19 1 }
      - { series: 'raftkv_shards_unavailable{job="raftkv", instance="a", state="lagging"}', values: 3x30 }
    alert_rule_test:
      - { alertname: RaftKVShardsUnavailable, eval_time: 0m }
      - alertname: RaftKVShardsUnavailable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, state: no_leader, severity: critical }
            exp_annotations:
              summary: "Shards that cannot serve (no_leader): 2. /readyz?verbose has the reasons."
  - name: shards that lack a replica
    interval: 1m
    input_series:
      - { series: 'raftkv_shards_under_replicated{job="raftkv", instance="a"}', values: 4x30 }
      - { series: 'raftkv_shards_under_replicated{job="raftkv", instance="b"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVShardsUnderReplicated, eval_time: 9m }
      - alertname: RaftKVShardsUnderReplicated
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, severity: warning }
            exp_annotations:
              summary: "Shards that lack a replica: 4. Stop no other node."
  - name: groups that depend on a zone, and not those that the balancer spreads in time
    interval: 1m
    input_series:
      - { series: 'raftkv_zone_groups_at_risk{job="raftkv", instance="a", zone="east", kind="shard"}', values: 4x40 }
      - { series: 'raftkv_zone_groups_at_risk{job="raftkv", instance="b", zone="east", kind="shard"}', values: 4x40 }
      - { series: 'raftkv_zone_groups_at_risk{job="raftkv", instance="a", zone="east", kind="meta"}', values: 0x40 }
      - { series: 'raftkv_zone_groups_at_risk{job="raftkv", instance="a", zone="west", kind="shard"}', values: 9x20 0x20 }
      - { series: 'raftkv_zone_groups_at_risk{job="raftkv", instance="a", zone="west", kind="meta"}', values: 1x40 }
    alert_rule_test:
      - { alertname: RaftKVZoneLossNotSurvivable, eval_time: 29m }
      - alertname: RaftKVZoneLossNotSurvivable
        eval_time: 35m
        exp_alerts:
          - exp_labels: { job: raftkv, zone: east, kind: shard, severity: warning }
            exp_annotations:
              summary: "Groups (shard) that would not survive the loss of zone east: 4. raft-kv-client status names them, and says what to do."
          - exp_labels: { job: raftkv, zone: west, kind: meta, severity: warning }
            exp_annotations:
              summary: "Groups (meta) that would not survive the loss of zone west: 1. raft-kv-client status names them, and says what to do."
  - name: a replica that stands still, and not one that is a moment behind
    interval: 1m
    input_series:
      - { series: 'raftkv_raft_commit_index{job="raftkv", instance="c", shard="s"}', values: 1000+100x30 }
      - { series: 'raftkv_raft_applied_index{job="raftkv", instance="b", shard="s"}', values: 950+100x30 }
      - { series: 'raftkv_raft_applied_index{job="raftkv", instance="a", shard="s"}', values: 1000x30 }
    alert_rule_test:
      - { alertname: RaftKVReplicaLags, eval_time: 0m }
      - alertname: RaftKVReplicaLags
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "Replicas on a that are minutes behind: 1. Check its disk and network."
  - name: failures, and not the clients' mistakes
    interval: 1m
    input_series:
      - { series: 'raftkv_operations_total{job="raftkv", instance="a"}', values: 0+1000x30 }
      - { series: 'raftkv_operation_errors_total{job="raftkv", instance="a", cause="plugin_refused"}', values: 0+500x30 }
      - { series: 'raftkv_operation_errors_total{job="raftkv", instance="a", cause="not_leader"}', values: 0x10 20+20x20 }
    alert_rule_test:
      - { alertname: RaftKVOperationsFail, eval_time: 10m }
      - alertname: RaftKVOperationsFail
        eval_time: 25m
        exp_alerts:
          - exp_labels: { job: raftkv, severity: critical }
            exp_annotations:
              summary: "More than 1 % of the operations fail. raftkv_operation_errors_total has the causes."
  - name: a version that panics, and not one that refuses commands
    interval: 1m
    input_series:
      - { series: 'raftkv_plugin_commands_total{job="raftkv", instance="a", plugin="p", version="2.0.0", result="panic"}', values: 0+10x30 }
      - { series: 'raftkv_plugin_commands_total{job="raftkv", instance="a", plugin="p", version="2.0.0", result="ok"}', values: 0+90x30 }
      - { series: 'raftkv_plugin_commands_total{job="raftkv", instance="a", plugin="p", version="1.0.0", result="failed"}', values: 0+90x30 }
    alert_rule_test:
      - { alertname: RaftKVPluginFails, eval_time: 0m }
      - alertname: RaftKVPluginFails
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, plugin: p, version: 2.0.0, severity: critical }
            exp_annotations:
              summary: "p 2.0.0 fails more than 1 % of its commands. Read its log, or roll it back."
  - name: a queue near its limit
    interval: 1m
    input_series:
      - { series: 'raftkv_queue_bytes{job="raftkv", instance="a", queue="requests"}', values: 90x30 }
      - { series: 'raftkv_queue_limit_bytes{job="raftkv", instance="a", queue="requests"}', values: 100x30 }
      - { series: 'raftkv_queue_bytes{job="raftkv", instance="a", queue="answers"}', values: 90x30 }
      - { series: 'raftkv_queue_limit_bytes{job="raftkv", instance="a", queue="answers"}', values: 200x30 }
    alert_rule_test:
      - { alertname: RaftKVQueueNearlyFull, eval_time: 0m }
      - alertname: RaftKVQueueNearlyFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, queue: requests, severity: warning }
            exp_annotations:
              summary: "The queue requests of a is nearly full. Reduce the load, or add nodes."
  - name: overload, and not a short one
    interval: 1m
    input_series:
      - { series: 'raftkv_server_overloaded{job="raftkv", instance="a"}', values: 1x30 }
      - { series: 'raftkv_server_overloaded{job="raftkv", instance="b"}', values: 0x17 1 0x10 }
    alert_rule_test:
      - { alertname: RaftKVOverloaded, eval_time: 0m }
      - alertname: RaftKVOverloaded
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "a refuses calls that would wait too long. Reduce the load, or add shards and nodes."
  - name: slow fsyncs
    interval: 1m
    input_series:
      - { series: 'raftkv_raft_fsync_duration_seconds_bucket{job="raftkv", instance="a", le="0.1"}', values: 0+90x30 }
      - { series: 'raftkv_raft_fsync_duration_seconds_bucket{job="raftkv", instance="a", le="1"}', values: 0+100x30 }
      - { series: 'raftkv_raft_fsync_duration_seconds_bucket{job="raftkv", instance="a", le="+Inf"}', values: 0+100x30 }
      - { series: 'raftkv_raft_fsync_duration_seconds_bucket{job="raftkv", instance="b", le="0.1"}', values: 0+100x30 }
      - { series: 'raftkv_raft_fsync_duration_seconds_bucket{job="raftkv", instance="b", le="+Inf"}', values: 0+100x30 }
    alert_rule_test:
      - { alertname: RaftKVSlowDisk, eval_time: 0m }
      - alertname: RaftKVSlowDisk
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "One fsync in 100 takes over 100 ms on a. Check its disk."
  - name: a disk that will be full soon
    interval: 1m
    input_series:
      - { series: 'raftkv_storage_disk_room_bytes{job="raftkv", instance="a"}', values: 3000-10x60 }
      - { series: 'raftkv_storage_disk_room_bytes{job="raftkv", instance="b"}', values: 3000-1x60 }
    alert_rule_test:
      - { alertname: RaftKVDiskFillsUp, eval_time: 20m }
      - alertname: RaftKVDiskFillsUp
        eval_time: 50m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "a will refuse writes within 6 hours. Make room, or move replicas."
  - name: a full disk
    interval: 1m
    input_series:
      - { series: 'raftkv_storage_disk_nearly_full{job="raftkv", instance="a"}', values: 0x19 1 }
      - { series: 'raftkv_storage_disk_nearly_full{job="raftkv", instance="b"}', values: 0x20 }
    alert_rule_test:
      - { alertname: RaftKVDiskNearlyFull, eval_time: 19m }
      - alertname: RaftKVDiskNearlyFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: critical }
            exp_annotations:
              summary: "a has a nearly full disk: it counts as down, or its shards refuse writes. Make room, or move replicas."
  - name: a keyspace over its quota
    interval: 1m
    input_series:
      - { series: 'raftkv_keyspace_full{job="raftkv", instance="a", keyspace="jobs"}', values: 1x30 }
      - { series: 'raftkv_keyspace_full{job="raftkv", instance="a", keyspace="default"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVKeyspaceOverQuota, eval_time: 0m }
      - alertname: RaftKVKeyspaceOverQuota
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, keyspace: jobs, severity: warning }
            exp_annotations:
              summary: "The keyspace jobs refuses writes. Delete data, or raise its quota."
  - name: late and parked timers
    interval: 1m
    input_series:
      - { series: 'raftkv_timer_lateness_seconds{job="raftkv", instance="a", keyspace="jobs"}', values: 0+60x30 }
      - { series: 'raftkv_timer_lateness_seconds{job="raftkv", instance="a", keyspace="default"}', values: 2x30 }
      - { series: 'raftkv_timers_parked_total{job="raftkv", instance="a"}', values: 0x10 3x20 }
      - { series: 'raftkv_wake_delays_total{job="raftkv", instance="a", reason="quota"}', values: 0+4x30 }
      - { series: 'raftkv_wake_delays_total{job="raftkv", instance="a", reason="budget"}', values: 0+4x30 }
    alert_rule_test:
      - { alertname: RaftKVTimersWaitForRoom, eval_time: 3m }
      - alertname: RaftKVTimersWaitForRoom
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, reason: quota, severity: warning }
            exp_annotations:
              summary: "Timers wait for room (quota). Delete data, or add room."
      - { alertname: RaftKVTimersLate, eval_time: 3m }
      - { alertname: RaftKVTimersParked, eval_time: 3m }
      - alertname: RaftKVTimersLate
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, keyspace: jobs, severity: warning }
            exp_annotations:
              summary: "Timers of the keyspace jobs are late. See `timer list` and `plugin logs`."
      - alertname: RaftKVTimersParked
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, severity: warning }
            exp_annotations:
              summary: "Timers keep failing, and are parked. See `timer list --parked`, then retry or drop them."
  - name: late messages and dead letters
    interval: 1m
    input_series:
      - { series: 'raftkv_outbox_oldest_age_seconds{job="raftkv", instance="a", keyspace="shop"}', values: 0+60x20 0x10 }
      - { series: 'raftkv_outbox_oldest_age_seconds{job="raftkv", instance="a", keyspace="busy"}', values: 2x30 }
      - { series: 'raftkv_outbox_dead_letters{job="raftkv", instance="a", keyspace="shop"}', values: 0x10 3x10 0x10 }
      - { series: 'raftkv_outbox_dead_letters{job="raftkv", instance="b", keyspace="shop"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVMessagesLate, eval_time: 4m }
      - alertname: RaftKVMessagesLate
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: raftkv, keyspace: shop, severity: warning }
            exp_annotations:
              summary: "Messages of the keyspace shop have waited for over 5 minutes. `status` and `outbox list` say why."
      - { alertname: RaftKVMessagesLate, eval_time: 25m }
      - { alertname: RaftKVDeadLetters, eval_time: 4m }
      - alertname: RaftKVDeadLetters
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: raftkv, keyspace: shop, severity: warning }
            exp_annotations:
              summary: "The keyspace shop has dead letters. See `outbox list --dead`, then retry or drop them."
      - { alertname: RaftKVDeadLetters, eval_time: 25m }
  - name: held runs
    interval: 1m
    input_series:
      - { series: 'raftkv_workflow_held_runs{job="raftkv", instance="a", keyspace="shop"}', values: 0x10 30x10 0x10 }
      - { series: 'raftkv_workflow_held_runs{job="raftkv", instance="b", keyspace="shop"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVRunsHeld, eval_time: 4m }
      - alertname: RaftKVRunsHeld
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: raftkv, keyspace: shop, severity: warning }
            exp_annotations:
              summary: "Workflow runs of the keyspace shop cannot go on. `workflow list --status held` says why: deploy a fix, or roll back."
      - { alertname: RaftKVRunsHeld, eval_time: 25m }
  - name: a lock that stays
    interval: 1m
    input_series:
      - { series: 'raftkv_transaction_oldest_lock_age_seconds{job="raftkv", instance="a", keyspace="bank"}', values: 0+60x10 0x10 }
      - { series: 'raftkv_transaction_oldest_lock_age_seconds{job="raftkv", instance="a", keyspace="busy"}', values: 1x20 }
    alert_rule_test:
      - alertname: RaftKVSlotsLocked
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: raftkv, keyspace: bank, severity: warning }
            exp_annotations:
              summary: "Slots of the keyspace bank have stayed locked, and their keys wait. `shard locks` says for what."
      - { alertname: RaftKVSlotsLocked, eval_time: 15m }
  - name: a clock that is behind
    interval: 1m
    input_series:
      - { series: 'raftkv_clock_offset_seconds{job="raftkv", instance="a"}', values: -2x30 }
      - { series: 'raftkv_clock_offset_seconds{job="raftkv", instance="b"}', values: 0.1x30 }
    alert_rule_test:
      - { alertname: RaftKVClockSkew, eval_time: 0m }
      - alertname: RaftKVClockSkew
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "The clock of a is off by 2 s. Check its time service."
  - name: an operation that stays stuck while its driver changes
    interval: 1m
    input_series:
      - { series: 'raftkv_operations_stuck{job="raftkv", instance="a"}', values: 0x6 1x7 0x10 }
      - { series: 'raftkv_operations_stuck{job="raftkv", instance="b"}', values: 0x14 1x10 }
    alert_rule_test:
      - { alertname: RaftKVOperationStuck, eval_time: 15m }
      - alertname: RaftKVOperationStuck
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, severity: warning }
            exp_annotations:
              summary: "A cluster operation makes no progress. `raft-kv-client operation list` says what it waits for."
  - name: a users file that cannot be used
    interval: 1m
    input_series:
      - { series: 'raftkv_auth_file_stale{job="raftkv", instance="a"}', values: 1x30 }
      - { series: 'raftkv_auth_file_stale{job="raftkv", instance="b"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVUsersFileStale, eval_time: 0m }
      - alertname: RaftKVUsersFileStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "a cannot use its users file, so revocations are not in force. Its log has the fault."
  - name: an endpoints file that cannot be used
    interval: 1m
    input_series:
      - { series: 'raftkv_endpoints_file_stale{job="raftkv", instance="a"}', values: 1x30 }
      - { series: 'raftkv_endpoints_file_stale{job="raftkv", instance="b"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVEndpointsFileStale, eval_time: 0m }
      - alertname: RaftKVEndpointsFileStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "a cannot use its endpoints file, and would not start with it. Its log has the fault."
  - name: a revocation that a node confirms late
    interval: 1m
    input_series:
      - { series: 'raftkv_auth_unconfirmed_nodes{job="raftkv", instance="a"}', values: 1x10 0x10 }
      - { series: 'raftkv_auth_unconfirmed_nodes{job="raftkv", instance="b"}', values: 0x20 }
    alert_rule_test:
      - { alertname: RaftKVStaleAccess, eval_time: 4m }
      - alertname: RaftKVStaleAccess
        eval_time: 6m
        exp_alerts:
          - exp_labels: { job: raftkv, severity: warning }
            exp_annotations:
              summary: "A node has not confirmed the last change of users or grants, and may allow what was revoked. `raft-kv-client status` names it."
      - { alertname: RaftKVStaleAccess, eval_time: 12m }
  - name: a difference that outlasts a change of leader, and one that is corrected
    interval: 30s
    input_series:
      - { series: 'raftkv_differences{job="raftkv", instance="a", entry="users.shop", node_id="node3"}', values: 1x10 stale }
      - { series: 'raftkv_differences{job="raftkv", instance="b", entry="users.shop", node_id="node3"}', values: _x11 1x30 }
      - { series: 'raftkv_differences{job="raftkv", instance="a", entry="tls-mode", node_id="node2"}', values: 1x10 stale }
    alert_rule_test:
      - { alertname: RaftKVNodesDiffer, eval_time: 9m }
      - alertname: RaftKVNodesDiffer
        eval_time: 11m
        exp_alerts:
          - exp_labels: { job: raftkv, entry: users.shop, node_id: node3, severity: warning }
            exp_annotations:
              summary: "users.shop differs on node3. Run `raft-kv-client status`, and see docs/operate/differences.md."
  - name: a web file or keys that cannot be used
    interval: 1m
    input_series:
      - { series: 'raftkv_web_file_stale{job="raftkv", instance="a"}', values: 1x30 }
      - { series: 'raftkv_web_key_failures_total{job="raftkv", instance="b"}', values: 0+4x30 }
      - { series: 'raftkv_web_key_failures_total{job="raftkv", instance="c"}', values: 50x30 }
    alert_rule_test:
      - { alertname: RaftKVWebFileStale, eval_time: 0m }
      - alertname: RaftKVWebFileStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raftkv, instance: a, severity: warning }
            exp_annotations:
              summary: "a cannot use its web file or fetch the keys of an issuer. Its log has the fault."
          - exp_labels: { job: raftkv, instance: b, severity: warning }
            exp_annotations:
              summary: "b cannot use its web file or fetch the keys of an issuer. Its log has the fault."
  - name: a certificate that expires soon
    interval: 1m
    input_series:
      - { series: 'raftkv_tls_expiry_timestamp_seconds{job="raft-kv", instance="a"}', values: 1000000x30 }
      - { series: 'raftkv_tls_expiry_timestamp_seconds{job="raft-kv", instance="b"}', values: 2000000x30 }
    alert_rule_test:
      - { alertname: RaftKVCertificateExpires, eval_time: 0m }
      - alertname: RaftKVCertificateExpires
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raft-kv, instance: a, severity: warning }
            exp_annotations:
              summary: "A certificate of a expires within 14 days, which cuts the node off. Renew it."
  - name: TLS files that stay bad, and not a pair that is being copied
    interval: 1m
    input_series:
      - { series: 'raftkv_tls_reload_failures_total{job="raft-kv", instance="a"}', values: 0+60x30 }
      - { series: 'raftkv_tls_reload_failures_total{job="raft-kv", instance="b"}', values: 0x18 1x10 }
    alert_rule_test:
      - { alertname: RaftKVCertificatesStale, eval_time: 0m }
      - alertname: RaftKVCertificatesStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raft-kv, instance: a, severity: warning }
            exp_annotations:
              summary: "a refuses its new TLS files, so revocations are not in force. Its log has the fault."
  - name: audit lines that were just dropped
    interval: 1m
    input_series:
      - { series: 'raftkv_audit_dropped_lines_total{job="raft-kv", instance="a"}', values: 0x18 1x10 }
      - { series: 'raftkv_audit_dropped_lines_total{job="raft-kv", instance="b"}', values: 5x30 }
    alert_rule_test:
      - { alertname: RaftKVAuditLinesDropped, eval_time: 0m }
      - alertname: RaftKVAuditLinesDropped
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raft-kv, instance: a, severity: warning }
            exp_annotations:
              summary: "The audit log of a is incomplete. Check its disk, and look for a flood of refused calls."
  - name: a machine that was paused
    interval: 1m
    input_series:
      - { series: 'raftkv_boot_clock_slow{job="raft-kv", instance="a"}', values: 0x18 1x10 }
      - { series: 'raftkv_boot_clock_slow{job="raft-kv", instance="b"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RaftKVMachinePaused, eval_time: 0m }
      - alertname: RaftKVMachinePaused
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: raft-kv, instance: a, severity: warning }
            exp_annotations:
              summary: "The time since boot fell behind on a. If its machine is migrated or suspended, set lease-reads = false."
