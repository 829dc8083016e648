#!/bin/sh
# Records clusters of three nodes that crashed with unequal meta logs (tests/tests/cluster/upgrade/clusters.rs).
#
# Usage: scripts/record-clusters.sh PROGRAMS ARCHIVE
#
# PROGRAMS is the folder with the programs of release 0.3.0: later ones do not serve below level 5.
# The archive gets a cluster for each of four feature levels. In each, node3 has missed the second half of the writes
# and changes, and only node1 has meta's last entry, which turns the balancer on.
set -eu

# shellcheck source=scripts/record-helpers.sh
. "$(dirname "$0")/record-helpers.sh"

write() { # write PREFIX
    for n in $(seq 10); do client put "$1/$n" "value $n"; done
    client delete "$1/2"
    client put "$1/expiring" "in a century" --ttl 36500d
    client increment counter --by 3
}

last_of_meta() { # last_of_meta NUMBER
    "$programs/raft-kv" check --data-dir "$work/$cluster/node$1" | sed -n 's/^meta: .*last \([0-9]*\).*/\1/p'
}

for level in 1 2 4 5; do
    cluster=level-$level
    export RAFT_KV_UPGRADE_HOLD_LEVEL="$level"
    start_cluster "$cluster" --shards 2
    write early
    if [ "$level" -ge 3 ]; then client keyspace create jobs --plugin queue --version 0.1.3 --slots 1; fi
    client shard split shard_0 --into shard_0,shard_2
    client shard transfer-leader meta node1
    signal KILL 3

    write late
    client plugin upload "$(dirname "$0")/../tests/fixtures/kv-0.3.1.wasm"
    if [ "$level" -ge 3 ]; then
        client --keyspace jobs call mail '{"op":"send","body":"late"}'
        # A module that only this release embeds becomes the target of a rollback.
        client --keyspace jobs plugin activate queue 0.1.4
    fi
    if [ "$level" -ge 5 ]; then client user add late --admin >"$work/$cluster/late.token"; fi
    client scan "" --output json >"$work/$cluster/pairs.json"
    client backup create "$work/$cluster/backup"

    # The leader appends the change before it notices that it has lost its majority.
    kill -STOP "$(cat "$pids/2")"
    ! curl -sf -m 2 -X PUT "http://127.0.0.1:$port/admin/balancer" -d '{"enabled":true}' || fail "the last change is committed"
    for number in 1 2; do signal KILL $number; done
    if [ "$(last_of_meta 1)" -le "$(last_of_meta 2)" ] || [ "$(last_of_meta 2)" -le "$(last_of_meta 3)" ]; then
        fail "the meta logs of level $level are not unequal; record again"
    fi
done >/dev/null
pack
