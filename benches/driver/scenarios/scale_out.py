"""The same shards on more and more nodes.

On one machine the nodes share the cores, so the rate cannot grow. With a machine for each node, the busiest node
would limit it, so that node's CPU time per operation of the cluster is the figure.
"""

from collections import Counter
from functools import partial

import load
import raftkv
from bench import Bench
from charts import Bar, Chart
from cluster import Cluster
from errors import UsageError
from options import Options
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, figure, grid, ratios, system, work


def check(options: Options) -> None:
    if min(options.nodes) < raftkv.REPLICAS:
        raise UsageError(f"each number in --nodes has to be at least {raftkv.REPLICAS}, the replicas of a shard")
    if any(options.scale_shards % nodes for nodes in options.nodes):
        raise UsageError(
            f"--scale-shards is {options.scale_shards}, but has to be a multiple of each number in --nodes, "
            "so that all nodes get as many"
        )


def run(options: Options, cluster: Cluster, operation: str) -> Figures:
    callers = max(options.callers) * len(cluster.nodes)
    figures = load.measure_awake(cluster, options.duration, [*load.small(options, operation, callers), *load.CLIENT])
    return {**figures, "leaders": max(Counter(shard["leader"] for shard in raftkv.shards(cluster)).values())}


def measure(bench: Bench) -> None:
    options, clusters = bench.options, {}
    for nodes in options.nodes:
        clusters[f"{nodes} nodes"] = cluster = raftkv.start(
            bench, raftkv.Setup(nodes=nodes, shards=options.scale_shards)
        )
        raftkv.balance(bench, cluster)
        load.fill(cluster, [*load.small(options, "get", 3), *load.CLIENT])
    bench.interleave(
        {
            operation: {name: partial(run, options, one, operation) for name, one in clusters.items()}
            for operation in ("put", "get")
        }
    )


def chart(results: Results) -> Chart:
    groups: dict[str, dict[str, Bar]] = {}
    for operation in "put", "get":
        # A chart has three colours.
        cases = results.cases(operation)
        for case in cases[:1] + cases[1:][-2:]:
            if cpu := results.median(case, "busiest_cpu"):
                rates = {
                    "measured, all nodes on one machine": results.median(case, "rate") or 0,
                    "projected, one core for each node": 1e6 / cpu,
                }
                for kind, rate in rates.items():
                    groups.setdefault(f"{operation}: {kind}", {})[case[1]] = Bar(rate, f"{rate:,.0f}")
    return Chart("scale-out.svg", "Throughput by the number of nodes", "Operations a second; more is better.", groups)


def describe(results: Results) -> Section:
    options = results.options
    columns = {
        "workload": work,
        "cluster": system,
        "ops/s": figure("rate"),
        "busiest node's CPU (us)": figure("busiest_cpu", 2),
        "all nodes' CPU (us)": figure("cpu", 2),
        **ratios(results, f"{min(options.nodes)} nodes", {"busiest": "busiest_cpu", "all": "cpu"}),
        "most leaders on a node": figure("leaders", summary=max),
        "errors": ERRORS,
    }
    text = (
        f"Each cluster has {options.scale_shards} shards with three replicas, spread evenly, "
        f"and {max(options.callers)} callers of the client library for each node.\n"
        "All nodes share one machine, so more nodes add no cores. With a machine for each node, the\n"
        "busiest node's CPU time per operation of the cluster would limit the "
        f"rate. The projected rate is one core's second divided by that time.\n{method(results, latencies=False)}"
    )
    return [text, chart(results), grid(results, results.cases(), columns)]


SCENARIO = Scenario("scale-out", "Scaling out", measure, describe, WITH_CLIENT, check=check)
