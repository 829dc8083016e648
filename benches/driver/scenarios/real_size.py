"""RaftKV beside etcd, and optionally an earlier build, on more data than their caches hold."""

import time
from functools import partial

import etcd
import load
import raftkv
from bench import Bench
from charts import Bar, Chart
from cluster import MIB, Cluster
from errors import PeerMissing, RunError
from options import Options
from processes import Command, run, say
from results import Case, Figures, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, Column, figure, grid, number, ratios, system, work

LARGE_VALUE_BYTES = 64 << 10
ONE_SLOT = "one-slot"
# Each workload's title and flags. Those that change the data come last.
WORKLOADS: dict[str, tuple[str, Command]] = {
    "c": ("YCSB C, uniform", ["--workload", "c", "--distribution", "uniform"]),
    "b": ("YCSB B", ["--workload", "b"]),
    "a": ("YCSB A", ["--workload", "a"]),
    "e": ("YCSB E, 8 callers", ["--workload", "e", "--concurrency", 8]),
    "e-one-slot": ("YCSB E, 8 callers, one slot", ["--workload", "e", "--concurrency", 8, "--keyspace", ONE_SLOT]),
    "large-values": (
        "puts of 64 KiB, 16 callers",
        ["--ops", "put", "--value-size", LARGE_VALUE_BYTES, "--concurrency", 16],
    ),
}
LOAD_COLUMNS = {
    "load (s)": figure("seconds", 1),
    "written (MiB)": figure("written", unit=MIB),
    "written : put": figure("amplification", 1),
    "on disk (MiB)": figure("disk"),
    "peak heap (MiB)": figure("heap"),
    "peak resident (MiB)": figure("resident"),
}
RUN_COLUMNS = {
    "ops/s": figure("rate"),
    "p99": figure("p99", 1),
    "CPU (us)": figure("settled_cpu"),
    "all nodes' disk reads (B/op)": figure("read"),
    "written (B/op)": figure("written"),
    "peak heap (MiB)": figure("heap", summary=max),
    "errors": ERRORS,
}


def keys(options: Options, workload: str) -> int:
    return {"e-one-slot": min(options.one_slot_records, options.records), "large-values": 5000}.get(
        workload, options.records
    )


def way(name: str) -> Command:
    return () if name == "etcd" else load.CLIENT


def start(bench: Bench) -> dict[str, Cluster]:
    options, clusters = bench.options, {}
    if "raftkv" in options.systems:
        clusters["RaftKV"] = raftkv.start(bench)
    if "etcd" in options.systems:
        try:
            clusters["etcd"] = etcd.start(bench)
        except PeerMissing:
            raise RunError("etcd is not on the PATH: put it there, or leave it out with --systems raftkv") from None
    if base := raftkv.base(bench):
        clusters["base"] = raftkv.start(bench, raftkv.Setup(programs=base))
    return clusters


def with_one_slot(bench: Bench, clusters: dict[str, Cluster]) -> dict[str, Cluster]:
    """Creates and loads the keyspace in the clusters that can have one."""
    able = {
        name: cluster
        for name, cluster in clusters.items()
        if name == "RaftKV" or (name == "base" and cluster.get("/admin/keyspace"))
    }
    for name, cluster in able.items():
        run(raftkv.client(bench, cluster, "keyspace", "create", ONE_SLOT, "--slots", 1))
        load.fill_records(
            bench.options, cluster, keys(bench.options, "e-one-slot"), [*way(name), "--keyspace", ONE_SLOT]
        )
    return able


def from_page_cache(options: Options, cluster: Cluster, flags: Command, beside: list[Cluster]) -> Figures:
    # The other system's turn may have displaced these files.
    cluster.warm_page_cache()
    return load.measure_settled(options, cluster, flags, beside)


