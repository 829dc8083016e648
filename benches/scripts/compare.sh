#!/usr/bin/env bash
# Measures three RaftKV nodes beside the peers on the PATH: etcd, nats-server, redis-server and PostgreSQL. All
# systems run side by side and are measured in turn, round by round, so that a noisy machine disturbs all alike.
# Prints Markdown with medians, ratios and server CPU per operation. Needs Linux.
#
# Usage: benches/scripts/compare.sh FOLDER [PAGE]
#
#   FOLDER                    holds raft-kv and raft-kv-benchmark, ledger.wasm for transfers, and for NATS
#                             raft-kv-benchmark-nats, the load generator built with the feature `nats`
#   PAGE                      a page whose text between the comparison's two markers is replaced, if the run succeeds
#   COMPARE_ROUNDS            rounds (default 5)
#   COMPARE_DURATION          of each measurement, in whole seconds or minutes (default 5s)
#   COMPARE_CALLERS           numbers of callers of puts and gets (default "1 10 100")
#   COMPARE_VALUE_SIZE        bytes of a value (default 256)
#   COMPARE_KEYS              keys to choose from (default 10000)
#   COMPARE_TRANSFER_CALLERS  callers of transfers (default 64)
#   COMPARE_ACCOUNTS          accounts to choose from (default 100000)
#   COMPARE_DIR               an existing folder for the data (default FOLDER)
#   COMPARE_FIGURES           names from compare/figures.sh, or "all": adds a table of them
#   COMPARE_ONLY_FIGURES      if not empty, nothing else is measured
#   COMPARE_IDLE_SECONDS      how long idle shards must keep their leaders, and they and idle watches are measured (default 15)
#   COMPARE_KILLS             leaders to kill (default 10)
#   COMPARE_PROFILE           the build profile of the programs, for the page
#
# All data is in a temporary folder in COMPARE_DIR, so that all systems write to the same disk; it is
# removed at the end. Exit codes: 0 done, 2 bad usage, 3 a system does not come up or a measurement failed.
set -euo pipefail
export LC_ALL=C

scripts=$(dirname "$0")
. "$scripts/../../scripts/helpers.sh"

programs=${1:-} page=${2:-}
[[ -x $programs/raft-kv && -x $programs/raft-kv-benchmark ]] ||
    quit 2 "usage: benches/scripts/compare.sh FOLDER [PAGE], with the programs raft-kv and raft-kv-benchmark in FOLDER"
begin='<!-- comparison: begin -->' end='<!-- comparison: end -->'
[[ -z $page || $(grep -sxF -e "$begin" -e "$end" -- "$page") == "$begin"$'\n'"$end" ]] ||
    quit 2 "$page needs the lines '$begin' and '$end', once each and in this order"
[[ -r /proc/self/stat ]] || quit 2 "measuring CPU time requires Linux"
programs=$(realpath "$programs")
rounds=${COMPARE_ROUNDS:-5}
callers=${COMPARE_CALLERS:-1 10 100}
value_size=${COMPARE_VALUE_SIZE:-256}
keys=${COMPARE_KEYS:-10000}
transfer_callers=${COMPARE_TRANSFER_CALLERS:-64}
accounts=${COMPARE_ACCOUNTS:-100000}
data=${COMPARE_DIR:-$programs}
figures=${COMPARE_FIGURES:-} only_figures=${COMPARE_ONLY_FIGURES:-}
idle_seconds=${COMPARE_IDLE_SECONDS:-15}
kills=${COMPARE_KILLS:-10}
[[ $idle_seconds =~ ^[1-9][0-9]*$ && $kills =~ ^[1-9][0-9]*$ ]] ||
    quit 2 "COMPARE_IDLE_SECONDS and COMPARE_KILLS have to be numbers above 0"
[[ -d $data ]] || quit 2 "COMPARE_DIR has to be an existing folder"
[[ $rounds =~ ^[1-9][0-9]*$ ]] || quit 2 "COMPARE_ROUNDS has to be a number above 0"
# pgbench runs for whole seconds only.
[[ ${COMPARE_DURATION:-5s} =~ ^([1-9][0-9]*)(s|m|)$ ]] ||
    quit 2 "COMPARE_DURATION has to be whole seconds or minutes, such as 5s"
seconds=${BASH_REMATCH[1]}
[[ ${BASH_REMATCH[2]} != m ]] || seconds=$((seconds * 60))

