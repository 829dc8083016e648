"""Puts under watchers, the delay of events, and the cost of idle watches, beside etcd."""

import time
from functools import partial

import etcd
import load
import raftkv
from bench import Bench
from cluster import Cluster
from processes import Command
from results import Figures, Results
from scenario import Scenario, Section, method
from tables import ERRORS, Column, figure, grid, number, system, work

UNARY = "RaftKV, unary"
# A watched prefix covers 256 keys, which is a hundredth of these.
KEYS = 25_600
IDLE_WATCHES = {"0": 0, "10000": 10_000}
OWN = ("--watchers", 100, "--watch", "own")
FAN_OUT: dict[str, Command] = {
    "none": (),
    "100, each on 1 % of the keys": OWN,
    "100, each on all keys": ("--watchers", 100, "--watch", "all"),
}
# A leader announces commits at once until this long after its last watch.
WATCH_LINGER_SECONDS = 5


def idle(cluster: Cluster, seconds: float, puts: Command, watches: int) -> Figures:
    figures = load.measure(cluster, seconds, [*puts, "--rate", 1, "--watchers", watches, "--watch", "idle"])
    if not watches:
        # The baseline is the last reading, since a new node still returns the memory of its start.
        figures["resident_sum"] = sum(cluster.memory_mib("VmRSS"))
    return {**figures, "core_percent": (figures["cpu"] or 0) * (figures["rate"] or 0) / 1e4}


def measure(bench: Bench) -> None:
    options = bench.options
    puts = ["--ops", "put", "--keys", KEYS, "--value-size", options.value_size]
    ours = raftkv.start(bench, raftkv.Setup(shards=4))
    ways: dict[str, tuple[Cluster, Command]] = {
        UNARY: (ours, puts),
        "RaftKV, client library": (ours, [*puts, *load.CLIENT]),
    }
    if peer := bench.optional("etcd", etcd.start):
        ways["etcd"] = peer, puts
    # Idle watches come first, so that no memory freed after a load hides their cost.
    for name in (name for name in ("etcd", UNARY) if name in ways):
        for label, watches in IDLE_WATCHES.items():
            bench.record((label, name), idle(ways[name][0], options.idle_seconds, puts, watches))
    last_watch = time.monotonic()

    def watched(name: str, watchers: Command) -> Figures:
        nonlocal last_watch
        if not watchers:
            time.sleep(max(0, last_watch + WATCH_LINGER_SECONDS - time.monotonic()))
        cluster, flags = ways[name]
        figures = load.measure(cluster, options.duration, [*flags, *watchers])
        if watchers:
            last_watch = time.monotonic()
        return figures

    works = {**FAN_OUT, "paced": (*OWN, "--rate", 1000)}
    bench.interleave(
        {label: {name: partial(watched, name, watchers) for name in ways} for label, watchers in works.items()}
    )


def describe(results: Results) -> Section:
    fan_out: dict[str, Column] = {
        "watchers": work,
        "system": system,
        "puts/s": figure("rate"),
        "puts/s : none": lambda results, case: number(results.ratio(case, ("none", case[1]), "rate"), 2),
        "CPU (us)": figure("cpu", 1),
        "events/s": figure("events"),
        "ack to event, p99": figure("ack_p99", 2),
        "errors": ERRORS,
    }
    delays = {f"{since}, {at}": figure(f"{since}_{at}", 2) for since in ("ack", "start") for at in ("p50", "p99")}
    costs = {
        "system": system,
        "watches": work,
        "resident MiB": figure("resident_sum"),
        "% of a core": figure("core_percent", 1),
    }
    return [
        (
            "Puts by 100 callers. Each watch is a gRPC stream of its own, on a prefix. Errors are failed puts,\n"
            f"watches that ended, and events that had not arrived 10 s after the last put.\n{method(results)}"
        ),
        grid(results, results.cases(*FAN_OUT), fan_out),
        (
            "The time from a put's acknowledgement, and from its start, to its event, "
            "in an open loop with 100 watchers\n"
            "on 1 % of the keys each. An event that precedes the acknowledgement counts as 0."
        ),
        grid(
            results,
            results.cases("paced"),
            {"system": system, "puts/s": figure("rate"), **delays, "errors": ERRORS},
            text_columns=1,
        ),
        "Idle watches beside one put a second, measured once. The figures are sums over the three nodes.",
        grid(results, results.cases(*IDLE_WATCHES), {**costs, "errors": ERRORS}, text_columns=1),
    ]


def caption(label: str) -> str:
    return f"idle watches: {label}" if label in IDLE_WATCHES else f"watchers: {label}" if label in FAN_OUT else label


SCENARIO = Scenario("watch", "Watches", measure, describe, caption=caption)
