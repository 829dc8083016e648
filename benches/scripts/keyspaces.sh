#!/usr/bin/env bash
# Measures keyspaces on three nodes, in about three minutes: the latency of puts alone and beside a keyspace
# that burns all its fuel, in alternating rounds; then the time to create many keyspaces, and their idle cost.
#
# Usage: benches/scripts/keyspaces.sh PROGRAMS
#
#   PROGRAMS            a folder with raft-kv, raft-kv-client and raft-kv-benchmark
#   BENCH_KEYSPACES     keyspaces to create, 16 at a time (default 1000)
#   BENCH_ROUNDS        rounds (default 3)
#   BENCH_SECONDS       of each measurement of latency (default 3); idle costs take three times as long
#   BENCH_RATE          puts a second (default 1000)
#
# Exit codes: 0 done, 2 bad usage, 3 a cluster does not come up or a measurement failed.
set -euo pipefail

quit() { # quit CODE MESSAGE
    echo "keyspaces: $2" >&2
    exit "$1"
}

programs=${1:-}
for program in raft-kv raft-kv-client raft-kv-benchmark; do
    [[ -x $programs/$program ]] || quit 2 "usage: benches/scripts/keyspaces.sh PROGRAMS, a folder with $program"
done
for name in BENCH_KEYSPACES BENCH_ROUNDS BENCH_SECONDS BENCH_RATE; do
    [[ ${!name:-1} =~ ^[1-9][0-9]*$ ]] || quit 2 "$name has to be a whole number above 0"
done
command -v curl >/dev/null || quit 2 "curl is missing: install it"
count=${BENCH_KEYSPACES:-1000} rounds=${BENCH_ROUNDS:-3} seconds=${BENCH_SECONDS:-3} rate=${BENCH_RATE:-1000}
port=27441 burning_shards=8

work=$(mktemp -d "$programs/keyspaces.XXXXXX")
# shellcheck source=benches/scripts/clusters.sh
. "$(dirname "$0")/clusters.sh"
trap 'rm -f -- "$work/burning"; stop_nodes; wait; rm -rf -- "$work"' EXIT
trap 'exit 130' INT TERM
client=("$programs/raft-kv-client" --endpoints "$(endpoints "$port")")

run() { # run COMMAND...: shows its output only if it fails
    "$@" >"$work/output" 2>&1 || quit 3 "$* failed: $(tail -n 3 "$work/output")"
}

fetch() { curl -s --noproxy '*' -m 30 "http://127.0.0.1:$port$1" "${@:2}"; } # fetch PATH [OPTION...]

# A plugin that takes a command and loops for ever, section by section, so that no compiler is needed.
endless_module() {
    printf '\0asm\1\0\0\0'
    printf '\1\x0a\2\x60\2\x7f\x7f\1\x7e\x60\0\0'                   # types
    printf '\2\x1a\1\x09raftkv_v1\x0cnext_command\0\0'              # imports
    printf '\3\2\1\1\5\3\1\0\1'                                     # one function, one page of memory
    printf '\7\x1a\3\6memory\2\0\5apply\0\1\5query\0\1'             # exports
    printf '\x0a\x14\1\x12\0\x41\0\x41\x20\x10\0\x42\0\x53\x0d\0'   # code: return if next_command(0, 32) < 0,
    printf '\3\x40\x0c\0\x0b\x0b'                                   # else loop
    printf '\0\x25\6raftkvname=burn\nversion=1.0.0\nabi=1\n'        # manifest
}

burn() {
    while [[ -e $work/burning ]]; do
        fetch "/ks/burn/apply/$RANDOM" -d x -w '\n' >>"$work/burnt" || true
    done
}

puts() { # puts SITUATION: adds a row of p50, p99 and errors for each key-value keyspace
    local keyspace
    for keyspace in default cache; do
        run "$programs/raft-kv-benchmark" --endpoints "$(endpoints "$port")" --keyspace "$keyspace" --ops put \
            --via client --rate "$rate" --duration "${seconds}s" --keys 10000
        awk '$1 == "put" { print $6, $8, $4 }' "$work/output" >>"$work/$keyspace-$1"
    done
}

puts_beside_burner() {
    local callers=()
    touch "$work/burning"
    while ((${#callers[@]} < burning_shards)); do
        burn &
        callers+=($!)
    done
    puts beside
    rm "$work/burning"
    wait "${callers[@]}"
    # Followers apply the last commands after the leaders have answered.
    sleep 2
}

median() { # median FILE COLUMN
    cut -d ' ' -f "$2" "$1" | sort -g | awk '{ all[NR] = $1 } END { print (all[int((NR + 1) / 2)] + all[int(NR / 2) + 1]) / 2 }'
}

leader_changes() { fetch /metrics | awk '/^raftkv_raft_leader_changes_total/ { print $2 }'; }

idle_cost() { # idle_cost LABEL: measures again, up to six times, while the balancer moves leaders
    local time=$((3 * seconds)) changes ticks tries pid
    # Shards are quiesced after three idle seconds.
    sleep 5
    for ((tries = 0; tries < 6; tries++)); do
        changes=$(leader_changes) ticks=$(cpu_ticks "${nodes[@]}")
        sleep "$time"
        ticks=$(($(cpu_ticks "${nodes[@]}") - ticks)) changes=$(($(leader_changes) - changes))
        ((changes > 0)) || break
    done
    for pid in "${nodes[@]}"; do cat "/proc/$pid/status"; done |
        awk -v label="$1" -v ticks="$ticks" -v core=$((time * $(getconf CLK_TCK))) -v changes="$changes" '
            $1 == "VmRSS:" && $2 > most { most = $2 }
            END {
                printf "idle, %s: %.1f %% of a core for all nodes, %.0f MiB in the largest node, %d leader changes\n",
                    label, 100 * ticks / core, most / 1024, changes
            }'
}

start_shards latency "$programs" "$port" 4
wait_for_leaders "$port"
endless_module >"$work/burn.wasm"
run "${client[@]}" plugin upload "$work/burn.wasm"
run "${client[@]}" keyspace create burn --plugin burn --shards "$burning_shards"
run "${client[@]}" keyspace create cache --shards 4
for ((round = 1; round <= rounds; round++)); do
    echo "keyspaces: round $round of $rounds" >&2
    ((round % 2 == 0)) || puts alone
    puts_beside_burner
    ((round % 2 == 1)) || puts alone
done
stop_nodes
burnt=$(grep -c fuel "$work/burnt") || quit 3 "no command ran out of fuel: $(head -n 1 "$work/burnt")"
echo "$rate puts a second, alone and beside $burnt commands that ran out of fuel; medians of the rounds"
printf '%-16s %9s %9s %7s\n' KEYSPACE 'P50 ms' 'P99 ms' ERRORS
for name in {default,cache}-{alone,beside}; do
    printf '%-16s %9s %9s %7s\n' "${name/-/, }" "$(median "$work/$name" 1)" "$(median "$work/$name" 2)" \
        "$(awk '{ sum += $3 } END { print sum }' "$work/$name")"
done

start_shards many "$programs" "$port" 4
wait_for_leaders "$port"
idle_cost "default alone"
began=$(date +%s%3N)
run xargs -n 1 -P 16 "${client[@]}" keyspace create < <(seq -f 'tenant-%.0f' "$count")
wait_for_leaders "$port"
took=$(($(date +%s%3N) - began))
echo "creation of $count keyspaces: $((took / 1000)).$((took % 1000 / 100)) s"
idle_cost "$count more keyspaces"
