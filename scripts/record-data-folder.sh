#!/bin/sh
# Records small data folders, backups and modules of a release, which later builds have to replay,
# restore and run (tests/tests/cluster/upgrade/level_5.rs). Requires age-keygen.
#
# Usage: scripts/record-data-folder.sh PROGRAMS ARCHIVE
#
# PROGRAMS is the folder with that release's raft-kv and raft-kv-client, and with the modules of
# scripts/record-modules.sh. ARCHIVE is tests/fixtures/level-N.tar.xz.
# The node is killed at the end, so its last writes are only in the Raft log. All timers but one key's
# are due in an hour, as are the sleeping runs.
set -eu

# shellcheck source=scripts/record-helpers.sh
. "$(dirname "$0")/record-helpers.sh"

objects="seats seats-ts seats-2 seats-ts-2"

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
    for plugin in $objects; do
        token=$(post "$plugin/objects/$1/hold" '{"seat":"A1","who":"ada"}')
        post "$plugin/objects/$1/confirm" '{"seat":"A1","token":'"$token"'}'
        post "$plugin/objects/$1/hold" '{"seat":"A2","who":"bob","seconds":3600}'
        post "$plugin/objects/$1/Order.place" '{}'
        wait_for sleep --keyspace "$plugin" workflow show "$1" checkout
        wait_for "$1" --keyspace "$plugin" outbox list --dead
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
        for plugin in $objects; do ask "$plugin" object show $key --output json; done
    done
}

# Leaves the locks of one transaction before its commit point, and of one after it.
hold_transactions() { # hold_transactions PREFIX
    for state in undecided committed; do
        before=$(client shard locks | wc -l)
        puts=$(seq -s , -f '{"put":{"key":"'"$1/$state"'/%g","value":"'$state'"}}' 5)
        post default/kv-atomic '{"operations":['"$puts"']}' >/dev/null 2>&1 || [ $state = undecided ]
        [ "$(client shard locks | wc -l)" -gt "$before" ] || fail "the keys $1/$state* need free slots in both shards"
    done
}

# Notes the state hashes that the release itself replays a folder to. The command has to wait for the replay.
note_hashes() { # note_hashes FOLDER WORD...
    folder=$work/$1
    shift
    cp -R -- "$folder" "$work/copy"
    # A wake that races with the replay would add an entry to the hash.
    failpoints=${RAFTKV_FAILPOINTS:-}
    export RAFTKV_FAILPOINTS="$failpoints;task-wakes=sleep(3600000)"
    start copy
    RAFTKV_FAILPOINTS=$failpoints
    client "$@" >/dev/null
    client status --node --output json >"$folder-status.json"
    crash
    rm -rf -- "$work/copy"
}

age-keygen -o "$work/identity.txt"
age-keygen -y "$work/identity.txt" >"$work/recipients.txt"
for module in example $objects; do cp -- "$programs/$module.wasm" "$work"; done

start data --shards 2
for plugin in $objects; do client plugin upload "$work/$plugin.wasm" >/dev/null; done
for plugin in lock queue ledger $objects; do
    client keyspace create "$plugin" --plugin "$plugin" --slots 4 --shards 1 --max-bytes 1GiB >/dev/null
done
# Calls wait since the node lacks the endpoint, and messages to `default` since they have no grant.
for plugin in $objects; do client keyspace grant "$plugin" --endpoint payments >/dev/null; done
client keyspace create etcd --plugin etcd --config keep-revisions=1000 >/dev/null
post ledger/apply/bank '{"op":"open","account":"ann","deposit":100}' >/dev/null
write flushed
call_plugins flushed 1
client shard split shard_0 --into shard_0,shard_2 >/dev/null
stop

start data --shards 2
write replayed
call_plugins replayed 2
# A turn of a run leaves a timer of 10 s, which would make the folder differ from its backup.
sleep 12
client scan "" --output json >"$work/pairs.json"
ask_plugins >"$work/answers.txt"
post etcd/v3/kv/range '{"key":"AA==","range_end":"AA=="}' >"$work/etcd.json"
client backup create "$work/data-backup" --all-keyspaces >/dev/null
client --keyspace default backup create "$work/encrypted-backup" --recipients "$work/recipients.txt" >/dev/null
crash
note_hashes data backup compare "$work/data-backup"

# Users get a folder of their own, since it requires tokens.
start users --shards 1
client user add root --admin >"$work/root.token"
client auth on >/dev/null
export RAFT_KV_TOKEN_FILE="$work/root.token"
client user add flushed --write flushed/ >"$work/rotated.token"
client user add leaver --admin >"$work/removed.token"
stop
start users
client user add replayed --write replayed/ --expires 36500d >"$work/replayed.token"
client user rotate flushed >"$work/flushed.token"
client user remove leaver >/dev/null
for key in flushed replayed; do client put $key/key "of $key" >/dev/null; done
client user list >"$work/users.txt"
client backup create "$work/users-backup" --all-keyspaces >/dev/null
crash
unset RAFT_KV_TOKEN_FILE

# A lock prevents backups, so the transactions get a folder of their own.
export RAFTKV_FAILPOINTS="decide=refuse(undecided);finish=refuse(committed);recover=hold($work)"
start locked --shards 2
hold_transactions flushed
stop
start locked --shards 2
hold_transactions replayed
client shard locks >"$work/locks.txt"
crash
note_hashes locked shard locks

pack
