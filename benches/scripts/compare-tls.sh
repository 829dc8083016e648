#!/usr/bin/env bash
# Measures what TLS and users cost. Three clusters of three nodes run side by side: one in plain text, one with TLS
# for clients and between nodes, and one that also has users. They are measured in turn, round by round, so that a
# noisy machine disturbs all alike. All have their shards' leaders on the same nodes. Two equal clusters still differ
# for as long as they live, so the whole is repeated with new clusters. Prints geometric means, and the 95 % confidence
# interval of the ratio to plain text.
#
# Usage: benches/scripts/compare-tls.sh PROGRAMS
#
#   PROGRAMS            the folder with raft-kv, raft-kv-client and raft-kv-benchmark
#   COMPARE_TRIALS      number of trials, each with new clusters (default 30, at least 10)
#   COMPARE_ROUNDS      rounds of each trial (default 3)
#   COMPARE_DURATION    of each measurement (default 500ms)
#   COMPARE_CALLERS     callers, through the client library (default 100)
#
# Exit codes: 0 done, 2 bad usage, 3 a cluster does not come up or a measurement failed.
set -euo pipefail

programs=${1:-}
if [[ ! -x $programs/raft-kv || ! -x $programs/raft-kv-client || ! -x $programs/raft-kv-benchmark ]]; then
    echo "usage: benches/scripts/compare-tls.sh PROGRAMS, the folder with raft-kv, raft-kv-client and raft-kv-benchmark" >&2
    exit 2
fi
programs=$(realpath -- "$programs")
scripts=$(realpath -- "$(dirname "$0")")
trials=${COMPARE_TRIALS:-30} rounds=${COMPARE_ROUNDS:-3}
if [[ ! $trials =~ ^[1-9][0-9]+$ || ! $rounds =~ ^[1-9][0-9]*$ ]]; then
    echo "compare-tls: COMPARE_TRIALS has to be 10 or more, and COMPARE_ROUNDS 1 or more" >&2
    exit 2
fi

work=$(mktemp -d "$programs/compare.XXXXXX")
. "$scripts/clusters.sh"
trap 'stop_nodes; rm -rf -- "$work"' EXIT
trap 'exit 130' INT TERM
cd "$work"

clusters=(plain tls users)
"$programs/raft-kv-client" certs init >/dev/null
for node in 0 1 2; do "$programs/raft-kv-client" certs node "node$node" >/dev/null; done
token=$(RAFT_KV_AUTH_FILE=users.toml "$programs/raft-kv-client" user add load --admin 2>load.log) ||
    { cat load.log >&2; exit 3; }

start() { # start PLACE: the cluster at that place of the list
    local port=$((27431 + 10 * $1)) node settings members=
    for node in 0 1 2; do members+=${members:+,}node$node=127.0.0.1:$((port + node)); done
    for node in 0 1 2; do
        settings=()
        (($1 < 1)) || settings+=(RAFT_KV_PEERS_CA=certs/ca.crt RAFT_KV_{TLS,PEERS}_CERT="certs/node$node.crt"
            RAFT_KV_{TLS,PEERS}_KEY="certs/node$node.key")
        (($1 < 2)) || settings+=(RAFT_KV_AUTH_FILE=users.toml)
        env "${settings[@]}" "$programs/raft-kv" --node-id "node$node" --data-dir "data/${clusters[$1]}$node" \
            --cluster "$members" >"${clusters[$1]}$node.log" 2>&1 &
        nodes+=($!)
    done
}

call() { # call PLACE PROGRAM ARGUMENT...: runs a client of that cluster
    local place=$1 program=$2 scheme=http options=()
    shift 2
    ((place < 1)) || scheme=https options+=(--cacert certs/ca.crt)
    ((place < 2)) || options+=(--token "$token")
    "$programs/$program" --endpoints "$scheme://127.0.0.1:$((27431 + 10 * place))" "${options[@]}" "$@" 2>load.log
}

