#!/bin/sh
# Records a small data folder of a release, which later builds have to open, replay and serve
# (tests/tests/cluster/upgrade/recorded.rs).
#
# Usage: scripts/record-data-folder.sh PROGRAMS ARCHIVE [PORT]
#
# PROGRAMS is the folder with that release's raft-kv and raft-kv-client; ARCHIVE is
# tests/fixtures/level-N.tar.gz. The node is killed at the end, so its last writes are only in the Raft log.
# Compiled plugins are left out: they fit only one processor.
set -eu

if [ $# -lt 2 ] || [ $# -gt 3 ] || [ ! -x "$1/raft-kv" ]; then
    echo "usage: scripts/record-data-folder.sh PROGRAMS ARCHIVE [PORT]; PROGRAMS has to hold raft-kv" >&2
    exit 2
fi
programs=$1 archive=$2 port=${3:-5001}
work=$(mktemp -d)
node=
trap '[ -z "$node" ] || kill -KILL "$node"; rm -rf -- "$work"' EXIT

client() { "$programs/raft-kv-client" --endpoints "http://127.0.0.1:$port" "$@"; }

start() { # start FOLDER
    "$programs/raft-kv" --data-dir "$work/$1" --port "$port" --shards 2 --log warn &
    node=$!
    until client scan "" >/dev/null 2>&1; do
        kill -0 "$node"
        sleep 0.1
    done
}

crash() {
    kill -KILL "$node"
    wait "$node" 2>/dev/null || true
    node=
}

write() { # write PREFIX
    for n in $(seq 20); do client put "$1/$n" "value $n"; done
    client put "$1/1" overwritten
    client delete "$1/2"
    client put "$1/expiring" "in a century" --ttl 36500d
    client put "$1/3" refused --if-absent 2>&1 || true
    client atomic "put {$1}/a 1" "put {$1}/b 2"
    client increment counter --by 3
} >/dev/null

start data
write flushed
client shard split shard_0 --into shard_0,shard_2 >/dev/null
kill -TERM "$node"
wait "$node"

start data
write replayed
client scan "" --output json >"$work/pairs.json"
crash

# The state hashes that the release itself comes to when it starts from the folder.
cp -R -- "$work/data" "$work/copy"
start copy
client status --node --output json >"$work/status.json"
crash

find "$work/data/plugins" -type f ! -name '*.wasm' -delete
rm -f -- "$work"/data/state/LOG*
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner -cf - data pairs.json status.json | gzip -9n >"$archive"
