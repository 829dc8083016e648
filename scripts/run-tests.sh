#!/usr/bin/env bash
# Runs one stage of the tests; the Makefile builds the programs first.
#
# Usage: scripts/run-tests.sh STAGE [WORD...]
#
#   all, unit, integration   the tests that are not ignored, and those whose tool this machine has
#   some SUITE [FILTER...]   the same, of one test program; the suite `unit` is the tests inside all crates
#   doc                      the examples in rustdoc
#   ignored SUITE [WORD...]  the ignored tests of one program, in one process; the words go to that program
#   large                    the ignored tests that no other make target runs
#   long [FORM...]           the long forms of the random tests; `faults` is the full size of all other tests that have two
#   left-out                 lists the ignored tests that the file RAFTKV_CI_RECORD lacks; stages add to it
#
# RAFTKV_TEST_BINARIES is the folder of the programs. CARGO_OPTIONS must be those of their build, or cargo
# resolves other features and compiles again. Exit codes: 0 all passed, 2 bad usage, others failed.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."
. scripts/helpers.sh

cargo=${CARGO:-cargo}
read -ra options <<<"${CARGO_OPTIONS:---locked --workspace --exclude raft-lite-sim}"
capture=()
record=${RAFTKV_CI_RECORD:-/dev/null}
runner=${CARGO_TARGET_DIR:-target}/tools/bin/cargo-nextest
[[ -x $runner ]] || runner='cargo-nextest'
RAFTKV_TEST_SEED=${RAFTKV_TEST_SEED:-$(commit_seed)}
export RAFTKV_TEST_SEED

# Groups of ignored tests, as filters of nextest.
readonly NEED_NAMESPACES='test(/^(disks|full_disk)::/)'
readonly NEED_WASM='test(/^(author::|live::|strain::|failing_timers::|migrations::a_gradual_step_serves)/)'
readonly HAVE_TARGETS='binary(tools) | binary(etcd) | binary(majority) | test(/^upgrade::rolling::/)'
# The tests that RAFTKV_TEST_FULL changes, except those with a long form of their own.
readonly HAVE_FULL_SIZE='binary(consistency) | binary(disasters) | binary(swaps) & test(random::) | binary(transactions) & test(chaos::)
    | binary(shards) & test(/^(admin|nodes|placement|points|zones)::/) | binary(process) & test(startup::)
    | binary(cluster) & test(/^(kills|members|pauses|power|upgrade::levels)::/) | test(cannot_flood_the_log) | test(log_store::engine::)'

ignored_in() { # ignored_in FILTER [WORD...]: prints PROGRAM/TEST
    "$runner" nextest list "${options[@]}" --cargo-quiet --color never --message-format oneline \
        --run-ignored only -E "$@" | tr ' ' /
}

nextest() { # nextest FILTER [WORD...]
    # Most tests wait for clusters.
    "$runner" nextest run "${options[@]}" --test-threads "${NEXTEST_TEST_THREADS:-$((2 * $(nproc) + 1))}" \
        "${capture[@]}" -E "$@"
}

has_namespaces() { has nsenter && unshare -rm mount -t tmpfs tmpfs /tmp 2>/dev/null; }

ordinary() { # ordinary FILTER [WORD...]
    local scope=$1 available='none()' filter=$1 names name
    shift
    "$runner" nextest run "${options[@]}" --no-run
    if has_namespaces; then
        available+=" | $NEED_NAMESPACES"
    else
        ignored_in "$scope & $NEED_NAMESPACES" "$@" | sed 's/^/skipped, needs user namespaces: /'
    fi
    if scripts/install-deps.sh has-plugins; then
        available+=" | $NEED_WASM"
    else
        ignored_in "$scope & $NEED_WASM" "$@" | sed 's|^|skipped, needs scripts/install-deps.sh plugins: |'
    fi
    names=$(ignored_in "not ($available)")
    for name in $names; do filter+=" - (binary_id(=${name%/*}) & test(=${name##*/}))"; done
    ignored_in "$scope & ($available)" "$@" >>"$record"
    nextest "$filter" --run-ignored all "$@"
}

some() { # some SUITE [WORD...]
    local word filters=() names
    if [[ $1 == unit ]]; then options+=(--lib --bins); else options+=(--test "$1"); fi
    for word in "${@:2}"; do
        case $word in
            --no-capture | --nocapture) capture=(--no-capture) ;;
            -*) quit 2 "TESTS has '$word'; its only option is --no-capture" ;;
            *) filters+=("$word") ;;
        esac
    done
    "$runner" nextest run "${options[@]}" --no-run ||
        quit 1 "could not build the suite '$1'; TESTS is a suite or 'unit', followed by parts of test names"
    # Only the test program knows why a test is ignored, and so which command runs it.
    mapfile -t names < <(ignored_in "not ($NEED_NAMESPACES | $NEED_WASM)" "${filters[@]}")
    ((${#names[@]} == 0)) || "$cargo" test "${options[@]}" -- --exact "${names[@]##*/}" | grep -F '... ignored'
    ordinary 'all()' "${filters[@]}"
}

ignored() { # ignored SUITE [WORD...]
    local names command=("$cargo" test "${options[@]}" --test "$1" -- --ignored "${@:2}")
    names=$("${command[@]}" --list | sed -n "s|\(.*\): test$|raft-kv-tests::$1/\1|p")
    [[ -n $names ]] || quit 2 "the suite $1 has no ignored test that matches '${*:2}'"
    echo "$names" >>"$record"
    "${command[@]}"
}

long_form() {
    local filter='all()' suite=(--test "$1")
    case $1 in
        chaos) local -x RAFTKV_TEST_CHAOS=80 ;;
        keyspaces) local -x RAFTKV_TEST_CHAOS=80 && filter='test(chaos::)' ;;
        watch) local -x RAFTKV_TEST_CHAOS=60 && filter='test(chaos::)' ;;
        # A minute is too short to compare latencies.
        hostile) local -x RAFTKV_TEST_HOSTILE_SECONDS=60 RAFTKV_TEST_ANY_LATENCY=1 ;;
        majority)
            filter='not test(chosen_by_the_seed)' suite+=(--run-ignored all)
            ignored_in 'binary(majority)' >>"$record"
            ;;
        faults) filter=$HAVE_FULL_SIZE suite=() ;;
        *) quit 2 "'$1' has no long form; chaos, keyspaces, watch, hostile, majority and faults have one" ;;
    esac
    nextest "$filter" "${suite[@]}"
}

stage=${1:-}
shift || true
case $stage in ignored | large | long) export RAFTKV_TEST_FULL=1 ;; esac
case $stage in
    all) ordinary 'all()' ;;
    unit) ordinary '(not kind(test))' ;;
    integration) ordinary 'kind(test)' ;;
    some) some "$@" ;;
    doc) "$cargo" test "${options[@]}" --no-fail-fast --doc ;;
    ignored) ignored "$@" ;;
    large)
        filter="not ($HAVE_TARGETS | $NEED_NAMESPACES | $NEED_WASM)"
        ignored_in "$filter" >>"$record"
        nextest "$filter" --run-ignored only
        ;;
    long)
        (($# > 0)) || set -- chaos keyspaces watch hostile majority faults
        for form; do long_form "$form"; done
        ;;
    left-out) ignored_in 'all()' | sort | comm -23 - <(sort "$record") ;;
    *) quit 2 "'$stage' is no stage; the top of this script lists them" ;;
esac
