#!/bin/sh
# Records small data folders, backups and a plugin of a release, which later builds have to replay,
# restore and run (tests/tests/cluster/upgrade/last_release.rs).
#
# Usage: scripts/record-data-folder.sh PROGRAMS ARCHIVE [PORT]
#
# PROGRAMS is the folder with that release's raft-kv, raft-kv-client and queue.wasm, which its
# `scripts/build-plugins.sh --out PROGRAMS queue` builds. ARCHIVE is tests/fixtures/level-N.tar.gz.
# Nodes are killed at the end, so their last writes are only in the Raft log.
# Compiled plugins are left out: they fit only one processor.
set -eu

if [ $# -lt 2 ] || [ $# -gt 3 ] || [ ! -x "$1/raft-kv" ] || [ ! -f "$1/queue.wasm" ]; then
    echo "usage: scripts/record-data-folder.sh PROGRAMS ARCHIVE [PORT]; PROGRAMS has to hold raft-kv and queue.wasm" >&2
    exit 2
fi
programs=$1 archive=$2 port=${3:-5001}
work=$(mktemp -d)
node=
trap '[ -z "$node" ] || kill -KILL "$node"; rm -rf -- "$work"' EXIT

client() { "$programs/raft-kv-client" --endpoints "http://127.0.0.1:$port" "$@"; }

start() { # start FOLDER [OPTION...]
    folder=$work/$1
    shift
    "$programs/raft-kv" --data-dir "$folder" --port "$port" --shards 2 --log warn "$@" &
    node=$!
    until curl -sf -o /dev/null "http://127.0.0.1:$port/readyz"; do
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
    client put "$1/brief" "for an hour" --ttl 1h
    curl -sSf -X POST -H "Idempotency-Key: $1" -o "$work/$1.json" "http://127.0.0.1:$port/kv/once/increment"
} >/dev/null

# Takes a backup, kills the node, and notes the state hashes that the release itself replays its folder to.
finish() { # finish FOLDER
    client backup create "$work/$1-backup" >/dev/null
    crash
    cp -R -- "$work/$1" "$work/copy"
    start copy
    client backup compare "$work/$1-backup" >/dev/null
    client status --node --output json >"$work/$1-status.json"
    crash
    find "$work/$1/plugins" -type f ! -name '*.wasm' -delete
    rm -rf -- "$work/copy" "$work/$1"/state/LOG*
    # The archive then has each module once.
    ln -f -- "$work/$1"/plugins/*.wasm "$work/$1-backup/"
}

start data
write flushed
client shard split shard_0 --into shard_0,shard_2 >/dev/null
kill -TERM "$node"
wait "$node"

start data
write replayed
client scan "" --output json >"$work/pairs.json"
finish data

start queue --plugin "$programs/queue.wasm"
for body in first second; do client call mail "{\"op\": \"send\", \"body\": \"$body\"}" >/dev/null; done
client call mail malformed >/dev/null 2>&1 || true
finish queue
ln -- "$work"/queue/plugins/*.wasm "$work/queue.wasm"

date +%s >"$work/time"
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner -cf - . | gzip -9n >"$archive"
