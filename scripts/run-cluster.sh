#!/usr/bin/env bash
# Runs a cluster of three nodes in this terminal until Ctrl-C, or until one of them
# ends.
#
# Usage: scripts/run-cluster.sh PROGRAM
#
#   PROGRAM        the program raft-kv
#   CLUSTER_DIR    where the nodes keep their data (default ./data/cluster)
#   CLUSTER_PORT   port of the first node; the others have those after it (default 5001)
#
# Exit codes: 0 stopped by Ctrl-C or SIGTERM, 2 bad usage, 3 a node ended by itself.
set -euo pipefail

program=${1:-}
if [[ ! -x $program ]]; then
    echo "usage: scripts/run-cluster.sh PROGRAM${program:+; there is no program $program}" >&2
    exit 2
fi
folder=${CLUSTER_DIR:-./data/cluster}
port=${CLUSTER_PORT:-5001}

cluster=
for node in 1 2 3; do
    cluster+=${cluster:+,}node$node=127.0.0.1:$((port + node - 1))
done

nodes=()
stopping=
stop() {
    stopping=yes
    # One that has ended already needs no signal.
    ((${#nodes[@]} == 0)) || kill -TERM "${nodes[@]}" 2>/dev/null || true
}
trap stop HUP INT TERM

# Copies its input to stderr, with a node's name before each line.
label() {
    trap '' HUP INT TERM
    while IFS= read -r line || [[ -n $line ]]; do printf '%s | %s\n' "$1" "$line" >&2; done
}

all_run() {
    local node
    for node in "${nodes[@]}"; do kill -0 "$node" 2>/dev/null || return 1; done
}

# Job control gives each node a process group of its own, so that Ctrl-C reaches it once, through this script.
set -m
for node in 1 2 3; do
    "$program" --node-id "node$node" --data-dir "$folder/node$node" --cluster "$cluster" \
        </dev/null 2> >(label "node$node") &
    nodes+=($!)
done
set +m
echo "three nodes: http://127.0.0.1:$port to $((port + 2)); Ctrl-C stops them" >&2

code=0
while [[ -z $stopping ]] && all_run; do sleep 0.2 || true; done
if [[ -z $stopping ]]; then
    echo "a node ended; stopping the others" >&2
    code=3
    stop
fi
for node in "${nodes[@]}"; do
    while kill -0 "$node" 2>/dev/null; do wait "$node" || true; done
done
exit "$code"
