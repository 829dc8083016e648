"""A plugin that computes, on one node, with one shard and with several."""

from functools import partial

import modules
import raftkv
import wrk
from application import PROGRAMS
from bench import Bench
from results import Results
from scenario import Scenario, Section, method
from tables import ERRORS, figure, grid, ratios, system, work

from .shards import label

CALLERS = 32
KEYS = [f"key{number}" for number in range(500)]
# A call takes one or two milliseconds.
STEPS = {"Rust": 300_000, "TypeScript": 3000}


def measure(bench: Bench) -> None:
    options = bench.options
    built = {language: modules.build(bench, plugin) for language, plugin in modules.SCORES.items()}
    cluster = raftkv.start(bench, raftkv.Setup(nodes=1, shards=1))
    for language, module in built.items():
        targets = {
            label(shards): wrk.Target(cluster, modules.deploy(bench, cluster, module, shards, f"{module.stem}{shards}"))
            for shards in options.shards
        }
        for kind, name in ("command", "store"), ("query", "compute"):
            steps = STEPS[language]
            call = wrk.Call(name, {"steps": steps}, KEYS, CALLERS, kind == "command", modules.computed(steps))
            for target in targets.values():
                target.warm_up(call, options.duration)
            measures = {title: partial(target.measure, call, options.duration) for title, target in targets.items()}
            bench.interleave({f"{kind}, {language}": measures})


def describe(results: Results) -> Section:
    columns = {
        "work": work,
        "keyspace": system,
        "calls/s": figure("rate"),
        "CPU (us)": figure("cpu"),
        **ratios(results, label(min(results.options.shards)), {"calls/s": "rate"}),
        "errors": ERRORS,
    }
    steps = " and ".join(f"{count:,} in {language}" for language, count in STEPS.items())
    text = f"One node has {CALLERS} callers over HTTP. Each call runs steps of xorshift: {steps}."
    text += "\nA shard applies its commands in order, while its queries can use several cores at once."
    return [f"{text}\n{method(results, latencies=False)}", grid(results, results.cases(), columns)]


DEFAULTS = {"shards": (1, 4), "rounds": 3, "duration": 2.0}
SCENARIO = Scenario("cores", "A plugin on several cores", measure, describe, PROGRAMS, DEFAULTS, wrk.check)
