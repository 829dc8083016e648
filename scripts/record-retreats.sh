#!/bin/sh
# Records nodes that crashed while a rollback converted their rows back (tests/tests/cluster/upgrade/retreats.rs).
# Requires jq.
#
# Usage: scripts/record-retreats.sh PROGRAMS ARCHIVE
#
# PROGRAMS is as for scripts/record-data-folder.sh. The archive gets the folders level-4 and level-5, since these levels
# note a retreat in different ways. Each has 4,000 prices of 3 euros, which its plugin shows as 300 cents.
set -eu

# shellcheck source=scripts/record-helpers.sh
. "$(dirname "$0")/record-helpers.sh"

applied() { client status --node --output json | jq '.shards[0].applied_index'; }

for level in 4 5; do
    export RAFT_KV_UPGRADE_HOLD_LEVEL=$level
    start level-$level --shards 1 --plugin "$programs/prices-1.wasm"
    client plugin upload "$programs/prices-2.wasm"
    client plugin activate prices 2.0.0
    post default/apply/shop 0,4000,300
    before=$(applied)
    client plugin rollback prices 2>/dev/null &
    rollback=$!
    wait_for "converts its rows back" operation list
    until [ "$(applied)" -ge $((before + 10)) ]; do sleep 0.05; done
    client operation list | grep -q "converts its rows back" || fail "the retreat of level $level has ended; record again"
    crash
    kill $rollback
done >/dev/null
pack
