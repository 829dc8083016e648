# shellcheck shell=bash
# The measurements behind the table of single figures, for benches/scripts/compare.sh, which sources this file. Rates go to
# $work/rows through `measure`; other figures go to $work/probes, as lines of name, value and errors.

all_figures="unary-put unary-get client nats batches cpu ledger idle-shards many-shards failover idle-node watch"

wanted() { # wanted FIGURE...: whether one of them was asked for
    local figure
    for figure in "$@"; do [[ " $figures " != *" $figure "* ]] || return 0; done
    return 1
}

probe() { echo "$1 $2 ${3:-0}" | tee -a "$work/probes" >&2; } # probe NAME VALUE [ERRORS]

# One round of the page's measurements, reduced to those that the wanted figures need.
round_of_figures() {
    local count systems
    for count in 1 10 100; do
        systems=()
        if [[ -n ${pids[etcd]:-} ]]; then
            if wanted unary-put; then systems+=(etcd unary); fi
            if wanted client && ((count == 100)); then systems+=(etcd client); fi
        fi
        if [[ -n ${pids[nats]:-} ]]; then systems+=(nats client); fi
        mapfile -t systems < <(printf '%s\n' "${systems[@]}" | sort -u | grep .)
        in_turn put "$count" "${systems[@]}"
    done
    systems=()
    if wanted unary-get; then systems+=(unary leader); fi
    if wanted client; then systems+=(client); fi
    if [[ -n ${pids[etcd]:-} ]] && ((${#systems[@]})); then in_turn get 100 etcd "${systems[@]}"; fi
    if [[ -n ${pids[postgres]:-} ]]; then round_of_transfers; fi
}

start_server() { # start_server SERVER SHARDS
    start_shards "$1-" "$programs" "${ports[$1]}" "$2"
    pids[$1]=${nodes[*]: -3}
    wait_for_leaders "${ports[$1]}"
}

figure_batches() {
    start_server batches 10
    for ((round = 1; round <= rounds; round++)); do
        measure batches batch-put 16
        measure batches batch-get 16
    done
}

figure_cpu() {
    [[ -n ${pids[etcd]:-} ]] || return 0
    local count
    for count in 1 10 1000; do start_server "shards-$count" "$count"; done
    for ((round = 1; round <= rounds; round++)); do in_turn cpu 100 etcd shards-1 shards-10 shards-1000; done
}

# The nodes' own counters leave out orders, and with them the reports to the controller.
loopback_bytes() { awk '{ sub(/:/, " ") } $1 == "lo" { print $2 }' /proc/net/dev; }

leader_changes() {
    curl -s --noproxy '*' -m 30 "http://127.0.0.1:${ports[probe]}/metrics" | grep '^raftkv_raft_leader_changes_total'
}

# Waits until no leader has changed for `idle_seconds`. The balancer needs over a minute for 10,000 shards.
settle() {
    local before=none now tries
    for ((tries = 0; tries * idle_seconds <= 300 + idle_seconds; tries++)); do
        now=$(leader_changes) || quit 3 "the first node of the idle cluster gives no metrics"
        [[ $now != "$before" ]] || return 0
        before=$now
        sleep "$idle_seconds"
    done
    quit 3 "the leaders of an idle cluster still change after five minutes"
}

# Measures once elections and leader transfers are over: NAME is percent of one core, NAME-bytes are bytes a second.
probe_idle() { # probe_idle NAME PID...
    local ticks bytes began
    settle
    ticks=$(cpu_ticks "${@:2}") bytes=$(loopback_bytes) began=$(microseconds)
    sleep "$idle_seconds"
    probe "$1" "$(cores $(($(cpu_ticks "${@:2}") - ticks)) "$began" 100)"
    probe "$1-bytes" $((($(loopback_bytes) - bytes) * 1000000 / ($(microseconds) - began)))
}

seconds_since() { awk -v micros=$(($(microseconds) - $1)) 'BEGIN { print micros / 1e6 }'; } # seconds_since BEGAN

kill_node() { # kill_node PID: as a crash does
    kill -KILL "$1"
    wait "$1" 2>/dev/null || true
    mapfile -t nodes < <(printf '%s\n' "${nodes[@]}" | grep -vx "$1")
}

figure_idle_shards() {
    start_server probe 1000
    probe_idle idle-all-up "${nodes[@]}"
    if wanted idle-shards; then
        kill_node "${nodes[2]}"
        probe_idle idle-one-down "${nodes[@]}"
    fi
    stop_probe
}

figure_many_shards() {
    local began pid
    began=$(microseconds)
    start_server probe 10000
    probe many-ready "$(seconds_since "$began")"
    probe_idle many-idle "${nodes[@]}"
    for pid in "${nodes[@]}"; do probe many-memory "$(awk '/^VmHWM:/ { print $2 / 1024 }' "/proc/$pid/status")"; done
    stop_probe
}

stop_probe() {
    stop_nodes
    rm -rf -- "$work"/probe-*
}

leader_pid() { # leader_pid PORT: of the node that leads the first shard
    local node
    for node in 0 1 2; do
        curl -s --noproxy '*' -m 5 "http://127.0.0.1:$(($1 + node))/metrics" >"$work/metrics" || continue
        if grep -qx 'raftkv_raft_leader{shard="shard_0"} 1' "$work/metrics"; then echo "${nodes[node]}"; return; fi
    done
    return 1
}

# The client library retries, so the longest latency of a put is the pause as a caller sees it. A call that
# is in flight when the load ends is waited for, and counts.
figure_failover() {
    local kill load victim
    for ((kill = 0; kill < kills; kill++)); do
        start_server probe 4
        "$programs/raft-kv-benchmark" --endpoints "$(endpoints "${ports[probe]}")" --via client --ops put \
            --concurrency 100 --keys "$keys" --value-size "$value_size" --duration 2s >"$work/out" 2>"$work/err" &
        load=$!
        sleep 1
        victim=$(leader_pid "${ports[probe]}") || quit 3 "the first shard has no leader under load"
        kill -0 "$load" 2>/dev/null || quit 3 "the load ended before the leader was killed: $(cat "$work/err")"
        kill_node "$victim"
        wait "$load" || quit 3 "the load failed after the leader was killed: $(cat "$work/err")"
        # shellcheck disable=SC2046 # the longest latency and the errors
        probe pause $(awk '$1 == "put" { print $10 / 1000, $4 }' "$work/out")
        stop_probe
    done
}

figure_idle_node() {
    local began tries port=${ports[probe]}
    for ((round = 1; round <= rounds; round++)); do
        began=$(microseconds)
        "$programs/raft-kv" --node-id alone --data-dir "$work/probe-alone" --port "$port" >"$work/probe-alone.log" 2>&1 &
        nodes+=($!)
        for ((tries = 0; ; tries++)); do
            if curl -sf --noproxy '*' -m 5 -o /dev/null "http://127.0.0.1:$port/readyz"; then break; fi
            ((tries < 1000)) || quit 3 "a single node does not get ready: $(tail -n 5 "$work/probe-alone.log")"
            sleep 0.01
        done
        probe ready "$(seconds_since "$began")"
        sleep 2
        probe memory "$(awk '/^VmRSS:/ { print $2 / 1024 }' "/proc/${nodes[0]}/status")"
        stop_probe
    done
}

# The figures that need clusters of their own. The last five have the machine to themselves.
measure_other_figures() {
    if wanted batches; then figure_batches; fi
    if wanted cpu; then figure_cpu; fi
    stop_nodes
    # The traffic of many shards is shown beside that of a thousand.
    if wanted idle-shards many-shards; then figure_idle_shards; fi
    if wanted many-shards; then figure_many_shards; fi
    if wanted failover; then figure_failover; fi
    if wanted idle-node; then figure_idle_node; fi
    if wanted watch; then figure_watch; fi
}
