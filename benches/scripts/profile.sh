#!/usr/bin/env bash
# Profiles three nodes under load with perf. Writes flame graphs, and prints where the server CPU time of an
# operation goes, by thread and by part, and what the counters of /metrics add for an operation. Needs Linux.
#
# Usage: benches/scripts/profile.sh PROGRAMS OUT
#
#   PROGRAMS         a folder with raft-kv and raft-kv-benchmark
#   OUT              the results go to a folder in it, named after the load; an earlier one is replaced
#   PROFILE_SHARDS   shards (default 4)
#   PROFILE_OP       put, get or mixed (default put)
#   PROFILE_VIA      client or unary (default client)
#   PROFILE_CALLERS  callers (default 100)
#   PROFILE_SECONDS  seconds of load (default 10)
#
# Exit codes: 0 done, 2 bad usage, 3 a tool is missing or not permitted, or the cluster or the load failed.
set -euo pipefail
export LC_ALL=C

scripts=$(dirname "$0")
. "$scripts/../../scripts/helpers.sh"

programs=${1:-} out=${2:-}
[[ -x $programs/raft-kv && -x $programs/raft-kv-benchmark && -n $out ]] ||
    quit 2 "usage: benches/scripts/profile.sh PROGRAMS OUT, with the programs raft-kv and raft-kv-benchmark in PROGRAMS"
shards=${PROFILE_SHARDS:-4} op=${PROFILE_OP:-put} via=${PROFILE_VIA:-client}
callers=${PROFILE_CALLERS:-100} seconds=${PROFILE_SECONDS:-10}
for number in "$shards" "$callers" "$seconds"; do
    [[ $number =~ ^[1-9][0-9]*$ ]] || quit 2 "SHARDS, CALLERS and SECONDS have to be numbers above 0, not '$number'"
done
[[ $op =~ ^(put|get|mixed)$ ]] || quit 2 "OP has to be put, get or mixed, not '$op'"
[[ $via =~ ^(client|unary)$ ]] || quit 2 "VIA has to be client or unary, not '$via'"

has perf || quit 3 "perf is not on the PATH: install linux-perf (Debian) or linux-tools-generic (Ubuntu)"
has python3 || quit 3 "python3 is not on the PATH"
flamegraph=$(command -v inferno-flamegraph || command -v flamegraph.pl) ||
    quit 3 "neither inferno-flamegraph nor flamegraph.pl is on the PATH: use make profile, or cargo install inferno"

port=20501
mkdir -p "$out"
work=$(mktemp -d "$out/work.XXXXXX")
. "$scripts/clusters.sh"
trap 'stop_nodes; rm -rf -- "$work"' EXIT
trap 'exit 130' INT TERM

# Without the permission perf would silently leave out the kernel, which is a large part of an operation.
perf record --no-buildid-cache --event cpu-clock:k --output "$work/perf.data" -- true >"$work/err" 2>&1 ||
    quit 3 "perf can not sample the kernel. Run as root, or: sudo sysctl kernel.perf_event_paranoid=1 \
kernel.kptr_restrict=0. A container needs the capability PERFMON. perf said:
$(head -n 5 "$work/err")"

start_shards node "$programs" $port "$shards"
wait_for_leaders $port
pids=$(IFS=,; echo "${nodes[*]}")
load=("$programs/raft-kv-benchmark" --endpoints "$(endpoints $port)" --via "$via" --concurrency "$callers"
    --keys 10000 --value-size 256 --ops "$op")
# The first run writes the keys and wakes the shards.
"${load[@]}" --duration 1s >"$work/err" 2>&1 || quit 3 "the load failed: $(tail -n 5 "$work/err")"

counters() { python3 "$scripts/profile/counters.py" "$(endpoints $port)" "$pids"; }
counters >"$work/before.json"
# The timer cpu-clock needs no hardware counters. The programs have no frame pointers, so perf copies the top of the
# stack and unwinds it later; the futures of the gRPC server need more than the default of 8 KiB.
perf record --quiet --no-buildid-cache --event cpu-clock --freq 499 --call-graph dwarf,32768 --mmap-pages 4M \
    --pid "$pids" --output "$work/perf.data" -- \
    "${load[@]}" --duration "${seconds}s" --no-load --server-pids "$pids" --output json >"$work/load.json" 2>"$work/err" &&
    [[ -s $work/load.json ]] || quit 3 "perf or the load failed: $(tail -n 5 "$work/err")"
counters >"$work/after.json"
stop_nodes

result=$out/$op-$via-$shards-shards-$callers-callers
rm -rf -- "$result"
mkdir "$result"
# Looking up inlined functions would take minutes.
perf script --input "$work/perf.data" --no-inline --fields comm,ip,sym,dso >"$work/stacks" 2>"$work/err" ||
    quit 3 "perf can not read its recording: $(tail -n 5 "$work/err")"
{
    echo "# $op, $via, $shards shards, $callers callers, $seconds s"
    python3 "$scripts/profile/report.py" "$work" "$result/stacks.folded"
} | tee "$result/report.md"
draw() { "$flamegraph" --title "$op, $via, $shards shards, $callers callers" --width 1800 --hash "$@"; }
draw <"$result/stacks.folded" >"$result/flame.svg"
draw --reverse --inverted <"$result/stacks.folded" >"$result/callers.svg"
echo "profile: the report and the flame graphs are in $result" >&2
