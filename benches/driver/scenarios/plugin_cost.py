"""The key-value plugin and the template's counter beside their native builds, and calls that allocate.

Cargo builds and runs benches/plugin_cost.rs for the first. `raft-kv-plugin bench` measures the others.
"""

import json
import os
import re
import shlex
from functools import partial
from pathlib import Path
from typing import Any

import modules
from bench import Bench
from charts import Bar, Chart
from errors import RunError
from options import REPOSITORY
from processes import Command, run
from results import Figures, Results
from scenario import Scenario, Section
from tables import figure, grid, ratio, system, work

COLUMNS = ("plugin", "native", "ratio", "ratio without WebAssembly", "plugin, from a clean image")
ROW = re.compile(r"^\| (.+?) \|" + r" ([0-9.]+)(?: µs)? \|" * len(COLUMNS), re.MULTILINE)
COUNTER_WORKS = ("counter, one command a batch", "counter, batches of 64", "counter, query")
ALLOCATION, ALLOCATED_KIB = "allocation", (48, 64, 512)


def calls_file(bench: Bench, call: str) -> Path:
    file = bench.folder("calls") / "calls.txt"
    file.write_text(f"{call}\n")
    return file


def tool_report(bench: Bench, flags: Command) -> Any:
    common = ["--duration", f"{bench.options.duration * 1000:.0f}ms", "--output", "json"]
    report = json.loads(modules.run_compiler([bench.options.programs / "raft-kv-plugin", "bench", *flags, *common]))
    if any(cost["failed"] for cost in (*report["commands"], report["queries"])):
        raise RunError(f"calls have failed in the plugin {report['plugin']}: {report}")
    return report


def measure_counter(bench: Bench) -> None:
    project = modules.create(bench, modules.COUNTERS["Rust"], bench.options.programs / "raft-kv-plugin")
    calls = ["--commands", calls_file(bench, 'add {"amount": 2}'), "--queries", calls_file(bench, "total")]
    report = tool_report(bench, ["--native", project, *calls])
    for title, cost in zip(COUNTER_WORKS, (*report["commands"], report["queries"])):
        times = {"plugin": cost["module_microseconds"], "native": cost["native_microseconds"]}
        bench.record((title, "RaftKV"), {**times, "ratio": cost["ratio"]})


def measure_allocations(bench: Bench) -> None:
    module = modules.build(bench, modules.SCORES["Rust"])

    def allocate(kib: int) -> Figures:
        report = tool_report(bench, [module, "--commands", calls_file(bench, f'allocate {{"kib": {kib}}}')])
        return {"plugin": report["queries"]["microseconds"]}

    bench.interleave({ALLOCATION: {f"{kib} KiB": partial(allocate, kib) for kib in ALLOCATED_KIB}})


def measure_store(bench: Bench) -> None:
    profile = bench.options.profile.partition(" ")[0] or "release"
    workspace = ["--workspace", "--exclude", "raft-lite-sim", *shlex.split(os.environ.get("CARGO_FLAGS", ""))]
    table = run(["scripts/cargo-profile.sh", profile, "bench", *workspace, "--bench", "plugin_cost"], cwd=REPOSITORY)
    if not (rows := ROW.findall(table)):
        raise RunError(f"the benchmark plugin_cost printed no table: {table[-300:]!r}")
    for title, *cells in rows:
        bench.record((title, "RaftKV"), dict(zip(COLUMNS, map(float, cells))))


def measure(bench: Bench) -> None:
    measure_store(bench)
    measure_counter(bench)
    measure_allocations(bench)


def describe(results: Results) -> Section:
    store = [case for case in results.cases() if case[0] not in (*COUNTER_WORKS, ALLOCATION)]
    groups = {}
    for case in store:
        plugin, native, times = (results.median(case, name) or 0 for name in COLUMNS[:3])
        groups[case[0]] = {
            "plugin": Bar(plugin, f"{plugin:.2f} µs ({times:.2f} × native)"),
            "native": Bar(native, f"{native:.2f} µs"),
        }
    title = "The key-value plugin in WebAssembly, and compiled natively"
    costs = {name: figure(name, 2) for name in COLUMNS}
    smallest = f"{ALLOCATED_KIB[0]} KiB"
    growth = {"allocated": system, "time (us)": figure("plugin", 1), f"time : {smallest}": ratio("plugin", smallest, 1)}
    return [
        Chart("plugin-cost.svg", title, "Microseconds per operation; less is better.", groups),
        "The two run in turn in one process, with values of 256 bytes. Times are microseconds of CPU.",
        grid(results, store, {"work": work, **costs}, text_columns=1),
        "The Rust template's counter runs on a map in memory, with `raft-kv-plugin bench --native`.",
        grid(results, results.cases(*COUNTER_WORKS), {"work": work, **{name: costs[name] for name in COLUMNS[:3]}}, 1),
        f"A query in Rust allocates a vector and fills it; rounds: {results.options.rounds}.",
        grid(results, results.cases(ALLOCATION), growth, text_columns=1),
    ]


DEFAULTS = {"rounds": 3, "duration": 0.5}
SCENARIO = Scenario("plugin-cost", "Plugin cost", measure, describe, ("raft-kv", "raft-kv-plugin"), DEFAULTS)
