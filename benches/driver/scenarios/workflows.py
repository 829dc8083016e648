"""A workflow of three steps beside Restate's."""

import random
import time
import uuid
from collections.abc import Awaitable, Callable
from functools import partial

import application
import modules
import network
import raftkv
import restate
from application import OBJECTS, Connection, in_parallel, percentile
from bench import Bench
from cluster import Cluster
from errors import RunError
from results import Figures, Results
from scenario import Scenario, Section, method
from tables import figure, grid, ratios, system, work

NODES, STEPS, COUNTERS = 3, 3, 500
WORKS = {"1 caller": 1, "64 callers": 64}
Run = Callable[[Connection, str, object], Awaitable[bytes]]


async def on_raftkv(connection: Connection, key: str, arguments: object) -> bytes:
    await connection.call(f"{OBJECTS}/{key}/begin", arguments)
    return await connection.call(f"{OBJECTS}/{key}/workflows/run?wait=30s")


async def on_restate(workflow: str, connection: Connection, key: str, arguments: object) -> bytes:
    return await connection.call(f"/{workflow}/{key}/run", arguments)


def closed_loop(cluster: Cluster, run: Run, callers: int, seconds: float) -> Figures:
    began, cpu, latencies = time.monotonic(), cluster.cpu_seconds(), []

    async def caller(connection: Connection) -> None:
        while (started := time.monotonic()) < began + seconds:
            counters = [f"counter-{random.randrange(COUNTERS)}" for _ in range(STEPS)]
            answer = await run(connection, uuid.uuid4().hex, {"counters": counters})
            if b'"counted"' not in answer:
                raise RunError(f"a run did not finish: {answer[:300]!r}")
            latencies.append((time.monotonic() - started) * 1000)

    in_parallel(cluster.nodes[:NODES], callers, caller)
    return {
        "rate": len(latencies) / (time.monotonic() - began),
        "cpu": (cluster.cpu_seconds() - cpu) * 1000 / len(latencies),
        "p50": percentile(latencies, 0.5),
        "p99": percentile(latencies, 0.99),
    }


def compare(bench: Bench, cluster: Cluster, peer: Cluster | None) -> None:
    systems = {"RaftKV": partial(closed_loop, cluster, on_raftkv)}
    if peer:
        systems["Restate"] = partial(closed_loop, peer, partial(on_restate, "calls"))
        systems["Restate, local steps"] = partial(closed_loop, peer, partial(on_restate, "local"))
    for warm_up in systems.values():
        warm_up(max(WORKS.values()), bench.options.duration)
    bench.interleave(
        {
            title: {name: partial(loop, callers, bench.options.duration) for name, loop in systems.items()}
            for title, callers in WORKS.items()
        }
    )


def measure(bench: Bench) -> None:
    modules.build(bench, application.PLUGIN)  # npm needs the network.
    if bench.options.restate:
        network.isolate()
    with raftkv.start(bench, raftkv.Setup(shards=1)) as cluster:
        application.deploy(bench, cluster)
        if peer := bench.optional("Restate", restate.start):
            with peer:
                compare(bench, cluster, peer)
        else:
            compare(bench, cluster, None)


def describe(results: Results) -> Section:
    running = {
        "work": work,
        "system": system,
        "runs/s": figure("rate"),
        "p50": figure("p50", 1),
        "p99": figure("p99", 1),
        "CPU (ms)": figure("cpu", 2),
        **ratios(results, "Restate", {"runs/s": "rate"}),
    }
    return [method(results), grid(results, results.cases(), running)]


SCENARIO = Scenario("workflows", "Workflows", measure, describe, programs=application.PROGRAMS)
