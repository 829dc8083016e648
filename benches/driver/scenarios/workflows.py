"""Workflows of 3, 100 and 10,000 steps beside Restate's."""

import json
import random
import time
import uuid
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import Any

import application
import modules
import network
import raftkv
import restate
from application import SHARDS, Connection, in_parallel, percentile
from bench import Bench, Measure
from cluster import Cluster
from errors import RunError
from results import Figures, Results
from scenario import Scenario, Section, method
from tables import figure, grid, ratios, system, work

NODES, COUNTERS = 3, 500
SHORT, MEDIUM = 3, 100
LOCAL = "Restate, local steps"
# The aim for short runs with the most callers, as a multiple of that system's rate.
AIM = 1
# The steps at each end of a run that the workflows time.
TIMED = 200
PATIENCE_SECONDS = 1800
# Gives a run's result.
Run = Callable[[Connection, str, object], Awaitable[Any]]


async def on_raftkv(objects: str, connection: Connection, key: str, arguments: object) -> Any:
    await connection.call(f"{objects}/{key}/begin", arguments)
    give_up = time.monotonic() + PATIENCE_SECONDS
    while (run := json.loads(await connection.call(f"{objects}/{key}/workflows/run?wait=30s")))["status"] != "done":
        if run.get("error") or time.monotonic() > give_up:
            raise RunError(f"a run did not finish: it is {run['status']}, with the error {run.get('error')}")
    return run["result"]


async def on_restate(workflow: str, connection: Connection, key: str, arguments: object) -> Any:
    return json.loads(await connection.call(f"/{workflow}/{key}/run", arguments, patience=PATIENCE_SECONDS))


@dataclass(frozen=True)
class System:
    cluster: Cluster
    run: Run

    def closed_loop(self, steps: int, callers: int, seconds: float) -> Figures:
        """Each caller finishes at least one run."""
        began, cpu, latencies, results = time.monotonic(), self.cluster.cpu_seconds(), [], []

        async def caller(connection: Connection) -> None:
            while True:
                arguments = {"steps": steps, "first": random.randrange(COUNTERS), "counters": COUNTERS}
                started = time.monotonic()
                results.append(await self.run(connection, uuid.uuid4().hex, arguments))
                latencies.append((time.monotonic() - started) * 1000)
                if time.monotonic() >= began + seconds:
                    return

        in_parallel(self.cluster.nodes[:NODES], callers, caller)
        figures: Figures = {
            "rate": len(latencies) / (time.monotonic() - began),
            "cpu": (self.cluster.cpu_seconds() - cpu) * 1000 / len(latencies),
            "p50": percentile(latencies, 0.5),
            "p99": percentile(latencies, 0.99),
        }
        if steps >= 2 * TIMED:
            early, late = (sum(result[end] for result in results) / len(results) / TIMED for end in ("early", "late"))
            figures |= {"early": early, "late": late, "growth": late / early}
        return figures


def title(steps: int, callers: int) -> str:
    return f"{steps:,} steps, {callers} caller{'s' if callers > 1 else ''}"


def compare(bench: Bench, systems: Mapping[str, System]) -> None:
    """The longest run takes minutes, so each system has only one."""
    options, most = bench.options, max(bench.options.callers)
    main = {name: one for name, one in systems.items() if name != LOCAL}

    def measures(steps: int, callers: int) -> dict[str, Measure]:
        chosen = systems if steps == SHORT else main
        return {name: partial(one.closed_loop, steps, callers, options.duration) for name, one in chosen.items()}

    for warm_up in measures(SHORT, most).values():
        warm_up()
    works = [(SHORT, callers) for callers in options.callers]
    if options.steps > SHORT:
        works.append((MEDIUM, most))
    bench.interleave({title(*one): measures(*one) for one in works})
    if options.steps > SHORT:
        for name, one in main.items():
            bench.record((title(options.steps, 1), name), one.closed_loop(options.steps, 1, 0))


def measure(bench: Bench) -> None:
    builds = raftkv.builds(bench)
    # npm needs the network.
    built = {name: modules.build(bench, application.PLUGIN, programs) for name, programs in builds.items()}
    if bench.options.restate:
        network.isolate()
    with ExitStack() as stack:
        systems = {}
        for name, programs in builds.items():
            cluster = stack.enter_context(raftkv.start(bench, raftkv.Setup(shards=1, programs=programs)))
            systems[name] = System(cluster, partial(on_raftkv, modules.deploy(bench, cluster, built[name], SHARDS)))
        if peer := bench.optional("Restate", restate.start):
            stack.enter_context(peer)
            systems["Restate"] = System(peer, partial(on_restate, "calls"))
            systems[LOCAL] = System(peer, partial(on_restate, "local"))
        compare(bench, systems)


def against_the_aim(results: Results) -> str:
    short = title(SHORT, max(results.options.callers))
    ratio = results.ratio((short, "RaftKV"), (short, LOCAL), "rate")
    if ratio is None:
        return ""
    rate = f"**{ratio:.2f}** times the rate of Restate's local steps"
    return f"With {short}, RaftKV has {rate}. The aim is {AIM}."


def describe(results: Results) -> Section:
    steps = results.options.steps
    longest = results.cases(title(steps, 1)) if steps > SHORT else []
    running = {
        "work": work,
        "system": system,
        "runs/s": figure("rate", 1),
        "p50": figure("p50", 1),
        "p99": figure("p99", 1),
        "CPU (ms)": figure("cpu", 2),
        **ratios(results, "Restate", {"runs/s": "rate"}),
        **ratios(results, "base", {"runs/s": "rate", "CPU": "cpu"}),
    }
    one_run = {
        "work": work,
        "system": system,
        "time (s)": figure("p50", 1, 1000),
        "CPU (s)": figure("cpu", 1, 1000),
        "early step (ms)": figure("early", 2),
        "late step (ms)": figure("late", 2),
        "late : early": figure("growth", 2),
    }
    ends = (
        f"One long run. An early step is the mean of the first {TIMED}, "
        f"and a late step that of the last {TIMED}."
    )
    return [
        method(results),
        grid(results, [case for case in results.cases() if case not in longest], running),
        against_the_aim(results),
        ends if longest else "",
        grid(results, longest, one_run),
    ]


DEFAULTS = {"callers": (1, 64)}
SCENARIO = Scenario("workflows", "Workflows", measure, describe, application.PROGRAMS, DEFAULTS, modules.check_base)
