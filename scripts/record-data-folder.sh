#!/bin/sh
# Records a small data folder, a backup and two modules of a release, which later builds have to replay,
# restore and run (tests/tests/cluster/upgrade/level_3.rs).
#
# Usage: scripts/record-data-folder.sh PROGRAMS ARCHIVE [PORT]
#
# PROGRAMS is the folder with that release's raft-kv and raft-kv-client, and with seats.wasm and seats-ts.wasm.
# Its `raft-kv-plugin build` makes these of its plugins/seats and, after `npm pkg set name=seats-ts` there,
# of its plugins/seats-ts. ARCHIVE is tests/fixtures/level-N.tar.xz.
# The node is killed at the end, so its last writes are only in the Raft log. All timers but one key's
# are due in an hour. Compiled plugins are left out: they fit only one processor.
set -eu

if [ $# -lt 2 ] || [ $# -gt 3 ] || [ ! -x "$1/raft-kv" ] || [ ! -f "$1/seats.wasm" ] || [ ! -f "$1/seats-ts.wasm" ]; then
    echo "usage: scripts/record-data-folder.sh PROGRAMS ARCHIVE [PORT]; PROGRAMS has to hold raft-kv, seats.wasm and seats-ts.wasm" >&2
    exit 2
fi
programs=$1 archive=$2 port=${3:-5001}
work=$(mktemp -d)
node=
trap '[ -z "$node" ] || kill -KILL "$node"; rm -rf -- "$work"' EXIT

client() { "$programs/raft-kv-client" --endpoints "http://127.0.0.1:$port" --timeout 5m "$@"; }
post() { curl -sSf -w '\n' "http://127.0.0.1:$port/ks/$1" -d "$2"; } # post PATH BODY

start() { # start FOLDER
    "$programs/raft-kv" --data-dir "$work/$1" --port "$port" --shards 2 --log warn &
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
    client put "$1/blob" "$(seq -s , 3000)"
    client increment counter --by 3
    client put "$1/brief" "for an hour" --ttl 1h
    curl -sSf -X POST -H "Idempotency-Key: $1" -o "$work/$1.json" "http://127.0.0.1:$port/kv/once/increment"
} >/dev/null

call_plugins() { # call_plugins KEY LEASE
    post "lock/apply/$1" '{"op":"acquire","lock":"'"$1"'","owner":"ann","ttl_ms":3600000}'
    post "queue/apply/$1" '{"op":"send","body":"received"}'
    post "queue/apply/$1" '{"op":"receive","visibility_ms":3600000}'
    post "queue/apply/$1" '{"op":"send","body":"delayed","delay_ms":3600000}'
    post "queue/apply/$1-ready" '{"op":"send","body":"ready"}'
    post ledger/apply/bank '{"op":"open","account":"'"$1"'"}'
    post ledger/apply/bank '{"op":"transfer","id":"'"$1"'","from":"ann","to":"'"$1"'","amount":30}'
    post etcd/v3/lease/grant '{"ID":'"$2"',"TTL":3600}'
    encoded=$(printf %s "$1" | base64)
    post etcd/v3/kv/put '{"key":"'"$encoded"'","value":"YmFy","lease":'"$2"'}'
    post etcd/v3/kv/put '{"key":"Zm9v","value":"'"$encoded"'"}'
    for plugin in seats seats-ts; do
        token=$(post "$plugin/objects/$1/hold" '{"seat":"A1","who":"ada"}')
        post "$plugin/objects/$1/confirm" '{"seat":"A1","token":'"$token"'}'
        post "$plugin/objects/$1/hold" '{"seat":"A2","who":"bob","seconds":3600}'
    done
} >/dev/null

# Prints a command in one line, and the release's answer in the next.
ask() { # ask KEYSPACE WORD...
    answer=$(client --keyspace "$@")
    printf '%s\n' "--keyspace $*" "$answer"
}

ask_plugins() {
    ask ledger call bank '{"op":"audit"}' --query
    ask ledger call bank '{"op":"balance","account":"ann"}' --query
    for key in flushed replayed; do
        ask lock call $key '{"op":"holder","lock":"'$key'"}' --query
        ask ledger call bank '{"op":"balance","account":"'$key'"}' --query
        ask ledger call bank '{"op":"transfer","id":"'$key'"}' --query
        for plugin in seats seats-ts; do ask $plugin object show $key --output json; done
    done
}

start data
for plugin in seats seats-ts; do
    cp -- "$programs/$plugin.wasm" "$work"
    client plugin upload "$work/$plugin.wasm" >/dev/null
done
for plugin in lock queue ledger seats seats-ts; do
    client keyspace create $plugin --plugin $plugin --slots 4 --shards 1 --max-bytes 1GiB >/dev/null
done
client keyspace create etcd --plugin etcd --config keep-revisions=1000 >/dev/null
post ledger/apply/bank '{"op":"open","account":"ann","deposit":100}' >/dev/null
write flushed
call_plugins flushed 1
client shard split shard_0 --into shard_0,shard_2 >/dev/null
kill -TERM "$node"
wait "$node"

start data
write replayed
call_plugins replayed 2
client scan "" --output json >"$work/pairs.json"
ask_plugins >"$work/answers.txt"
post etcd/v3/kv/range '{"key":"AA==","range_end":"AA=="}' >"$work/etcd.json"
client backup create "$work/data-backup" --all-keyspaces >/dev/null
crash

# Notes the state hashes that the release itself replays its folder to.
cp -R -- "$work/data" "$work/copy"
start copy
client backup compare "$work/data-backup" >/dev/null
client status --node --output json >"$work/data-status.json"
crash
find "$work/data/plugins" -type f ! -name '*.wasm' -delete
rm -rf -- "$work/copy" "$work"/data/state/LOG*

date +%s >"$work/time"
# Unlike gzip, xz stores the copies of a module once.
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner -cf - . | xz -8 >"$archive"
