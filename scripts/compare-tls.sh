#!/usr/bin/env bash
# Measures what TLS and users cost. Three clusters of three nodes run side by side: one in plain text, one with TLS
# for clients and between nodes, and one that also has users. They are measured in turn, round by round, so that a
# noisy machine disturbs all alike. Prints medians over the rounds, and each round's ratio to plain text.
#
# Usage: scripts/compare-tls.sh PROGRAMS
#
#   PROGRAMS            the folder with raft-kv, raft-kv-client and raft-kv-benchmark
#   COMPARE_ROUNDS      rounds (default 21)
#   COMPARE_DURATION    of each measurement (default 1s)
#   COMPARE_CALLERS     callers, through the client library (default 100)
#
# Exit codes: 0 done, 2 bad usage, 3 a cluster does not come up or a measurement failed.
set -euo pipefail

programs=${1:-}
if [[ ! -x $programs/raft-kv || ! -x $programs/raft-kv-client || ! -x $programs/raft-kv-benchmark ]]; then
    echo "usage: scripts/compare-tls.sh PROGRAMS, the folder with raft-kv, raft-kv-client and raft-kv-benchmark" >&2
    exit 2
fi
programs=$(realpath -- "$programs")
scripts=$(realpath -- "$(dirname "$0")")
rounds=${COMPARE_ROUNDS:-21}

work=$(mktemp -d "$programs/compare.XXXXXX")
. "$scripts/clusters.sh"
trap 'stop_nodes; rm -rf -- "$work"' EXIT
trap 'exit 130' INT TERM
cd "$work"

clusters=(plain tls users)
"$programs/raft-kv-client" certs init >/dev/null
for node in 0 1 2; do "$programs/raft-kv-client" certs node "node$node" >/dev/null; done
token=$(RAFT_KV_AUTH_FILE=users.toml "$programs/raft-kv-client" user add load --admin 2>/dev/null)

start() { # start PLACE: the cluster at that place of the list
    local port=$((27431 + 10 * $1)) node settings members=
    for node in 0 1 2; do members+=${members:+,}node$node=127.0.0.1:$((port + node)); done
    for node in 0 1 2; do
        settings=()
        (($1 < 1)) || settings+=(RAFT_KV_PEERS_CA=certs/ca.crt RAFT_KV_{TLS,PEERS}_CERT="certs/node$node.crt"
            RAFT_KV_{TLS,PEERS}_KEY="certs/node$node.key")
        (($1 < 2)) || settings+=(RAFT_KV_AUTH_FILE=users.toml)
        env "${settings[@]}" "$programs/raft-kv" --node-id "node$node" --data-dir "${clusters[$1]}$node" \
            --cluster "$members" >"${clusters[$1]}$node.log" 2>&1 &
        nodes+=($!)
    done
}

load() { # load PLACE ARGUMENT...: prints the load generator's report on that cluster
    local place=$1 scheme=http options=() pids=${nodes[*]:3*$1:3}
    shift
    ((place < 1)) || scheme=https options+=(--cacert certs/ca.crt)
    ((place < 2)) || options+=(--token "$token")
    "$programs/raft-kv-benchmark" --endpoints "$scheme://127.0.0.1:$((27431 + 10 * place))" "${options[@]}" \
        --server-pids "${pids// /,}" --via client --concurrency "${COMPARE_CALLERS:-100}" --value-size 256 \
        --keys 10000 --duration "${COMPARE_DURATION:-1s}" --output json "$@" 2>load.log
}

fail() {
    echo "compare-tls: the load on the cluster '${clusters[$1]}' failed: $(tail -n 1 load.log)" >&2
    exit 3
}

for place in 0 1 2; do start "$place"; done
# The first load that succeeds shows that the cluster serves, and writes the keys.
for place in 0 1 2; do
    for ((tries = 1; ; tries++)); do
        if load "$place" --ops get >/dev/null; then break; fi
        ((tries < 30)) || fail "$place"
        sleep 1
    done
done

for ((round = 1; round <= rounds; round++)); do
    echo "compare-tls: round $round of $rounds" >&2
    for op in put get; do
        for turn in 0 1 2; do
            place=$(((round + turn) % 3))
            load "$place" --ops "$op" --no-load >>"${clusters[place]}.$op" || fail "$place"
        done
    done
done

PYTHONPATH=$scripts python3 -B - "${clusters[@]}" <<'PYTHON'
import json
import sys
from statistics import median

from markdown_table import table


def phases(cluster, op):
    with open(f"{cluster}.{op}") as lines:
        return [json.loads(line)["phases"][0] for line in lines]


def row(cluster, op):
    rounds = phases(cluster, op)
    ratios = sorted(one["server_cpu_us"] / plain["server_cpu_us"] for one, plain in zip(rounds, phases("plain", op)))
    quarter = len(ratios) // 4
    return [
        op,
        cluster,
        f"{median(one['operations_per_second'] for one in rounds):.0f}",
        f"{median(one['server_cpu_us'] for one in rounds):.1f}",
        f"{median(ratios):.3f}",
        f"{ratios[quarter]:.2f} to {ratios[-1 - quarter]:.2f}",
        str(sum(one["failed"] for one in rounds)),
    ]


head = ["workload", "cluster", "ops/s", "CPU (us)", "CPU : plain", "middle half", "errors"]
print(table(head, [row(cluster, op) for op in ("put", "get") for cluster in sys.argv[1:]], 2))
PYTHON