. "$scripts/compare/figures.sh"
figures=${figures//,/ }
[[ $figures != all ]] || figures=$all_figures
for figure in $figures; do
    [[ " $all_figures " == *" $figure "* ]] || quit 2 "there is no figure '$figure'; there are: all $all_figures"
done
[[ -z $figures ]] || { has python3 && has curl; } || quit 2 "the figures require python3 and curl"
work=$(mktemp -d "$(realpath "$data")/compare.XXXXXX")
. "$scripts/clusters.sh"
. "$scripts/compare/peers.sh"
. "$scripts/compare/watch.sh"
trap 'stop_nodes; rm -rf -- "$work"' EXIT
trap 'exit 130' INT TERM

# The first port and the process ids of each server that runs. The tests take their ports from 21000 on.
declare -A ports=([etcd]=20301 [raftkv]=20321 [ledger]=20331 [redis]=20341 [postgres]=20351 [nats]=20361
    [batches]=20401 [shards-1]=20411 [shards-10]=20421 [shards-1000]=20431 [probe]=20441) pids=()
touch "$work/rows" "$work/probes"
# The page's lines about the systems.
notes=()

run() { # run COMMAND...: its stdout goes to $work/out; if it fails, its stderr is shown and the script ends
    "$@" >"$work/out" 2>"$work/err" && return
    tail -n 20 "$work/out" "$work/err" >&2
    quit 3 "this failed: $*"
}

microseconds() { echo "${EPOCHREALTIME/./}"; }

cores() { # cores TICKS BEGAN [FACTOR]: the cores that this CPU time kept busy since then
    awk -v ticks="$1" -v hertz="$(getconf CLK_TCK)" -v micros=$(($(microseconds) - $2)) -v factor="${3:-1}" \
        'BEGIN { printf "%.2f", ticks / hertz * 1e6 / micros * factor }'
}

ended_ticks() { awk '{ sub(/^.*\) /, ""); print $14 + $15 }' /proc/$$/stat; } # of this script's ended children

start_nodes() { # start_nodes SERVER [ARGUMENT...]: three nodes of RaftKV
    start_raftkv "$1" "$programs" "${ports[$1]}" "${@:2}"
    pids[$1]=${nodes[*]: -3}
    wait_for_leaders "${ports[$1]}"
}

# Each measurement prints: operations a second, p50, p99 and p99.9 in ms, server CPU in µs, errors.
generate() { # generate SERVER WORKLOAD CALLERS [ARGUMENT...]
    local server=$1 workload=$2 options=(--concurrency "$3" --duration "${seconds}s" "${@:4}")
    case $workload in
        put | get) options+=(--ops "$workload" --keys "$keys" --value-size "$value_size") ;;
        cpu) options+=(--ops put --keys "$keys" --value-size "$value_size") ;;
        batch-*) options+=(--ops "${workload#batch-}" --batch 100 --keys "$keys" --value-size "$value_size") ;;
        uniform) options+=(--workload transfer --keys "$accounts") ;;
        zipfian) options+=(--workload transfer --keys "$accounts" --distribution zipfian --zipf-exponent 1.5) ;;
    esac
    ((round == 1)) || options+=(--no-load)
    local generator=$programs/raft-kv-benchmark
    [[ $server != nats ]] || generator+=-nats
    run "$generator" --endpoints "$(endpoints "${ports[$server]}")" \
        --server-pids "${pids[$server]// /,}" "${options[@]}"
    grep -Ev '^(loading|opening) ' "$work/err" >&2 || true
    grep -E '^  [0-9]+ ' "$work/out" >&2 || true
    # A row is: phase, operations, a second, errors, mean, p50, p90, p99, p99.9, max.
    awk '/^(put|get|transfer) / { figures = $3 " " $6 " " $8 " " $9; errors = $4 }
         /^  server CPU: / { print figures, $3, errors }' "$work/out"
}

measure() { # measure SYSTEM WORKLOAD CALLERS: adds a line to $work/rows
    local server=raftkv ticks began
    [[ $2 != uniform && $2 != zipfian ]] || server=ledger
    echo "compare: round $round of $rounds: $2, $3 callers, $1" >&2
    # Shards are quiesced between their turns, and waking them is no part of a put.
    [[ $1 != shards-* ]] || seconds=1 generate "$1" "$2" "$3" --via client >/dev/null
    ticks=$(ended_ticks) began=$(microseconds)
    case $1 in
        etcd | nats) generate "$1" "$2" "$3" --target "$1" ;;
        redis) measure_redis "$2" "$3" ;;
        postgres) measure_postgres "$2" "$3" ;;
        unary) generate "$server" "$2" "$3" ;;
        leader) generate "$server" "$2" "$3" --route leader ;;
        client) generate "$server" "$2" "$3" --via client ;;
        shards-*) generate "$1" "$2" "$3" --via client ;;
        batches) generate "$1" "$2" "$3" ;;
    esac >"$work/figures"
    (($(wc -w <"$work/figures") == 6)) || quit 3 "the measurement gave no figures: $(cat "$work/out")"
    # The line is shown as well, so that a run that fails later does not lose it.
    echo "$2 $3 $1 $(cat "$work/figures") $(cores $(($(ended_ticks) - ticks)) "$began")" | tee -a "$work/rows" >&2
}

