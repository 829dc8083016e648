"""The CPU time and the rates of the Python and TypeScript clients, beside each language's own HTTP client."""

import json
import os
import sys
from functools import partial

import modules
import raftkv
from application import PROGRAMS
from bench import Bench
from options import REPOSITORY
from processes import Command, run
from results import Case, Figures, Results
from scenario import Scenario, Section, method
from tables import figure, grid, ratio, system, work

PYTHON = REPOSITORY / "client/python"
PLAIN = {"Python": "Python, http.client", "TypeScript": "TypeScript, node:http"}
WORKS = {
    "get, 1 caller": ("get", 1),
    "get, 64 callers": ("get", 64),
    "object command, 1 caller": ("object", 1),
    "object command, 64 callers": ("object", 64),
}


def measure(bench: Bench) -> None:
    folder = bench.folder("clients")
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--constraint", PYTHON / "constraints.txt"]
    run([*pip, "--target", folder / "python", PYTHON])
    run([REPOSITORY / "client/typescript/check.sh", "load", folder])
    counter = modules.build(bench, modules.COUNTERS["Rust"])
    with raftkv.start(bench, raftkv.Setup(nodes=1, shards=1)) as cluster:
        modules.deploy(bench, cluster, counter)
        endpoint = f"127.0.0.1:{cluster.nodes[0].port}"
        python = [sys.executable, PYTHON / "tests/load.py", endpoint]
        node = ["node", folder / "typescript-load/load.mjs", endpoint]
        loads: dict[str, Command] = {
            PLAIN["Python"]: [*python, "plain"],
            "Python, RaftKV's Client": [*python, "blocking"],
            "Python, RaftKV's AsyncClient": [*python, "asyncio"],
            PLAIN["TypeScript"]: [*node, "plain"],
            "TypeScript, RaftKV's client": [*node, "raftkv"],
        }

        def once(load: Command, kind: str, callers: int) -> Figures:
            command = [*load, kind, callers, bench.options.duration, counter.stem]
            got = json.loads(run(command, env=os.environ | {"PYTHONPATH": str(folder / "python")}))
            return {"rate": got["calls"] / got["seconds"], "client_cpu": got["cpu_seconds"] * 1e6 / got["calls"]}

        bench.interleave(
            {title: {name: partial(once, load, *how) for name, load in loads.items()} for title, how in WORKS.items()}
        )


def against_plain(results: Results, case: Case) -> str:
    return ratio("client_cpu", PLAIN[case[1].partition(",")[0]])(results, case)


def describe(results: Results) -> Section:
    columns = {
        "work": work,
        "client": system,
        "calls/s": figure("rate"),
        "client's CPU (us)": figure("client_cpu"),
        "CPU : plain HTTP": against_plain,
    }
    text = (
        "One process calls one node: it gets 100 bytes, or adds to a counter in Rust. The callers of `Client` and\n"
        "`http.client` are threads. The plain clients have a connection for each caller, and neither retry nor\n"
        "deduplicate."
    )
    return [f"{text} {method(results, latencies=False)}", grid(results, results.cases(), columns)]


DEFAULTS = {"rounds": 3, "duration": 1.0}
SCENARIO = Scenario("clients", "Python and TypeScript clients", measure, describe, PROGRAMS, DEFAULTS)