def scan_until_indexed(bench: Bench, cluster: Cluster, flags: Command) -> None:
    """Scans pay for the replicas' indexes of keys, which is a cost of the first ones only."""
    began, scans, shards = time.monotonic(), 0.0, len(raftkv.shards(cluster))
    gauge = f"\nraftkv_storage_key_indexes {shards}\n"

    def are_indexed() -> bool:
        nonlocal scans
        scans += load.measure(cluster, 2, flags)["all_operations"] or 0
        # The client library sends its scans to one node.
        return any(gauge in cluster.get("/metrics", node.port) for node in cluster.nodes)

    cluster.warm_page_cache()
    cluster.wait_for(are_indexed, "the indexes of keys", 120 + bench.options.records / 2000)
    seconds = time.monotonic() - began
    bench.note(f"**RaftKV** first ran YCSB E until its keys were indexed: {scans:,.0f} operations in {seconds:.0f} s.")


def measure(bench: Bench) -> None:
    options = bench.options
    # Three replicas with their logs and dead versions take about twice their records.
    bench.require_disk((len(options.systems) + bool(options.base)) * (6 * options.records * load.RECORD_BYTES + 2e9))
    clusters = start(bench)
    for name, cluster in clusters.items():
        say(f"loading {options.records} records into {name}")
        bench.record(("load", name), load.fill_records(options, cluster, options.records, way(name)))
    for workload, (title, flags) in WORKLOADS.items():
        if workload in options.workloads:
            measured = with_one_slot(bench, clusters) if workload == "e-one-slot" else clusters
            flags = [*flags, "--keys", keys(options, workload)]
            if workload == "e" and "RaftKV" in clusters:
                scan_until_indexed(bench, clusters["RaftKV"], [*flags, *load.CLIENT])
            beside = list(clusters.values())
            measure_one = load.measure_settled if workload == "large-values" else from_page_cache
            bench.interleave(
                {
                    title: {
                        name: partial(measure_one, options, one, [*flags, *way(name)], beside)
                        for name, one in measured.items()
                    }
                }
            )


def chart(results: Results, cases: list[Case]) -> Chart:
    groups: dict[str, dict[str, Bar]] = {}
    for case in cases:
        rate, times = results.median(case, "rate") or 0, results.ratio(case, (case[0], "etcd"), "rate")
        label = f"{rate:,.0f}" + (f" ({times:.2f} × etcd)" if times and case[1] != "etcd" else "")
        groups.setdefault(case[0], {})[case[1]] = Bar(rate, label)
    return Chart(
        "real-size.svg",
        f"Throughput of three nodes with {results.options.records:,} records of 1 kB",
        "Operations a second; more is better.",
        groups,
    )


def unsettled(results: Results) -> str:
    cases = [f"{case[0]} ({case[1]})" for case in results.cases() if any(results.values(case, "unsettled"))]
    return f"Compactions were still under way {results.options.settle:g} s after: {'; '.join(cases)}." if cases else ""


def large_value_amplification(results: Results, case: Case) -> str:
    written = results.median(case, "written")
    return number(written and written / LARGE_VALUE_BYTES, 1) if case[0] == WORKLOADS["large-values"][0] else ""


def describe(results: Results) -> Section:
    options = results.options
    runs = results.cases(*(title for title, _ in WORKLOADS.values()))
    columns: dict[str, Column] = {
        "workload": work,
        "system": system,
        **RUN_COLUMNS,
        "written : put": large_value_amplification,
    }
    for other in "etcd", "base":
        columns |= ratios(results, other, {"ops/s": "rate"})
    one_slot = (
        f"\nThe one-slot keyspace has {keys(options, 'e-one-slot'):,} records."
        if results.cases(WORKLOADS["e-one-slot"][0])
        else ""
    )
    return [
        chart(results, runs) if runs else "",
        (
            f"Each system has three nodes and {options.records:,} records of 1 kB. "
            "RaftKV has its default settings and is called through the\n"
            "client library, by 100 callers unless stated. "
            "CPU time and bytes written include the compactions after a run.\n"
            "Each system's data files are read into the page cache before each of its YCSB runs.\n"
            f"Bytes written and memory are those of one node.{one_slot}\n{method(results)}"
        ),
        grid(results, runs, columns),
        unsettled(results),
        "Loading the records:",
        grid(results, results.cases("load"), {"system": system, **LOAD_COLUMNS}, text_columns=1),
    ]


SCENARIO = Scenario("real-size", "Real sizes", measure, describe, WITH_CLIENT, {"rounds": 3, "duration": 10.0})
