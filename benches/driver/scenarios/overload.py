"""Goodput under more load than a cluster can serve, and the time to full service afterwards."""

import time
from contextlib import closing
from statistics import median

import application
import etcd
import modules
import raftkv
from bench import Bench
from cluster import Cluster
from errors import RunError
from open_loop import CONNECTIONS, PATIENCE_SECONDS, STREAMS, Calls, Generator
from results import Figures, Results
from scenario import Scenario, Section
from tables import figure, grid, system, work

# The rate as a multiple of the capacity, and how long a call waits for a stream.
PACES = {
    "1 times capacity": (1, 0.0),
    "3 times capacity": (3, 0.0),
    "10 times capacity": (10, 0.0),
    "1.5 times capacity, queued": (1.5, PATIENCE_SECONDS),
}
SHARDS, STEPS, KEYS, VALUE_BYTES = 4, 20_000, 10_000, 100
PUT_CALLERS, COMMAND_CALLERS = 1024, 32
CAPACITY_SECONDS, AFTER_SECONDS = 3, 3


def puts(method: str) -> Calls:
    """Both systems have the key in field 1, and the value in field 2."""
    headers = {":path": method, "content-type": "application/grpc", "grpc-timeout": f"{PATIENCE_SECONDS}S"}
    messages = (b"\x0a\x08%08d\x12%c" % (key, VALUE_BYTES) + bytes(VALUE_BYTES) for key in range(KEYS))
    return Calls(lambda _: headers, [len(message).to_bytes(5) + message for message in messages])


def commands(objects: str) -> Calls:
    return Calls(
        lambda number: {":path": f"{objects}/{number}/store", "content-type": "application/json"},
        [b'{"steps":%d}' % STEPS],
    )


def capacity_of(cluster: Cluster, calls: Calls, callers: int) -> tuple[float, float]:
    """The calls that a closed loop gets served in a second, and in a second of the servers' CPU."""
    with closing(Generator([node.port for node in cluster.nodes], calls)) as load:
        load.with_callers(callers, 1)
        before, cpu = len(load.outcomes.served), cluster.cpu_seconds()
        load.with_callers(callers, CAPACITY_SECONDS)
        served, cpu = len(load.outcomes.served) - before, cluster.cpu_seconds() - cpu
        load.drain()
    if not served:
        raise RunError(f"no call of {calls.headers(0)[':path']} succeeds")
    return served / CAPACITY_SECONDS, served / cpu


def overload(
    cluster: Cluster, calls: Calls, capacity: tuple[float, float], pace: tuple[float, float], seconds: float
) -> Figures:
    (rate, per_cpu), (times, queued_seconds), half = capacity, pace, seconds / 2
    with closing(Generator([node.port for node in cluster.nodes], calls, queued_seconds)) as load:
        load.at_rate(times * rate, half)
        start, cpu = time.monotonic(), cluster.cpu_seconds()
        load.at_rate(times * rate, half)
        end, cpu = time.monotonic(), cluster.cpu_seconds() - cpu
        load.at_rate(rate / 2, AFTER_SECONDS)
        load.drain()
    cluster.check_alive()
    served, refused, lost = (
        [ended - sent for sent, ended in ends if start <= ended < end]
        for ends in (load.outcomes.served, load.outcomes.refused, load.outcomes.lost)
    )
    failed = (sent for sent, _ in load.outcomes.refused + load.outcomes.lost)
    return {
        "rate": len(served) / (end - start),
        "share": len(served) / (end - start) / rate,
        "cpu_share": len(served) / cpu / per_cpu,
        "sent": (len(served) + len(refused) + len(lost)) / (end - start) / rate,
        "lost": len(lost) / (end - start),
        "refusal": median(refused) * 1000 if refused else None,
        "recovery": max(end, load.outcomes.unsent_at, *failed) - end,
    }


def measure(bench: Bench) -> None:
    def series(title: str, name: str, cluster: Cluster, calls: Calls, callers: int) -> None:
        capacity = capacity_of(cluster, calls, callers)
        for label, pace in PACES.items():
            figures = overload(cluster, calls, capacity, pace, bench.options.duration)
            bench.record((f"{title}, {label}", name), figures)

    module = modules.build(bench, modules.SCORES["TypeScript"])
    # A cluster that has collapsed would take the next one's CPU, so only one runs at a time.
    for _ in range(bench.options.rounds):
        if "etcd" in bench.options.systems and (peer := bench.optional("etcd", start_etcd)):
            with peer:
                series("put", "etcd", peer, puts("/etcdserverpb.KV/Put"), PUT_CALLERS)
        with raftkv.start(bench, raftkv.Setup(shards=1)) as cluster:
            series("put", "RaftKV", cluster, puts("/raftkv.v1.Kv/Put"), PUT_CALLERS)
            objects = modules.deploy(bench, cluster, module, SHARDS)
            series("TypeScript command", "RaftKV", cluster, commands(objects), COMMAND_CALLERS)


def start_etcd(bench: Bench) -> Cluster:
    return etcd.start(bench, "the same open loop")


def describe(results: Results) -> Section:
    columns = {
        "work": work,
        "system": system,
        "sent : capacity": figure("sent", 1),
        "goodput/s": figure("rate"),
        "% of capacity": figure("share", unit=0.01),
        "% by CPU": figure("cpu_share", unit=0.01),
        "given up/s": figure("lost"),
        "refusal (ms)": figure("refusal"),
        "full service after (s)": figure("recovery", 1),
    }
    method = (
        f"Open loops of {results.options.duration:g} s with up to {CONNECTIONS * STREAMS:,} calls at once, "
        f"each given up after {PATIENCE_SECONDS} s; rounds: {results.options.rounds}."
    )
    return [method, grid(results, results.cases(), columns)]


SCENARIO = Scenario(
    "overload", "Overload", measure, describe, programs=application.PROGRAMS, defaults={"duration": 16.0, "rounds": 3}
)
