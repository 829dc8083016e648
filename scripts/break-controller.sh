#!/bin/sh
# Breaks the controller in one line at a time, and checks that its unit tests notice each break.
#
# Usage: scripts/break-controller.sh [--dry-run]
#
# The breaks are made in a copy of the tracked files, under break-controller/ in the target folder.
# --dry-run compiles nothing, and only checks that each break applies. Exit code: 1 if a break survives,
# does not apply or does not compile, or if the tests fail without a break.
set -eu
cd "$(dirname "$0")/.."

case "${1:-}" in
    '' | --dry-run) dry_run=${1:-} ;;
    *) echo "usage: $0 [--dry-run]" >&2 && exit 2 ;;
esac

sources=host/controller/src
work=${CARGO_TARGET_DIR:-target}/break-controller
mkdir -p "$work"
work=$(cd "$work" && pwd)
log=$work/log
failed=0

# Little optimisation: the crate is compiled once for each break.
run_tests() (
    cd "$work/copy"
    export CARGO_TARGET_DIR="$work/target" CARGO_PROFILE_RELEASE_OPT_LEVEL=1
    export CARGO_PROFILE_RELEASE_INCREMENTAL=true CARGO_PROFILE_RELEASE_DEBUG=false
    cargo test --release --locked -p raft-kv-controller --lib "$@" >"$log" 2>&1
)

# replaced FILE OLD NEW: prints the file with a literal text replaced. Fails unless one line has it.
replaced() {
    OLD=$2 NEW=$3 awk '
        { at = index($0, ENVIRON["OLD"]) }
        at { $0 = substr($0, 1, at - 1) ENVIRON["NEW"] substr($0, at + length(ENVIRON["OLD"])); lines++ }
        { print }
        END { exit lines != 1 }' "$1"
}

fail() {
    echo "FAILED  $1"
    failed=1
}

# try NAME FILE OLD NEW
try() {
    if ! replaced "$sources/$2" "$3" "$4" >"$work/broken.rs"; then
        fail "$1: it no longer applies to $2"
        return
    elif [ -n "$dry_run" ]; then
        echo "applies $1"
        return
    fi
    cp "$work/broken.rs" "$work/copy/$sources/$2"
    if ! run_tests --no-run; then
        cat "$log" >&2
        fail "$1: it does not compile"
    elif run_tests || ! grep -q '^test .* FAILED$' "$log"; then
        fail "$1: no test fails"
    else
        echo "killed  $1: $(awk '/^test .* FAILED$/ { print $2; exit }' "$log")"
    fi
    cp "$sources/$2" "$work/copy/$sources/$2"
}

if [ -z "$dry_run" ]; then
    rm -rf "$work/copy"
    mkdir "$work/copy"
    git ls-files -z | tar -c --null -T - -f - | tar -x -f - -C "$work/copy"
    # Cargo goes by the times of files, and the last run has left a broken build.
    touch "$work/copy/$sources/lib.rs"
    if ! run_tests; then
        cat "$log" >&2
        echo "break-controller: the tests fail without a break" >&2
        exit 1
    fi
fi

try 'a merge skips the freeze' operations/merge.rs \
    'ShardChange::Freeze { merge, target, nodes }' 'ShardChange::Unfreeze { merge }'
try 'a merge absorbs before all replicas are frozen' operations/merge.rs \
    'if freeze.left.is_empty()' 'if true'
try 'a merge is rolled back without the cancel' operations/merge.rs \
    'ShardChange::Cancel { merge, source }' 'ShardChange::Unfreeze { merge }'
try 'a cancelled split does not void its entry' operations/split.rs \
    'ask(stop_changes(parent)).resume(Stage::Voiding)' 'undone("it was cancelled")'
try 'a new shard is never opened' operations/create.rs \
    'shard.is_closed().then(' 'false.then('
try 'every deletion is forced' operations/delete.rs \
    'delete.retirement(at.operation)' 'raft_kv_topology::ShardChange::Retire { deletion: at.operation.merge(), force: true }'
try 'a voter goes before the learner has caught up' moves.rs \
    'if !is_ready' 'if false'
try 'a voter goes although the others have no majority' moves.rs \
    '!could_go_on(members, progress, own, &change)' 'false'
try 'a move is rolled back and leaves its learner' operations/migrate.rs \
    'Move { from: wanted.to, to: None }' 'Move { from: None, to: None }'
try 'a drain drops replicas while other nodes are full' operations/drain.rs \
    'self.may_take_later(copy, shard, now)' 'false'
try 'the canary is not watched' operations/activate.rs \
    'canary.watch_ms > 0' 'false'
try 'a rolled back activation switches no shard back' operations/activate.rs \
    '!runs(shard, &to, &allowed)' 'true'
try 'a cancelled activation does not void its entry' operations/activate.rs \
    'return asks.resume(Stage::Voided(after));' 'return self.reverted(*after, "");'
try 'a rebuild adds no new replica' operations/rebuild.rs \
    'at.step(OperationKind::Rebuild(readmit))' 'done()'
try 'a shard is rebuilt beside replicas in service' operations/refound.rs \
    'Ask::All(fences, None)' 'Ask::All(Vec::new(), None)'
try 'the guard fences no replica' guard.rs \
    'Call::fence(node_number(node), order)' 'Call::flush(node_number(node))'
try 'the balancer replaces a dead node too early' balance/replicas.rs \
    'Imbalance::Gone(number), self.config.replace_after' 'Imbalance::Gone(number), self.config.settle'

exit "$failed"
