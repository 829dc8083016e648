#!/bin/sh
# Records clusters that stand in for those of format 2 (tests/tests/cluster/upgrade/format_2.rs). They run that
# format's module of the store at feature level 1, which has the same rows, records and log files.
#
# Usage: scripts/record-format-2.sh PROGRAMS ARCHIVE
#
# PROGRAMS is the folder with the programs of release 0.3.0: later ones do not serve at level 1.
set -eu

# shellcheck source=scripts/record-helpers.sh
. "$(dirname "$0")/record-helpers.sh"

fixtures=$(dirname "$0")/../tests/fixtures
export RAFT_KV_UPGRADE_HOLD_LEVEL=1
stop_cluster() { for node in 3 2 1; do signal TERM $node; done; }

tar -xOf "$fixtures/format-2.tar.gz" --wildcards '*.wasm' >"$work/kv.wasm"
tar -xOf "$fixtures/level-2.tar.gz" --wildcards './queue/plugins/*.wasm' >"$work/queue.wasm"
start_cluster merged --shards 4 --plugin "$work/kv.wasm"
client plugin upload "$work/queue.wasm"
client plugin upload "$fixtures/kv-0.1.0.wasm"
client plugin activate queue 0.1.0 --shards shard_2
client shard delete shard_3
# This copy misses all writes, and keeps a shard that is merged away.
signal TERM 3
cp -R -- "$work/merged/node3" "$work/merged/stale"
launch 3 merged/node3
await 3
# This key is in shard_2, and those below are in shard_0 and shard_1.
client call k0 '{"op":"send","body":"hello"}'
for key in k7 k8 k10 k16 k17 k28 k32 k34 k43 k48 k14 k15 k22 k35 k36 k40 k47 k49 k53 k59; do
    client put $key $key --ttl 36500d
    client get $key --output json >>"$work/pairs.json"
done
# One slot takes several blocks.
for key in '{k7}1' '{k7}2' '{k7}3'; do
    head -c 600000 /dev/zero | tr '\0' v | curl -sSf -X PUT --data-binary @- -g "http://127.0.0.1:$port/kv/$key"
    client get "$key" --output json >>"$work/pairs.json"
done
client shard merge --sources shard_0,shard_1 --target shard_0
stop_cluster

start_cluster far --shards 1
client shard create far --nodes node3
stop_cluster
rm -r -- "$work/merged/node3" "$work/far/node3" "$work"/*.wasm
sed -i 's/"format": 9/"format": 2/' "$work"/*/*/identity.json
pack
