"""The heap of an empty node, the bytes that a load writes, and the latency's tail under steady writes."""

from collections.abc import Callable
from functools import partial

import etcd
import load
import raftkv
from bench import Bench
from cluster import Cluster, settle
from results import Results
from scenario import Scenario, Section
from tables import ERRORS, figure, grid, ratios, system

from .large import open_loop
from .real_size import LOAD_COLUMNS, unsettled

IDLE, LOAD, STEADY = "idle", "load", "steady"
NO_HISTORY = "[storage]\nhistory-time = 0\n"
WORKERS = {"RaftKV, 1 worker": "[raft]\nworkers = 1\n", "RaftKV, 4 workers": "[raft]\nworkers = 4\n"}
STORES = {
    "RaftKV without history": NO_HISTORY,
    "RaftKV without history, blob-bytes 8KiB": f'{NO_HISTORY}blob-bytes = "8KiB"\n',
    "RaftKV": "",
}
# A record lies in the log, the database and history's journal, and etcd has three nodes. One system runs at a time.
DISK_PER_RECORD = 8 * load.RECORD_BYTES


def systems(bench: Bench, settings: dict[str, str]) -> dict[str, Callable[[], Cluster | None]]:
    """The means to start a node with each of these settings, the earlier build, and etcd."""

    def start(text: str) -> Cluster:
        file = bench.folder("settings") / "storage.toml"
        file.write_text(text)
        return raftkv.start(bench, raftkv.Setup(nodes=1, flags=lambda _: ["--config", file]))

    starts: dict[str, Callable[[], Cluster | None]] = {name: partial(start, text) for name, text in settings.items()}
    if base := raftkv.base(bench):
        starts["base"] = partial(raftkv.start, bench, raftkv.Setup(nodes=1, programs=base))
    if "etcd" in bench.options.systems:
        starts["etcd"] = partial(bench.optional, "etcd", etcd.start)
    return starts


def measure(bench: Bench) -> None:
    options = bench.options
    bench.require_disk(options.records * DISK_PER_RECORD)
    for name, start in systems(bench, WORKERS).items():
        if cluster := start():
            with cluster:
                settle([cluster], options.settle)
                bench.record((IDLE, name), {"memory": max(cluster.memory_mib("RssAnon"))})
    for name, start in systems(bench, STORES).items():
        if cluster := start():
            with cluster:
                via = () if name == "etcd" else load.CLIENT
                bench.record((LOAD, name), load.fill_records(options, cluster, options.records, via))
                if name != "etcd":
                    running = open_loop(options, cluster, options.open_duration)
                    bench.record((STEADY, name), running.finish(may_stall=True))


def describe(results: Results) -> Section:
    options = results.options
    written = ratios(results, "etcd", {"written": "written"})
    latencies = {"p99": "p99", "p99.9": "p99_9", "longest stall": "max"}
    tail = {title: figure(name, 1) for title, name in latencies.items()}
    return [
        "RaftKV has one node, and etcd three. All figures are those of one node. An empty node:",
        grid(results, results.cases(IDLE), {"system": system, "heap (MiB)": figure("memory")}, 1),
        f"Loading {options.records:,} random records of 1 kB. The bytes written include the compactions that follow.",
        grid(results, results.cases(LOAD), {"system": system, **LOAD_COLUMNS, **written}, 1),
        unsettled(results),
        (
            f"Then an open loop runs YCSB A at {options.rate:,} operations a second for {options.open_duration:g} s. "
            "Latencies are in milliseconds."
        ),
        grid(results, results.cases(STEADY), {"system": system, **tail, "errors": ERRORS}, 1),
    ]


DEFAULTS = {"records": 1_000_000, "open_duration": 30.0, "rate": 10_000}
SCENARIO = Scenario("storage", "Memory, bytes written and stalls", measure, describe, defaults=DEFAULTS)
