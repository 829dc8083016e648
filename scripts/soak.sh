#!/bin/sh
# Runs a randomized test for a given time, and prints its seed and result. See docs/soak.md.
#
# Usage: scripts/soak.sh NAME SECONDS [SEED]
#
#   disasters  real nodes are killed, stall and lose their disks (tests/tests/disasters.rs)
#   chaos      shards split, merge and move while real nodes are killed (tests/tests/chaos.rs)
#   keyspaces  the same with five plugins, swaps and deleted keyspaces (tests/tests/keyspaces/chaos.rs)
#   watch      50 watchers through faults, shard changes and swaps (tests/tests/watch/chaos.rs)
#   strain     failing timers, a full queue and contended locks through faults (tests/tests/watch/strain.rs)
#   shop       the example shop through faults, shard changes and swaps (tests/tests/tools/shop_chaos.rs)
#   checkout   the same with the workflow shop, for at least RAFTKV_TEST_CHECKOUTS orders
#   transactions  a bank and lists through faults, shard changes and swaps (tests/tests/transactions/chaos.rs)
#   sim        the simulator, one seed after the other, from SEED on
#
# Exit codes: 0 passed, 1 failed, 2 bad usage.
set -eu

cd "$(dirname "$0")/.."
usage() {
    echo "usage: scripts/soak.sh disasters|chaos|keyspaces|watch|strain|shop|checkout|transactions|sim SECONDS [SEED]" >&2
    exit 2
}

name=${1:-}
seconds=${2:-}
case $seconds in '' | *[!0-9]*) usage ;; esac
seed=${3:-$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')}
case $seed in *[!0-9]*) usage ;; esac

echo "soak: $name at $(git describe --always --dirty), seed $seed, $seconds s"
log=$(mktemp)
trap 'rm -f "$log"' EXIT
result=passed

case $name in
    disasters | chaos | keyspaces | watch | strain | shop | checkout | transactions)
        variable=RAFTKV_TEST_CHAOS suite=$name
        [ "$name" != disasters ] || variable=RAFTKV_TEST_DISASTERS
        case $name in
            keyspaces | watch | transactions) set -- chaos:: ;;
            strain) suite='watch' && set -- --ignored strain:: ;;
            shop) suite='tools' && set -- --ignored shop_chaos::no_item ;;
            checkout) suite='tools' && set -- --ignored shop_chaos::each_checkout ;;
            *) set -- ;;
        esac
        env RAFTKV_TEST_FULL=1 "$variable=$seconds" "RAFTKV_TEST_SEED=$seed" \
            cargo test --release --workspace --exclude raft-lite-sim --locked --test "$suite" -- --nocapture "$@" \
            >"$log" 2>&1 || result=failed
        ;;
    sim)
        cargo build --release --workspace --bin raft-lite-sim --locked
        "${CARGO_TARGET_DIR:-target}/release/raft-lite-sim" --seconds "$seconds" --from "$seed" \
            >"$log" 2>&1 || result=failed
        ;;
    *) usage ;;
esac

counts=$(sed -n 's/^in all//p' "$log")
echo "soak: $result$counts"
case $result in
    failed) trap - EXIT; tail -n 100 "$log"; echo "soak: all of the output is in $log"; exit 1 ;;
esac
