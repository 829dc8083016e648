#!/usr/bin/env bash
# Measures this build beside the one of an earlier commit: for each number of shards two clusters of three
# nodes run side by side, and are measured in turn, round by round, so that a noisy machine disturbs both
# alike. Prints medians over the rounds, and the median of each round's ratio.
#
# Usage: benches/scripts/compare-base.sh NOW BASE
#
#   NOW, BASE           folders with the programs raft-kv and raft-kv-benchmark
#   COMPARE_ROUNDS      rounds (default 5)
#   COMPARE_DURATION    of each measurement (default 5s)
#   COMPARE_CALLERS     callers (default 100)
#   COMPARE_SHARDS      numbers of shards (default "1 10")
#
# The server's CPU time per operation says more than the rate: it holds on a noisy machine. Exit codes:
# 0 done, 2 bad usage, 3 a cluster does not come up or a measurement failed.
set -euo pipefail

now=${1:-} base=${2:-}
for folder in "$now" "$base"; do
    if [[ ! -x $folder/raft-kv || ! -x $folder/raft-kv-benchmark ]]; then
        echo "usage: benches/scripts/compare-base.sh NOW BASE, folders with the programs raft-kv and raft-kv-benchmark" >&2
        exit 2
    fi
done
rounds=${COMPARE_ROUNDS:-5}
duration=${COMPARE_DURATION:-5s}
callers=${COMPARE_CALLERS:-100}
shards=${COMPARE_SHARDS:-1 10}

work=$(mktemp -d "$now/compare.XXXXXX")
. "$(dirname "$0")/clusters.sh"
trap 'stop_nodes; rm -rf -- "$work"' EXIT
trap 'exit 130' INT TERM

ticks=$(getconf CLK_TCK)

measure() { # measure NAME PROGRAMS PORT SHARDS OP PID...: a row of what the load and the nodes did
    local name=$1 programs=$2 port=$3 count=$4 op=$5 before after row
    shift 5
    # Shards are quiesced between their turns, and waking many of them would count as the cost of the operations.
    ((count <= 10)) || "$programs/raft-kv-benchmark" --endpoints "$(endpoints "$port")" --concurrency "$callers" \
        --duration 1s --value-size 256 --keys 10000 --ops put --via client >/dev/null 2>>"$work/load.log" || true
    before=$(cpu_ticks "$@")
    row=$("$programs/raft-kv-benchmark" --endpoints "$(endpoints "$port")" --concurrency "$callers" \
        --duration "$duration" --value-size 256 --keys 10000 --ops "$op" --via client 2>>"$work/load.log" |
        awk -v op="$op" '$1 == op { print $2, $3, $4, $6, $8 }')
    after=$(cpu_ticks "$@")
    if [[ -z $row ]]; then
        echo "compare-base: the load on the cluster '$name' failed: $(tail -n 1 "$work/load.log")" >&2
        exit 3
    fi
    echo "$name $count $op $row $((after - before))" >>"$work/rows"
}

for count in $shards; do
    start_shards "base-$count-" "$base" 27401 "$count"
    start_shards "now-$count-" "$now" 27411 "$count"
    wait_for_leaders 27401
    wait_for_leaders 27411
    for ((round = 1; round <= rounds; round++)); do
        echo "compare-base: $count shards, round $round of $rounds" >&2
        for op in put get; do
            # Who comes first changes from round to round.
            order="base now"
            ((round % 2)) || order="now base"
            for name in $order; do
                if [[ $name == base ]]; then
                    measure base "$base" 27401 "$count" "$op" "${nodes[@]:0:3}"
                else
                    measure now "$now" 27411 "$count" "$op" "${nodes[@]:3:3}"
                fi
            done
        done
    done
    stop_nodes
done

# A row is: build, shards, op, operations, a second, errors, p50 in ms, p99 in ms, ticks of the nodes.
awk -v ticks="$ticks" '
    function median(values, n,   i, j, t) {
        for (i = 2; i <= n; i++)
            for (j = i; j > 1 && values[j - 1] > values[j]; j--) {
                t = values[j]; values[j] = values[j - 1]; values[j - 1] = t
            }
        return n % 2 ? values[(n + 1) / 2] : (values[n / 2] + values[n / 2 + 1]) / 2
    }
    function of(what, build, key, n,   i, list) {
        for (i = 1; i <= n; i++) list[i] = value[what, build, key, i]
        return median(list, n)
    }
    function ratio(what, key, n,   i, list) {
        for (i = 1; i <= n; i++) list[i] = value[what, "now", key, i] / value[what, "base", key, i]
        return median(list, n)
    }
    {
        key = $2 " " $3
        if (!(key in known)) { known[key] = 1; keys[++count] = key }
        n = ++rounds[$1, key]
        value["rate", $1, key, n] = $5
        value["p99", $1, key, n] = $8
        value["cpu", $1, key, n] = $9 / ticks * 1e6 / $4
        errors += $6
    }
    END {
        printf "%-7s %-4s %10s %10s %7s %9s %9s %7s %9s %9s\n", "SHARDS", "OP",
            "BASE/S", "NOW/S", "", "BASE µs", "NOW µs", "", "BASE p99", "NOW p99"
        for (k = 1; k <= count; k++) {
            key = keys[k]; n = rounds["now", key]; split(key, part, " ")
            printf "%-7s %-4s %10.0f %10.0f %7.3f %9.1f %9.1f %7.3f %9.2f %9.2f\n", part[1], part[2],
                of("rate", "base", key, n), of("rate", "now", key, n), ratio("rate", key, n),
                of("cpu", "base", key, n), of("cpu", "now", key, n), ratio("cpu", key, n),
                of("p99", "base", key, n), of("p99", "now", key, n)
        }
        print "µs: processor time of the three nodes for an operation; the columns without a name: now / base; errors: " errors + 0
    }' "$work/rows"
