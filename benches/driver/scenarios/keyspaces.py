"""Puts beside a keyspace that burns all its fuel, and the cost of many idle keyspaces."""

import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from threading import Event

import load
import modules
import raftkv
from bench import Bench, Measure
from cluster import Cluster, settle
from errors import RunError
from processes import run
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section
from tables import ERRORS, figure, grid, ratio, system, work

from .figures import idle

BURNERS, CREATORS, RATE = 8, 16, 1000
# A round must be long enough for many commands.
BURNT_FUEL = 100_000_000
VICTIMS = {"`default`": "default", "another `kv` keyspace": "cache"}
# Nodes that share a machine each take its cores for their own.
SIZES = {3: "three nodes", 1: "one node"}
# A plugin that takes a command and loops for ever, section by section, so that no compiler is needed.
ENDLESS = (
    b"\0asm\1\0\0\0"
    b"\1\x0a\2\x60\2\x7f\x7f\1\x7e\x60\0\0"  # types
    b"\2\x1a\1\x09raftkv_v1\x0cnext_command\0\0"  # imports
    b"\3\2\1\1\5\3\1\0\1"  # one function, one page of memory
    b"\7\x1a\3\6memory\2\0\5apply\0\1\5query\0\1"  # exports
    b"\x0a\x14\1\x12\0\x41\0\x41\x20\x10\0\x42\0\x53\x0d\0"  # code: return if next_command(0, 32) < 0,
    b"\3\x40\x0c\0\x0b\x0b"  # else loop
    b"\0\x25\6raftkvname=burn\nversion=1.0.0\nabi=1\n"  # manifest
)


def burn(port: int, stop: Event) -> int:
    """Returns the number of commands that ran out of fuel."""
    burnt = 0
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        while not stop.is_set():
            connection.request("POST", f"/ks/burn/apply/{uuid.uuid4()}", b"x")
            burnt += b"fuel" in connection.getresponse().read()
    return burnt


def beside_burners(cluster: Cluster, puts: Measure) -> Figures:
    stop = Event()
    with ThreadPoolExecutor(BURNERS) as pool:
        burners = [pool.submit(burn, cluster.nodes[0].port, stop) for _ in range(BURNERS)]
        try:
            figures = puts()
        finally:
            stop.set()
    if not sum(burner.result() for burner in burners):
        raise RunError("no command of the busy keyspace ran out of fuel")
    # Followers apply the last commands after the leaders have answered.
    settle([cluster], 10)
    return figures


def neighbours(bench: Bench, cluster: Cluster) -> None:
    module = bench.folder("plugin") / "burn.wasm"
    module.write_bytes(ENDLESS)
    modules.deploy(bench, cluster, module, BURNERS, fuel=BURNT_FUEL)
    run(raftkv.client(bench, cluster, "keyspace", "create", "cache", "--shards", 4))
    for title, keyspace in VICTIMS.items():
        flags = [*load.small(bench.options, "put", 100), *load.CLIENT, "--rate", RATE, "--keyspace", keyspace]
        puts = partial(load.measure, cluster, bench.options.duration, flags)
        measures: dict[str, Measure] = {"idle": puts, "busy": partial(beside_burners, cluster, puts)}
        bench.interleave({f"{title}, {SIZES[len(cluster.nodes)]}": measures})


def many(bench: Bench, cluster: Cluster) -> None:
    for count in 0, bench.options.keyspaces:
        began = time.monotonic()
        creations = [raftkv.client(bench, cluster, "keyspace", "create", f"tenant{place}") for place in range(count)]
        with ThreadPoolExecutor(CREATORS) as pool:
            list(pool.map(run, creations))
        raftkv.wait_until_serving(cluster)
        figures = {"seconds": time.monotonic() - began if count else None, **idle(cluster, bench.options.idle_seconds)}
        bench.record(("many", f"{count:,}"), {**figures, "resident": max(cluster.memory_mib("VmRSS"))})


def measure(bench: Bench) -> None:
    for nodes in SIZES:
        with raftkv.start(bench, raftkv.Setup(nodes=nodes)) as cluster:
            neighbours(bench, cluster)
    with raftkv.start(bench) as cluster:
        many(bench, cluster)


def describe(results: Results) -> Section:
    costs = {
        "keyspaces beside `default`": system,
        "creation (s)": figure("seconds", 1),
        "idle CPU (% of a core)": figure("core_percent", 1),
        "largest node (MiB)": figure("resident"),
    }
    latencies = {"p50": figure("p50", 1), "p99": figure("p99", 1), "longest": figure("max", 1, summary=max)}
    puts = {"puts to": work, "neighbour": system, **latencies, "p50 : idle": ratio("p50", "idle", 1), "errors": ERRORS}
    return [
        f"Keyspaces are created on three nodes, {CREATORS} at a time.",
        grid(results, results.cases("many"), costs, text_columns=0),
        (
            f"A busy neighbour has {BURNERS} shards and as many callers, and each of its commands uses all its fuel,\n"
            f"{BURNT_FUEL:,} units. The aim is twice the median beside an idle neighbour. "
            f"Latencies are in milliseconds, at {RATE:,} puts a second for {results.options.duration:g} s; "
            f"rounds: {results.options.rounds}."
        ),
        grid(results, results.cases(*(f"{title}, {size}" for size in SIZES.values() for title in VICTIMS)), puts),
    ]


DEFAULTS = {"keyspaces": 1000, "rounds": 3, "duration": 3.0}
SCENARIO = Scenario("keyspaces", "Keyspaces", measure, describe, WITH_CLIENT, DEFAULTS)
