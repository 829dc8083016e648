# shellcheck shell=bash
# Clusters of three nodes on this machine, for the scripts that measure them. To be sourced, with `set -euo
# pipefail` in force and `work` naming an empty folder, which the caller removes.

nodes=()

stop_nodes() {
    ((${#nodes[@]} == 0)) || kill -TERM "${nodes[@]}" 2>/dev/null || true
    ((${#nodes[@]} == 0)) || wait "${nodes[@]}" 2>/dev/null || true
    nodes=()
}

endpoints() { # endpoints PORT: of the three nodes whose ports begin there
    echo "http://127.0.0.1:$1,http://127.0.0.1:$(($1 + 1)),http://127.0.0.1:$(($1 + 2))"
}

start_raftkv() { # start_raftkv NAME PROGRAMS PORT [ARGUMENT...]: adds the nodes' process ids to `nodes`
    local name=$1 programs=$2 port=$3 cluster= node
    shift 3
    for node in 0 1 2; do cluster+=${cluster:+,}node$node=127.0.0.1:$((port + node)); done
    for node in 0 1 2; do
        "$programs/raft-kv" --node-id "node$node" --data-dir "$work/$name$node" \
            --cluster "$cluster" "$@" >"$work/$name$node.log" 2>&1 &
        nodes+=($!)
    done
}

start_shards() { # start_shards NAME PROGRAMS PORT SHARDS: with more slots if the default of 256 is too few
    local slots=256
    if (($4 > slots)); then
        while ((slots < 4 * $4 && slots < 16384)); do slots=$((slots * 2)); done
    fi
    start_raftkv "$1" "$2" "$3" --shards "$4" --slots "$slots"
}

wait_for_leaders() { # wait_for_leaders PORT: until all shards serve; older versions answer a plain "ok" then
    wait_until "$1" '/readyz?verbose' '"ready":true,"unavailable_shards":\[\]\|^ok$'
}

wait_until() { # wait_until PORT PATH TEXT: until all three nodes answer with the text
    local node tries
    for node in 0 1 2; do
        for ((tries = 0; ; tries++)); do
            if exec 3<>"/dev/tcp/127.0.0.1/$(($1 + node))"; then
                printf 'GET %s HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n' "$2" >&3
                if grep -q "$3" <&3; then exec 3>&-; break; fi
                exec 3>&-
            fi 2>/dev/null
            if ((tries == 1200)); then
                echo "a node does not get ready; what the nodes said last:" >&2
                tail -n 5 "$work"/*.log >&2
                exit 3
            fi
            sleep 0.1
        done
    done
}
