"""The cost of a shadow trial, of a recording of another key, and of being ready to record faults."""

import itertools
from collections.abc import Mapping
from contextlib import ExitStack
from functools import partial
from typing import Any

import load
import modules
import raftkv
from application import PROGRAMS
from bench import Bench, Measure
from cluster import Cluster
from errors import RunError
from processes import Command
from results import Figures, Results
from scenario import Scenario, Section, method
from tables import ERRORS, figure, grid, ratio, ratios, system, work

PLAIN, TRIAL, RECORDING, BASE = "plain", "trial", "recording", "base"
COUNTER = modules.COUNTERS["TypeScript"]
SHARDS = 4
# As often as `deploy --shadow` polls.
POLL_SECONDS = 0.5
_LEASES = itertools.count(1)


class Lease:
    """A trial or a recording on the nodes."""

    def __init__(self, cluster: Cluster, keyspace: str, terms: Mapping[str, object]) -> None:
        self._cluster, self._path = cluster, f"/ks/{keyspace}/admin/recorded-calls"
        self._request = {**terms, "lease": next(_LEASES)}
        cluster.wait_for(lambda: not self.poll()["waiting"], "all shards to take samples")

    def poll(self) -> Any:
        answer = self._cluster.post_json(self._path, self._request)
        self._request["resume"] = answer["resume"]
        return answer

    def end(self) -> list[Any]:
        """Waits for the remaining samples, so that they disturb no other measurement. Gives the counts by method."""
        self._request["stop"], last = True, {}

        def has_ended() -> bool:
            last.update(self.poll())
            return not last["more"]

        self._cluster.wait_for(has_ended, "the last samples")
        if last["missing"]:
            raise RunError(f"nodes were absent from a trial or a recording: {last['missing']}")
        return list(last["methods"])


def measure_beside(
    cluster: Cluster, seconds: float, flags: Command, keyspace: str, terms: Mapping[str, object]
) -> Figures:
    lease = Lease(cluster, keyspace, terms)
    running = load.Load(cluster, seconds, [*flags, "--no-load"])
    while not running.process.ends_within(POLL_SECONDS):
        lease.poll()
    figures, methods = running.finish(), lease.end()
    if "candidate" not in terms:
        return figures
    seen, compared = (sum(one[name] for one in methods) for name in ("seen", "calls"))
    if not compared or any(one["different"] or one["not_deterministic"] for one in methods):
        raise RunError(f"the trial of the running version compared no call, or found a difference: {methods}")
    return {**figures, "compared": compared, "compared_percent": 100 * compared / seen}


def states(cluster: Cluster, seconds: float, flags: Command, keyspace: str) -> dict[str, Measure]:
    plugin = cluster.get_json(f"/admin/keyspace/{keyspace}")["plugin"]
    beside = partial(measure_beside, cluster, seconds, flags, keyspace)
    return {
        PLAIN: partial(load.measure, cluster, seconds, flags),
        TRIAL: partial(beside, {"candidate": {"name": plugin["name"], "version": plugin["version"]}}),
        RECORDING: partial(beside, {"key": "a key without calls"}),
    }


def measure(bench: Bench) -> None:
    options, module = bench.options, modules.build(bench, COUNTER)
    callers = max(options.callers)
    commands = bench.folder("commands") / "commands.txt"
    commands.write_text('add {"amount": 1}\n')
    stores = {operation: [*load.small(options, operation, callers), *load.CLIENT] for operation in ("put", "get")}
    adds = ["--keyspace", COUNTER.name, "--commands", commands, "--keys", options.keys, "--concurrency", callers]
    with ExitStack() as stack:

        def start(setup: raftkv.Setup) -> Cluster:
            started = stack.enter_context(raftkv.start(bench, setup))
            raftkv.balance(bench, started)
            load.fill(started, stores["get"])
            return started

        cluster = start(raftkv.Setup(shards=SHARDS))
        modules.deploy(bench, cluster, module, SHARDS)
        works = {name: states(cluster, options.duration, flags, "default") for name, flags in stores.items()}
        if programs := raftkv.base(bench):
            base = start(raftkv.Setup(shards=SHARDS, programs=programs))
            for name, flags in stores.items():
                works[name][BASE] = partial(load.measure, base, options.duration, flags)
        works["TypeScript command"] = states(cluster, options.duration, [*adds, *load.CLIENT], COUNTER.name)
        bench.interleave(works)


def describe(results: Results) -> Section:
    columns = {
        "work": work,
        "state": system,
        "ops/s": figure("rate"),
        "ops/s : plain": ratio("rate", PLAIN),
        "CPU (us)": figure("cpu", 1),
        "CPU : plain": ratio("cpu", PLAIN),
        **ratios(results, BASE, {"ops/s": "rate", "CPU": "cpu"}),
        "compared": figure("compared"),
        "compared (%)": figure("compared_percent", 2),
        "errors": ERRORS,
    }
    return [
        (
            f"Three nodes serve {max(results.options.callers)} callers of the client library on {SHARDS} shards. "
            "In `trial`, the running version is [shadowed](shadow.md) by itself, and the aim is 0.9 times the plain "
            "rate. In `recording`, a key that gets no call is [recorded](debugging.md#record-calls-that-succeed); "
            "the key-value store then records the other keys of that slot. In `plain`, the nodes are only ready to "
            f"record faults, and no call fails. {method(results, latencies=False)}"
        ),
        grid(results, results.cases(), columns),
    ]


DEFAULTS = {"rounds": 3, "duration": 2.5}
SCENARIO = Scenario("shadow", "The cost of a shadow trial", measure, describe, PROGRAMS, DEFAULTS)
