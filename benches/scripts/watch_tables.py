"""Prints the measurements of compare/watch.sh as Markdown.

Usage: watch_tables.py RUNS IDLE_RUNS
"""

import json
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Any

from markdown_table import table

Json = dict[str, Any]
# The phase of each round, by system and case.
Runs = dict[str, dict[str, list[Json]]]
SYSTEMS = {"etcd": "etcd", "unary": "RaftKV, unary", "client": "RaftKV, client library"}
WATCHERS = {"none": "none", "own": "100, each on 1 % of the keys", "all": "100, each on all keys"}


def system_of(run: Json) -> str:
    return SYSTEMS["etcd" if run["target"] == "etcd" else run["via"]]


def errors(phases: list[Json]) -> str:
    watches = [phase["watch"] for phase in phases if phase["watch"]]
    return str(sum(phase["failed"] for phase in phases) + sum(watch["missing"] + watch["ended"] for watch in watches))


def delay(phases: list[Json], since: str, percentile: str) -> str:
    delays = [phase["watch"] and phase["watch"][since] for phase in phases]
    return f"{median(one[percentile] for one in delays):.2f}" if all(delays) else "-"


def fan_out(runs: Runs) -> Iterator[list[str]]:
    for case, watchers in WATCHERS.items():
        for system, cases in runs.items():
            phases = cases[case]
            yield [
                watchers,
                system,
                f"{median(phase['operations_per_second'] for phase in phases):.0f}",
                f"{median(one['operations'] / alone['operations'] for one, alone in zip(phases, cases['none'])):.2f}",
                f"{median(phase['server_cpu_us'] for phase in phases):.1f}",
                f"{median(phase['watch']['events_per_second'] if phase['watch'] else 0 for phase in phases):.0f}",
                delay(phases, "after_ack_ms", "p99"),
                errors(phases),
            ]


def latency(runs: Runs) -> Iterator[list[str]]:
    for system, cases in runs.items():
        phases = cases["paced"]
        rate = median(phase["operations_per_second"] for phase in phases)
        delays = (delay(phases, since, at) for since in ("after_ack_ms", "after_start_ms") for at in ("p50", "p99"))
        yield [system, f"{rate:.0f}", *delays, errors(phases)]


def idle(lines: list[str]) -> Iterator[list[str]]:
    for line in lines:
        kib, report = line.split(maxsplit=1)
        run = json.loads(report)
        phase = run["phases"][0]
        percent = phase["server_cpu_us"] * phase["operations_per_second"] / 1e4
        yield [system_of(run), str(run["watchers"]), f"{int(kib) / 1024:.0f}", f"{percent:.1f}", errors([phase])]


def main(runs_file: str, idle_file: str) -> None:
    runs: Runs = defaultdict(lambda: defaultdict(list))
    for run in map(json.loads, Path(runs_file).read_text().splitlines()):
        runs[system_of(run)]["paced" if run["rate"] else run["watch"] or "none"].append(run["phases"][0])

    print("\n### Watches\n\nPuts by 100 callers. Each watch is a gRPC stream of its own, on a prefix. Errors are failed puts,")
    print("watches that ended, and events that had not arrived 10 s after the last put.\n")
    head = ["watchers", "system", "puts/s", "puts/s : none", "CPU (us)", "events/s", "ack to event, p99", "errors"]
    print(table(head, list(fan_out(runs)), text_columns=2))

    print("\nThe time from a put's acknowledgement, and from its start, to its event, in an open loop with 100 watchers")
    print("on 1 % of the keys each. An event that precedes the acknowledgement counts as 0.\n")
    head = ["system", "puts/s", "ack, p50", "ack, p99", "start, p50", "start, p99", "errors"]
    print(table(head, list(latency(runs)), text_columns=1))

    print("\nIdle watches beside one put a second, measured once. The figures are sums over the three nodes.\n")
    head = ["system", "watches", "resident MiB", "% of a core", "errors"]
    print(table(head, list(idle(Path(idle_file).read_text().splitlines())), text_columns=1))


if __name__ == "__main__":
    main(*sys.argv[1:])
