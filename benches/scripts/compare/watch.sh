# shellcheck shell=bash disable=SC2154 # The settings are those of compare.sh.
# The figure `watch` of benches/scripts/compare.sh, which sources this file. Each measurement adds the load
# generator's JSON to $work/watch; those of idle watches go to $work/idle-watch, after the servers' KiB.

watched_puts() { # watched_puts SYSTEM SECONDS ARGUMENT...: prints the JSON
    local server=probe way=(--via "$1")
    [[ $1 != etcd ]] || server=etcd way=(--target etcd)
    echo "compare: watch: $1 ${*:3}" >&2
    # A prefix covers 256 keys, which is a hundredth of these.
    run "$programs/raft-kv-benchmark" --endpoints "$(endpoints "${ports[$server]}")" "${way[@]}" \
        --server-pids "${pids[$server]// /,}" --ops put --keys 25600 --value-size "$value_size" \
        --duration "${2}s" --output json "${@:3}"
    cat "$work/out"
}

resident_kib() { # resident_kib SERVER: of its three nodes together
    local pid
    for pid in ${pids[$1]}; do cat "/proc/$pid/status"; done | awk '$1 == "VmRSS:" { sum += $2 } END { print sum }'
}

idle_watches() { # idle_watches SYSTEM SERVER
    local count load now most
    for count in 0 10000; do
        watched_puts "$1" "$idle_seconds" --rate 1 --watchers "$count" --watch idle >"$work/figures" &
        load=$! most=0
        while kill -0 "$load" 2>/dev/null; do
            now=$(resident_kib "$2")
            # The baseline is the last reading: a new node still returns the memory of its start.
            if ((count == 0 || now > most)); then most=$now; fi
            sleep 0.5
        done
        wait "$load"
        echo "$most $(cat "$work/figures")" >>"$work/idle-watch"
    done
}

figure_watch() {
    local systems=(unary client) system round turn
    # New clusters come first for the idle watches, so that no memory freed after a load hides their cost.
    rm -rf -- "$work"/etcd?
    start_etcd
    start_server probe 4
    if has etcd; then
        systems+=(etcd)
        idle_watches etcd etcd
    fi
    idle_watches unary probe
    for ((round = 0; round < rounds; round++)); do
        for ((turn = 0; turn < ${#systems[@]}; turn++)); do
            system=${systems[(turn + round) % ${#systems[@]}]}
            watched_puts "$system" "$seconds"
            watched_puts "$system" "$seconds" --watchers 100 --watch own
            watched_puts "$system" "$seconds" --watchers 100 --watch own --rate 1000
            watched_puts "$system" "$seconds" --watchers 100 --watch all
            # A leader announces commits at once until five seconds after its last watch.
            [[ $system == etcd ]] || sleep 5
        done
    done >"$work/watch"
    stop_probe
}
