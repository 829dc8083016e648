#!/usr/bin/env bash
# Builds the node with profile-guided optimisation (PGO): once with counters, and again with the counts of a
# training run. The compiler then inlines and packs together the code that requests pass through. Only Rust is
# optimised so, not RocksDB. Each build compiles all crates that the node needs.
#
# Usage: scripts/pgo.sh TARGET_DIR [ARGUMENT...]
#        scripts/pgo.sh --check     only checks the tools and the environment
#
#   TARGET_DIR           cargo's target folder. The training uses raft-kv-client and raft-kv-benchmark from
#                        TARGET_DIR/dist, and the optimised raft-kv is put there; the next ordinary build replaces it
#   ARGUMENT             more for both builds
#   CARGO, CARGO_FLAGS   as in the Makefile
#   LLVM_PROFDATA        the program llvm-profdata of rustc's LLVM version, if it is not rustup's or Debian's
#
# Exit codes: 0 done, 2 bad usage, 3 llvm-profdata is missing or a node failed; others are those of what failed.
set -euo pipefail
scripts=$(realpath -- "$(dirname "$0")")
. "$scripts/helpers.sh"

host=$(rustc --print host-tuple)
[[ -z ${RUSTFLAGS+set}${CARGO_ENCODED_RUSTFLAGS+set}${CARGO_BUILD_RUSTFLAGS+set} ]] ||
    quit 2 "RUSTFLAGS and the flags for PGO exclude each other; set target.$host.rustflags in cargo's configuration instead"
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
[[ -n ${LLVM_PROFDATA:-} ]] || has "$profdata" || profdata=llvm-profdata-$llvm
has "$profdata" || quit 3 "PGO needs llvm-profdata of LLVM $llvm: run \`rustup component add llvm-tools\`, \
install Debian's llvm-$llvm, or set LLVM_PROFDATA"
[[ ${1:-} != --check ]] || exit 0

[[ -x ${1:-}/dist/raft-kv-client && -x $1/dist/raft-kv-benchmark ]] ||
    quit 2 "usage: scripts/pgo.sh TARGET_DIR [ARGUMENT...], with raft-kv-client and raft-kv-benchmark in TARGET_DIR/dist"
target=$(realpath -- "$1")
shift

# With a target named, the flags do not reach build scripts and macros, and the node gets a folder of its own.
built=$target/$host/dist
build() { # build FLAG ARGUMENT...
    # shellcheck disable=SC2086 # the flags are words
    CARGO_TARGET_DIR=$target "$scripts/cargo-profile.sh" dist build \
        --target "$host" --config "target.$host.rustflags=['$1']" \
        --workspace --exclude raft-lite-sim --bin raft-kv ${CARGO_FLAGS:-} "${@:2}"
}

# A node that lacks its port ends at once, and the load must not go to whoever has that port.
check_nodes() {
    local node
    for node in "${nodes[@]}"; do
        kill -0 "$node" 2>/dev/null || quit 3 "a node of the training has ended: $(tail -n 3 "$work"/*.log)"
    done
}

load() { "$target/dist/raft-kv-benchmark" --duration 2s "$@" >/dev/null; }
client() { "$target/dist/raft-kv-client" "$@" >/dev/null; }

# What the training leaves out is optimised for size, so it uses each way in, with few and many callers.
exercise() { # exercise URL
    export RAFT_KV_ENDPOINTS=$1
    local tries
    for ((tries = 1; ; tries++)); do
        sleep 2
        check_nodes
        if client --timeout 1s scan '' 2>"$work/client.log"; then break; fi
        ((tries < 30)) || quit 3 "the training's cluster does not serve: $(tail -n 3 "$work"/*.log)"
    done
    load --ops put,get --keys 20000 --via client
    load --ops put,get --keys 20000 --no-load
    load --ops mixed --keys 20000 --no-load --concurrency 2
    load --ops put,get --keys 20000 --no-load --concurrency 16 --batch 50
    load --ops ycsb-a,ycsb-e,ycsb-f --keys 5000 --via client --concurrency 8
    local method
    for method in PUT GET DELETE; do
        curl --disable --noproxy '*' --max-time 10 --silent --show-error --fail --fail-early \
            --request "$method" --data-raw "$([[ $method != PUT ]] || echo value)" \
            ${RAFT_KV_CACERT:+--cacert "$RAFT_KV_CACERT"} ${RAFT_KV_TOKEN:+--oauth2-bearer "$RAFT_KV_TOKEN"} \
            "$1/kv/key[1-300]" >/dev/null
    done
    client backup create "$(mktemp -d "$work/backup.XXXXXX")"
    check_nodes
}

train() ( # train FOLDER: runs its node, which writes its counts when it stops
    work=$1
    . "$scripts/../benches/scripts/clusters.sh"
    trap stop_nodes EXIT
    trap 'exit 130' INT TERM
    cd "$work"
    # The caller's settings must neither change the training nor direct it to another cluster.
    unset "${!RAFT_KV_@}"
    export LLVM_PROFILE_FILE=$work/%p.profraw

    start_shards plain "$work" 20601 200
    exercise http://127.0.0.1:20601
    stop_nodes

    client certs init
    export RAFT_KV_AUTH_FILE=users.toml RAFT_KV_PEERS_CA=certs/ca.crt RAFT_KV_CACERT=certs/ca.crt
    RAFT_KV_TOKEN=$("$target/dist/raft-kv-client" user add load --admin 2>/dev/null)
    export RAFT_KV_TOKEN
    for node in 0 1 2; do
        client certs node "node$node"
        env RAFT_KV_{TLS,PEERS}_CERT="certs/node$node.crt" RAFT_KV_{TLS,PEERS}_KEY="certs/node$node.key" \
            ./raft-kv --node-id "node$node" --data-dir "tls$node" >"tls$node.log" 2>&1 \
            --cluster node0=127.0.0.1:20611,node1=127.0.0.1:20612,node2=127.0.0.1:20613 &
        nodes+=($!)
    done
    exercise https://127.0.0.1:20611
    client shard split shard_0 --into shard_0,half
    client shard merge --sources half --target shard_0
)

folder=$target/pgo
mkdir -p "$folder"
build "-Cprofile-generate=$folder/counts" "$@"
# Another training would give other counts, and all crates would be compiled again for them.
inputs=$(cat -- "$built/raft-kv" "$scripts/pgo.sh" | cksum)
if [[ ! -f $folder/raft-kv.profdata || $(cat "$folder/trained" 2>/dev/null) != "$inputs" ]]; then
    rm -rf -- "$folder/trained" "$folder/training"
    mkdir "$folder/training"
    cp -- "$built/raft-kv" "$folder/training/"
    echo "pgo: training, for about a minute" >&2
    train "$folder/training"
    "$profdata" merge --output "$folder/raft-kv.profdata" "$folder"/training/*.profraw
    echo "$inputs" >"$folder/trained"
    rm -rf -- "$folder/training"
fi
build "-Cprofile-use=$folder/raft-kv.profdata" "$@"
# The file that is there is a hard link into cargo's cache.
rm -f -- "$target/dist/raft-kv"
cp -- "$built/raft-kv" "$target/dist/"
