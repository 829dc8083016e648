"""Service beside a node that catches up, a link that loses large packets, full links and a flood of calls."""

import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPException

import load
import raftkv
from bench import Bench
from cluster import Cluster, Node
from links import Links
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section
from tables import figure, grid, system, work

SHARDS, KEYS, PATIENCE_SECONDS, REST_SECONDS = 3, 12, 2, 0.02
MISSED_VALUES, LARGE_BYTES, PACKET_BYTES, LINK_BYTES_PER_SECOND = 1000, 1 << 16, 1400, 2_500_000
TIMES_CAPACITY, MOST_CALLERS = (3, 10), 100_000


def start(bench: Bench, links: Links) -> Cluster:
    """Each node leads one shard."""
    cluster = raftkv.start_behind(bench, links, SHARDS)
    raftkv.balance(bench, cluster)
    return cluster


def is_served(node: Node, method: str, key: int, body: bytes | None) -> bool:
    connection = HTTPConnection("127.0.0.1", node.port, timeout=PATIENCE_SECONDS)
    with closing(connection), suppress(OSError, HTTPException):
        connection.request(method, f"/kv/{key}", body)
        return connection.getresponse().status == 200
    return False


def failures(nodes: list[Node], method: str, body: bytes | None, seconds: float) -> Figures:
    """Each node gets one request at a time. A failure has the time at which its request was sent."""
    began = time.monotonic()

    def call(node: Node) -> list[tuple[float, bool]]:
        calls: list[tuple[float, bool]] = []
        while (sent := time.monotonic() - began) < seconds:
            calls.append((sent, is_served(node, method, len(calls) % KEYS, body)))
            time.sleep(REST_SECONDS)
        return calls

    with ThreadPoolExecutor() as pool:
        calls = [one for some in pool.map(call, nodes) for one in some]
    failed = [sent for sent, was_served in calls if not was_served]
    return {"requests": len(calls), "failed": len(failed), "last_failure": max(failed, default=None)}


def catching_up(bench: Bench) -> Figures:
    with Links() as links, start(bench, links) as cluster:
        first, _, last = cluster.nodes
        last.process.stop()
        for key in range(MISSED_VALUES):
            is_served(first, "PUT", key, os.urandom(LARGE_BYTES))
        for key in range(KEYS):
            is_served(first, "PUT", key, b"small")
        links.bytes_per_second = LINK_BYTES_PER_SECOND / 4
        last.start()
        cluster.wait_for(lambda: cluster.get("/readyz", last.port), "the node to be ready")
        return failures([last], "GET", None, bench.options.duration)


def large_packets(bench: Bench) -> Figures:
    with Links() as links, start(bench, links) as cluster:
        links.most_bytes = dict.fromkeys([(0, 1), (1, 0)], PACKET_BYTES)
        return failures(cluster.nodes, "PUT", os.urandom(4000), bench.options.duration)


def goodput(bench: Bench, name: str, cluster: Cluster, flags: list[object], callers: int, patience: int) -> None:
    flags = ["--ops", "put", *flags, "--timeout", f"{patience}s"]
    capacity = load.measure(cluster, 5, [*flags, "--concurrency", callers])["rate"] or 0
    for times in TIMES_CAPACITY:
        rate = round(times * capacity)
        # Enough callers that none is busy when its call is due.
        open_loop = ["--rate", rate, "--concurrency", min(2 * rate * patience, MOST_CALLERS), "--no-load"]
        seconds = max(bench.options.duration, 4 * patience)
        found = load.Load(cluster, seconds, [*flags, *open_loop]).finish(may_stall=True)
        served, failed = found["rate"] or 0, (found["errors"] or 0) / seconds
        figures: Figures = {"capacity": capacity, "share": served / capacity, "sent": (served + failed) / capacity}
        bench.record((name, f"{times} times"), figures)
        raftkv.wait_until_serving(cluster)


def full_links(bench: Bench) -> None:
    with Links() as links, start(bench, links) as cluster:
        links.bytes_per_second = LINK_BYTES_PER_SECOND
        flags: list[object] = [*load.CLIENT, "--value-size", LARGE_BYTES, "--keys", 500]
        goodput(bench, "full links", cluster, flags, callers=12, patience=10)


def flood(bench: Bench, name: str, via: str) -> None:
    """The nodes share one core, and the load has the others."""
    first, *others = cores = sorted(os.sched_getaffinity(0))
    try:
        os.sched_setaffinity(0, [first])
        with raftkv.start(bench, raftkv.Setup(shards=1)) as cluster:
            os.sched_setaffinity(0, others or cores)
            goodput(bench, name, cluster, ["--via", via], callers=512, patience=PATIENCE_SECONDS)
    finally:
        os.sched_setaffinity(0, cores)


def measure(bench: Bench) -> None:
    faults: dict[str, Callable[[Bench], Figures]] = {"catching up": catching_up, "large packets": large_packets}
    bench.interleave({name: {"RaftKV": partial(trial, bench)} for name, trial in faults.items()})
    for _ in range(bench.options.rounds):
        full_links(bench)
        flood(bench, "plain gRPC", "unary")
        flood(bench, "client library", "client")


def describe(results: Results) -> Section:
    faults = [case for case in results.cases() if case[1] == "RaftKV"]
    floods = [case for case in results.cases() if case not in faults]
    of_faults = {
        "fault": work,
        "requests": figure("requests"),
        "failed": figure("failed"),
        "last failure (s)": figure("last_failure", 1),
    }
    of_floods = {
        "load": work,
        "offered": system,
        "capacity/s": figure("capacity"),
        "ended : capacity": figure("sent", 1),
        "goodput, % of capacity": figure("share", unit=0.01),
    }
    megabits = LINK_BYTES_PER_SECOND * 8 / 1e6
    fault_method = (
        f"Three nodes lead one shard each. Requests go over HTTP for {results.options.duration:g} s, without retries, "
        f"and fail after {PATIENCE_SECONDS} s; rounds: {results.options.rounds}. *Catching up* sends gets to a node "
        f"that has missed {MISSED_VALUES * LARGE_BYTES / 1e6:.0f} MB, from the moment that it is ready, while each "
        f"node sends {megabits / 4:g} Mbit/s. The aim is no failure after 3 s. *Large packets* sends puts of 4 kB to "
        f"all nodes, while one link stalls at anything above {PACKET_BYTES:,} bytes. The aim is no failure after 10 s."
    )
    flood_method = (
        "Puts are offered at a multiple of the rate of a closed loop, and the aim is a goodput of 80 %. With *full "
        f"links* each node sends {megabits:g} Mbit/s, and the client library puts 64 KiB with a deadline of 10 s. In "
        "the other rows the nodes share one core, the load has the rest, and small puts have a deadline of "
        f"{PATIENCE_SECONDS} s. *Ended* counts answers, refusals and timeouts; it is below the offered rate if the "
        "load's own cores are full."
    )
    first = [fault_method, grid(results, faults, of_faults, text_columns=1)]
    return [*first, flood_method, grid(results, floods, of_floods)]


SCENARIO = Scenario(
    "strain", "Partial faults and floods", measure, describe, WITH_CLIENT, {"rounds": 3, "duration": 15.0}
)