load() { # load PLACE ARGUMENT...: prints the load generator's report on that cluster
    local pids=${nodes[*]:3*$1:3}
    call "$1" raft-kv-benchmark --server-pids "${pids// /,}" --via client --concurrency "${COMPARE_CALLERS:-100}" \
        --value-size 256 --keys 10000 --duration "${COMPARE_DURATION:-500ms}" --output json "${@:2}"
}

# A new cluster's leaders are placed by chance, and the balancer spreads them only after ten seconds. With all of
# them on one node, a frame holds three times as many requests.
spread_leaders() { # spread_leaders PLACE
    local shard
    for shard in 0 1 2 3; do
        call "$1" raft-kv-client shard transfer-leader "shard_$shard" "node$((shard % 3))" >/dev/null || return
    done
}

fail() {
    echo "compare-tls: the load on the cluster '${clusters[$1]}' failed: $(tail -n 1 load.log)" >&2
    tail -n 3 "${clusters[$1]}"?.log >&2
    exit 3
}

trial() { # trial NUMBER: adds the reports on new clusters to CLUSTER.OP.NUMBER
    local place tries round op turn report
    mkdir data
    for place in 0 1 2; do start "$place"; done
    # The first load that succeeds shows that the cluster serves, and writes the keys.
    for place in 0 1 2; do
        for ((tries = 1; ; tries++)); do
            if spread_leaders "$place" && load "$place" --ops get >/dev/null; then break; fi
            ((tries < 30)) || fail "$place"
            sleep 1
        done
    done
    for op in get put; do
        for ((round = 0; round < rounds; round++)); do
            for turn in 0 1 2; do
                # Odd trials go backwards, so that a cluster's late flushes do not always disturb the same other one.
                place=$((($1 + (round + turn) * (1 + $1 % 2)) % 3))
                report=$(load "$place" --ops "$op" --no-load) || fail "$place"
                [[ $report =~ \"server_cpu_us\":[0-9.]*[1-9] ]] ||
                    { echo "it reports no processor time" >load.log; fail "$place"; }
                echo "$report" >>"${clusters[place]}.$op.$1"
            done
        done
    done
    stop_nodes
    rm -rf data
}

for ((number = 0; number < trials; number++)); do
    echo "compare-tls: trial $((number + 1)) of $trials" >&2
    trial "$number"
done

PYTHONPATH=$scripts python3 -B - "$trials" "${clusters[@]}" <<'PYTHON'
import json
import sys
from math import exp, log, sqrt
from statistics import geometric_mean, mean, stdev

from markdown_table import table

TRIALS = int(sys.argv[1])
# Student's t for 95 %, within 1 % from 10 trials on.
T = 1.96 + 2.7 / (TRIALS - 1)


def phases(cluster, op, trial):
    with open(f"{cluster}.{op}.{trial}") as lines:
        return [json.loads(line)["phases"][0] for line in lines]


def by_trial(cluster, op, figure):
    return [geometric_mean(one[figure] for one in phases(cluster, op, trial)) for trial in range(TRIALS)]


def row(cluster, op):
    cpu = by_trial(cluster, op, "server_cpu_us")
    logs = [log(own / plain) for own, plain in zip(cpu, by_trial("plain", op, "server_cpu_us"))]
    margin = T * stdev(logs) / sqrt(TRIALS)
    return [
        op,
        cluster,
        f"{geometric_mean(by_trial(cluster, op, 'operations_per_second')):.0f}",
        f"{geometric_mean(cpu):.2f}",
        f"{exp(mean(logs)):.3f}",
        f"{exp(mean(logs) - margin):.3f} to {exp(mean(logs) + margin):.3f}",
        str(sum(one["failed"] for trial in range(TRIALS) for one in phases(cluster, op, trial))),
    ]


head = ["workload", "cluster", "ops/s", "CPU (us)", "CPU : plain", "95 % interval", "errors"]
print(table(head, [row(cluster, op) for op in ("put", "get") for cluster in sys.argv[2:]], 2))
PYTHON
