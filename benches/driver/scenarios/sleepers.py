"""The CPU time and the memory of a node whose workflow runs all sleep."""

import time

import application
import raftkv
from application import OBJECTS, Connection, in_parallel
from bench import Bench
from cluster import Cluster, settle
from results import Figures, Results
from scenario import Scenario, Section
from tables import figure, grid, system

SLEEPERS_OF_OBJECT, CALLERS = 100, 8


def idle(bench: Bench, cluster: Cluster) -> Figures:
    settle([cluster], bench.options.settle)
    before = cluster.cpu_seconds()
    time.sleep(bench.options.idle_seconds)
    cores = (cluster.cpu_seconds() - before) / bench.options.idle_seconds
    return {"cores": cores, "memory": max(cluster.memory_mib("RssAnon"))}


def start_sleepers(cluster: Cluster, runs: int) -> None:
    firsts = iter(range(0, runs, SLEEPERS_OF_OBJECT))

    async def caller(connection: Connection) -> None:
        for first in firsts:
            await connection.call(f"{OBJECTS}/sleepers-{first}/retire", {"runs": min(SLEEPERS_OF_OBJECT, runs - first)})

    in_parallel(cluster.nodes, CALLERS, caller)


def measure(bench: Bench) -> None:
    with raftkv.start(bench, raftkv.Setup(nodes=1, shards=1)) as cluster:
        application.deploy(bench, cluster)
        bench.record(("idle", "0"), idle(bench, cluster))
        start_sleepers(cluster, bench.options.sleepers)
        bench.record(("idle", f"{bench.options.sleepers:,}"), idle(bench, cluster))


def describe(results: Results) -> Section:
    columns = {"sleeping runs": system, "cores": figure("cores", 3), "heap (MiB)": figure("memory")}
    return [f"One node, idle for {results.options.idle_seconds} s.", grid(results, results.cases(), columns, 0)]


SCENARIO = Scenario("sleepers", "Sleeping runs", measure, describe, programs=application.PROGRAMS)
