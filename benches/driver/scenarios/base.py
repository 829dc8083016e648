"""This build beside an earlier one. Each has its own load generator, so changes of the client library count too."""

from functools import partial

import load
import raftkv
from bench import Bench
from errors import UsageError
from options import Options
from raftkv import Setup
from results import Results
from scenario import Scenario, Section, method
from tables import ERRORS, figure, grid, ratio, system, work


def check(options: Options) -> None:
    if not options.base:
        raise UsageError("base requires --base, a folder with the earlier build's raft-kv and raft-kv-benchmark")


def measure(bench: Bench) -> None:
    options = bench.options
    flags = {
        operation: [*load.small(options, operation, max(options.callers)), *load.CLIENT] for operation in ("put", "get")
    }
    for shards in options.shards:
        with (
            raftkv.start(bench, Setup(shards=shards, programs=options.base)) as base,
            raftkv.start(bench, Setup(shards=shards)) as now,
        ):
            builds = {"base": base, "now": now}
            for cluster in builds.values():
                load.fill(cluster, flags["get"])
            run = load.measure_awake if shards > 10 else load.measure
            bench.interleave(
                {
                    f"{operation}, shards: {shards}": {
                        name: partial(run, cluster, options.duration, flags[operation])
                        for name, cluster in builds.items()
                    }
                    for operation in flags
                }
            )


def describe(results: Results) -> Section:
    columns = {
        "workload": work,
        "build": system,
        "ops/s": figure("rate"),
        "ops/s : base": ratio("rate", "base", 3),
        "CPU (us)": figure("cpu", 1),
        "CPU : base": ratio("cpu", "base", 3),
        "p99": figure("p99", 2),
        "errors": ERRORS,
    }
    return [
        f"{max(results.options.callers)} callers of the client library. {method(results)}",
        grid(results, results.cases(), columns),
    ]


SCENARIO = Scenario("base", "Beside an earlier build", measure, describe, check=check)
