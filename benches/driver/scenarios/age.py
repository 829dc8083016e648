"""What a node's history costs: a scan after many deletes, and its resources after many deploys."""

import json
import os
import shutil
import time
from functools import partial
from pathlib import Path

import application
import modules
import raftkv
from application import Connection, in_parallel
from bench import Bench
from cluster import MIB, Cluster
from errors import RunError
from processes import run
from results import Figures, Results
from scenario import Scenario, Section
from tables import figure, grid, ratio, system, work

PLUGIN = modules.Plugin("journal", "typescript", "journal.ts")
OBJECT = f"/ks/{PLUGIN.name}/objects/one"
ONE_NODE = raftkv.Setup(nodes=1, shards=1)
ROWS, ROWS_PER_CALL, DELETES, FEW_DEPLOYS = 10, 500, (1000, 100_000), 3
LISTS: dict[str, tuple[str, object]] = {"query": (f"{OBJECT}/list", None), "command": (f"{OBJECT}/visit", {})}
# A node keeps an idle version for 10 s, and looks for such every 2 s.
REST_SECONDS = 15


def add(cluster: Cluster, rows: int) -> None:
    async def caller(connection: Connection) -> None:
        for first in range(0, rows, ROWS_PER_CALL):
            await connection.call(f"{OBJECT}/add", {"count": min(ROWS_PER_CALL, rows - first)})

    in_parallel(cluster.nodes, 1, caller)


def list_rows(cluster: Cluster, kind: str, seconds: float) -> Figures:
    calls, before, end = 0, cluster.cpu_seconds(), time.monotonic() + seconds

    async def caller(connection: Connection) -> None:
        nonlocal calls
        while not calls or time.monotonic() < end:
            answer = await connection.call(*LISTS[kind])
            if len(json.loads(answer)) != ROWS:
                raise RunError(f"the table does not have {ROWS} rows: {answer[:300]!r}")
            calls += 1

    in_parallel(cluster.nodes, 1, caller)
    return {"cpu": (cluster.cpu_seconds() - before) / calls * 1e6}


def measure_scans(bench: Bench, module: Path, kind: str) -> None:
    with raftkv.start(bench, ONE_NODE) as young, raftkv.start(bench, ONE_NODE) as old:
        measures = {}
        for cluster, deletes in zip((young, old), DELETES):
            modules.deploy(bench, cluster, module)
            add(cluster, ROWS + deletes)
            measures[f"{deletes:,}"] = partial(list_rows, cluster, kind, bench.options.duration)
        bench.interleave({kind: measures})


def resources(cluster: Cluster) -> Figures:
    time.sleep(REST_SECONDS)
    node = cluster.nodes[0]
    files = list((node.folder / "plugins").iterdir())
    sizes = {kind: sum(it.stat().st_size for it in files if it.suffix == kind) / MIB for kind in (".wasm", ".compiled")}
    return {
        "memory": cluster.memory_mib("VmRSS")[0],
        "code": sizes[".compiled"],
        "modules": sizes[".wasm"],
        "files": len(os.listdir(f"/proc/{node.process.pid}/fd")),
        "series": sum(not line.startswith("#") for line in cluster.get("/metrics").splitlines()),
    }


def measure_deploys(bench: Bench, module: Path) -> None:
    copy = shutil.copyfile(module, bench.folder("versions") / module.name)
    with raftkv.start(bench, ONE_NODE) as cluster:
        modules.deploy(bench, cluster, module)
        for number in range(1, bench.options.deploys + 1):
            if number > 1:
                version, plugin = f"0.{number}.0", raftkv.client(bench, cluster, "plugin")
                run([bench.options.programs / "raft-kv-plugin", "manifest", copy, f"version={version}"])
                run([*plugin, "upload", copy])
                run([*plugin, "activate", PLUGIN.name, version, "--keyspace", PLUGIN.name])
            add(cluster, ROWS)
            list_rows(cluster, "query", 0)
            if number in (FEW_DEPLOYS, bench.options.deploys):
                bench.record(("deploys", str(number)), resources(cluster))


def measure(bench: Bench) -> None:
    module = modules.build(bench, PLUGIN)
    for kind in LISTS:
        measure_scans(bench, module, kind)
    measure_deploys(bench, module)


def describe(results: Results) -> Section:
    scans = {
        "ten rows listed by a": work,
        "deletes": system,
        "CPU (us)": figure("cpu"),
        f"CPU : {DELETES[0]:,} deletes": ratio("cpu", f"{DELETES[0]:,}"),
        "worst round (us)": figure("cpu", summary=max),
    }
    deploys = {
        "deploys": system,
        "memory (MiB)": figure("memory"),
        "compiled code (MiB)": figure("code"),
        "modules (MiB)": figure("modules"),
        "open files": figure("files"),
        "metric series": figure("series"),
    }
    return [
        f"One node and one caller. Rounds of {results.options.duration:g} s: {results.options.rounds}.",
        grid(results, results.cases(*LISTS), scans, 1),
        grid(results, results.cases("deploys"), deploys, 0),
    ]


SCENARIO = Scenario(
    "age", "Deleted rows and old versions", measure, describe, programs=application.PROGRAMS, defaults={"duration": 2.0}
)