in_turn() { # in_turn WORKLOAD CALLERS SYSTEM...: each round begins with the next system
    local systems=("${@:3}") turn
    for ((turn = 0; turn < ${#systems[@]}; turn++)); do
        measure "${systems[(turn + round - 1) % ${#systems[@]}]}" "$1" "$2"
    done
}

round_of_transfers() {
    local workload
    for workload in uniform zipfian; do in_turn "$workload" "$transfer_callers" "${ledgers[@]}" client; done
}

round_of_page() {
    local count
    for count in $callers; do
        in_turn put "$count" "${stores[@]}" unary client
        in_turn get "$count" "${stores[@]}" unary leader client
    done
    [[ -z ${pids[ledger]:-} ]] || round_of_transfers
}

needed() { [[ -z $only_figures ]] || wanted "$@"; } # needed FIGURE...: whether a server that they use has to run

write_method() {
    local model system
    model=$(awk -F ': ' '/^model name/ { print $2; exit }' /proc/cpuinfo)
    system=$(sed -n 's/^PRETTY_NAME="\(.*\)"$/\1/p' /etc/os-release 2>/dev/null || true)
    cat <<PAGE
## Comparison with other systems

\`make compare\` measured this on $(date -u +%F). [The load generator](load-tool.md#comparing-systems) explains how to repeat it.

Machine: $(nproc) cores of ${model:-$(uname -m)}, $(awk '/^MemTotal/ { printf "%.0f", $2 / 1048576 }' /proc/meminfo) GiB of memory, ${system:-Linux}, file system $(df --output=fstype "$work" | tail -n 1).
The load programs and all servers share this machine and one disk.

$(printf -- '- %s\n' "${notes[@]}" | awk '!seen[$0]++')

The systems were measured in turn, in closed loops of $seconds s; rounds: $rounds. Figures are medians over the
rounds, and a ratio is the median of each round's ratio. CPU is the time of all server processes per operation.
Latencies are in milliseconds.
PAGE
}

write_figures() {
    local figure shown=()
    for figure in $figures; do
        [[ $figure != watch ]] || continue
        # The tables of the full comparison hold these already.
        [[ -z $only_figures && $figure =~ ^(unary-put|unary-get|client|nats|ledger)$ ]] || shown+=("$figure")
    done
    ((${#shown[@]})) || return 0
    printf '\n### Single figures\n\n%s\n\n' "[The load generator](load-tool.md#single-figures) describes each measurement."
    python3 "$scripts/compare/figures.py" "$work/rows" "$work/probes" "${shown[@]}"
}

write_tables() {
    cat <<PAGE

### Puts and gets

$keys keys, chosen uniformly, and values of $value_size bytes.

$(grep -E '^(put|get) ' "$work/rows" | awk -f "$scripts/compare/table.awk")
PAGE
    [[ -n ${pids[ledger]:-} ]] || return 0
    cat <<PAGE

### Transfers

Each transfer moves money between two of $accounts accounts, checks for an overdraft, and is recorded under its
id. Accounts are chosen uniformly, or by Zipf's law with exponent 1.5. The sum of all balances was checked
after each measurement.

$(grep -E '^(uniform|zipfian) ' "$work/rows" | awk -f "$scripts/compare/table.awk")
PAGE
}

stores=() ledgers=()
if needed unary-put unary-get client nats; then start_nodes raftkv; fi
commit=$(git -C "$scripts" describe --always --dirty 2>/dev/null || true)
notes+=("**RaftKV** $("$programs/raft-kv" --version | awk '{ print $2 }')${commit:+ ($commit)}\
${COMPARE_PROFILE:+, build profile \`$COMPARE_PROFILE\`}: three nodes with default settings (4 shards), \
measured with \`raft-kv-benchmark\`. Writes are synced on a majority; gets are linearizable.")
if needed unary-put unary-get client cpu; then start_etcd; fi
if needed nats; then start_nats; fi
[[ -n $only_figures ]] || start_redis
if ! needed ledger; then
    :
elif [[ -f $programs/ledger.wasm ]]; then
    start_nodes ledger --plugin "$programs/ledger.wasm"
    start_postgres
else
    left_out Transfers "the ledger plugin was not built"
fi

for ((round = 1; round <= rounds; round++)); do
    if [[ -n $only_figures ]]; then round_of_figures; else round_of_page; fi
done
measure_other_figures

{
    write_method
    [[ -n $only_figures ]] || write_tables
    write_figures
    if wanted watch; then python3 -B "$scripts/watch_tables.py" "$work/watch" "$work/idle-watch"; fi
} >"$work/report"
cat "$work/report"
if [[ -n $page ]]; then
    { sed "/^$begin\$/q" <"$page"; cat "$work/report"; sed -n "/^$end\$/,\$p" <"$page"; } >"$work/page"
    cp -- "$work/page" "$page"
fi
