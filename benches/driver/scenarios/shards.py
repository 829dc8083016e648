"""The CPU time of a put as the number of shards grows."""

from functools import partial

import etcd
import load
import raftkv
from bench import Bench, Measure
from results import Results
from scenario import Scenario, Section, method
from tables import ERRORS, figure, grid, ratios, system, work

IN_STEP = "put, callers in step"
# The load generator would take most of the machine for more.
MOST_CALLERS = 10_000


def label(shards: int) -> str:
    return f"{shards} shard{'s' if shards > 1 else ''}"


def measure(bench: Bench) -> None:
    options = bench.options
    puts = load.small(options, "put", max(options.callers))
    measures: dict[str, Measure] = {}
    in_step: dict[str, Measure] = {}
    for shards in options.shards:
        cluster = raftkv.start(bench, raftkv.Setup(shards=shards))
        measures[label(shards)] = partial(load.measure_awake, cluster, options.duration, [*puts, *load.CLIENT])
        if (callers := shards * max(options.callers)) <= MOST_CALLERS:
            flags = [*load.small(options, "put", callers), *load.CLIENT]
            in_step[label(shards)] = partial(load.measure_awake, cluster, options.duration, flags)
    if peer := bench.optional("etcd", etcd.start):
        measures["etcd"] = partial(load.measure, peer, options.duration, puts)
    bench.interleave({"put": measures, IN_STEP: in_step})


def describe(results: Results) -> Section:
    options = results.options
    columns = {
        "workload": work,
        "cluster": system,
        "puts/s": figure("rate"),
        "CPU (us)": figure("cpu", 1),
        **ratios(results, label(min(options.shards)), {"CPU": "cpu"}),
        **ratios(results, "etcd", {"CPU": "cpu"}),
        "errors": ERRORS,
        "load's cores": figure("load_cores", 2),
    }
    text = f"Three nodes take puts of {options.value_size} bytes from {max(options.callers)} callers of the client library."
    text += "\nIn the rows *callers in step*, each shard has that many callers."
    return [f"{text}\n{method(results, latencies=False)}", grid(results, results.cases(), columns)]


SCENARIO = Scenario("shards", "The cost of many shards", measure, describe, defaults={"shards": (1, 10, 100, 1000)})
