"""etcd's own client against RaftKV and etcd, and the cost of many active keyspaces."""

import json
import random
import resource
import selectors
import socket
import time
from base64 import b64encode
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection
from itertools import cycle
from pathlib import Path

import etcd
import load
import raftkv
from bench import Bench, Measure
from cluster import Cluster
from errors import RunError, UsageError
from options import Options
from processes import run
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, figure, grid, number, ratios, system, work

OURS, THEIRS, TENANTS = "RaftKV", "etcd", "tenants"
# An idle kube-apiserver: its keys, its watches, and its requests in 65 s. Progress requests count as reads.
KEYS, WATCHES, WRITES, READS, PERIOD_SECONDS = 187, 56, 7, 171, 65
VALUE = b64encode(bytes(1000)).decode()
THREADS = 16


def key(number: int, suffix: str = "/") -> str:
    return b64encode(f"/registry/{number % WATCHES}{suffix}".encode()).decode()


def put(number: int) -> dict[str, str]:
    return {"key": key(number, f"/{number}"), "value": VALUE}


def prefix(number: int) -> dict[str, str]:
    return {"key": key(number), "range_end": key(number, "0")}


class Tenant:
    """Replays an idle kube-apiserver through the JSON gateway, on one node."""

    def __init__(self, stack: ExitStack, port: int, base: str) -> None:
        self._stack, self._port, self._base = stack, port, base
        self._connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", port, timeout=60)))

    def call(self, path: str, request: object) -> bool:
        self._connection.request("POST", f"{self._base}/v3/kv/{path}", json.dumps(request))
        response = self._connection.getresponse()
        response.read()
        return response.status == 200

    def fill(self) -> None:
        for first in range(0, KEYS, 100):
            puts = [{"request_put": put(number)} for number in range(first, min(first + 100, KEYS))]
            if not self.call("txn", {"success": puts}):
                raise RunError(f"a transaction at {self._base}/v3 on port {self._port} has failed")
        self._connection.close()

    def watch(self) -> list[socket.socket]:
        streams = []
        for resource_number in range(WATCHES):
            body = json.dumps({"create_request": {**prefix(resource_number), "prev_kv": True, "progress_notify": True}})
            stream = self._stack.enter_context(socket.create_connection(("127.0.0.1", self._port), timeout=60))
            head = f"POST {self._base}/v3/watch HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n"
            stream.sendall((head + body).encode())
            if not stream.recv(4096).startswith(b"HTTP/1.1 200"):
                raise RunError(f"a watch at {self._base}/v3 on port {self._port} was refused")
            streams.append(stream)
        return streams

    def request(self) -> bool:
        if random.randrange(WRITES + READS) < WRITES:
            return self.call("put", put(random.randrange(KEYS)))
        return self.call("range", {**prefix(random.randrange(WATCHES)), "limit": 1})


def replay(tenants: Sequence[Tenant], began: float, seconds: float) -> tuple[int, int]:
    """The requests that were made, and those that failed."""
    step, requests, errors = PERIOD_SECONDS / (WRITES + READS) / len(tenants), 0, 0
    for tenant in cycle(tenants):
        due = began + (requests + random.random()) * step
        if max(due, time.monotonic()) >= began + seconds:
            break
        time.sleep(max(0, due - time.monotonic()))
        requests, errors = requests + 1, errors + (not tenant.request())
    return requests, errors


def active(cluster: Cluster, bases: Sequence[str], seconds: float) -> Figures:
    with ExitStack() as stack, ThreadPoolExecutor(THREADS) as pool, selectors.DefaultSelector() as watches:
        tenants = [Tenant(stack, node.port, base) for node, base in zip(cycle(cluster.nodes), bases)]
        list(pool.map(Tenant.fill, tenants))
        for streams in pool.map(Tenant.watch, tenants):
            for stream in streams:
                watches.register(stream, selectors.EVENT_READ, stream)
        began, cpu, ended = time.monotonic(), cluster.cpu_seconds(), 0
        shares = [tenants[first::THREADS] for first in range(min(THREADS, len(tenants)))]
        replays = [pool.submit(replay, share, began, seconds) for share in shares]
        while time.monotonic() < began + seconds:
            for ready, _ in watches.select(0.1):
                if not ready.data.recv(1 << 16):
                    watches.unregister(ready.data)
                    ended += 1
        requests, errors = map(sum, zip(*(one.result() for one in replays)))
        elapsed = time.monotonic() - began
        return {
            "tenants": len(tenants),
            "rate": requests / elapsed,
            "core_percent": (cluster.cpu_seconds() - cpu) * 100 / elapsed,
            "resident_sum": sum(cluster.memory_mib("VmRSS")),
            "errors": errors + ended,
        }


def measure_tenants(bench: Bench) -> None:
    names = [f"tenant{place}" for place in range(bench.options.keyspaces)]
    with raftkv.start(bench, raftkv.Setup(shards=1)) as ours:
        with ThreadPoolExecutor(THREADS) as pool:
            creations = [raftkv.client(bench, ours, "keyspace", "create", name, "--plugin", "etcd") for name in names]
            list(pool.map(run, creations))
        raftkv.wait_until_serving(ours)
        bench.record((TENANTS, OURS), active(ours, [f"/ks/{name}" for name in names], bench.options.idle_seconds))
    if peer := bench.optional(THEIRS, etcd.start):
        with peer:
            bench.record((TENANTS, THEIRS), active(peer, [""], bench.options.idle_seconds))


def start(bench: Bench, programs: Path) -> Cluster:
    """Every build is called by today's load generator."""
    ports = {f"node{place}": bench.port() for place in range(raftkv.REPLICAS)}
    setup = raftkv.Setup(shards=1, programs=programs, flags=lambda name: ["--etcd-ports", f"etcd={ports[name]}"])
    cluster = raftkv.start(bench, setup)
    raftkv.create_etcd(bench, cluster)
    for node in cluster.nodes:
        node.port = ports[node.name]
    return replace(cluster, generator=[bench.options.programs / "raft-kv-benchmark", "--target", "etcd"])


def measure(bench: Bench) -> None:
    options = bench.options
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    measure_tenants(bench)
    clusters = {OURS: start(bench, options.programs)}
    if base := raftkv.base(bench):
        clusters["base"] = start(bench, base)
    if peer := bench.optional(THEIRS, etcd.start):
        clusters[THEIRS] = peer
    for cluster in clusters.values():
        load.fill(cluster, load.small(options, "get", max(options.callers)))
    works: dict[str, dict[str, Measure]] = {
        f"{operation}, {callers} caller{'s' if callers > 1 else ''}": {
            name: partial(load.measure, cluster, options.duration, load.small(options, operation, callers))
            for name, cluster in clusters.items()
        }
        for operation in ("put", "get")
        for callers in options.callers
    }
    bench.interleave(works)


def check(options: Options) -> None:
    needed = options.keyspaces * (WATCHES + 1) + 100
    if resource.getrlimit(resource.RLIMIT_NOFILE)[1] < needed:
        raise UsageError(f"etcd-api needs {needed} open files: raise `ulimit -Hn`, or lower --keyspaces")


def describe(results: Results) -> Section:
    options = results.options
    calls = {
        "work": work,
        "system": system,
        "operations/s": figure("rate"),
        "p50": figure("p50", 2),
        "p99": figure("p99", 2),
        "CPU (us)": figure("cpu", 1),
        **ratios(results, THEIRS, {"rate": "rate", "CPU": "cpu"}),
        "errors": ERRORS,
    }
    costs = {
        "system": system,
        "tenants": figure("tenants"),
        "requests/s": figure("rate", 1),
        "CPU (% of a core)": figure("core_percent", 1),
        "resident (MiB)": figure("resident_sum"),
        "errors": ERRORS,
    }
    cpu, memory = (results.ratio((TENANTS, OURS), (TENANTS, THEIRS), name) for name in ("core_percent", "resident_sum"))
    pattern = (
        f"Each tenant replays an idle kube-apiserver through the JSON gateway, for {options.idle_seconds} s: "
        f"{KEYS} keys of 1 kB,\n{WATCHES} watches on connections of their own, and {WRITES} puts and {READS} ranges "
        f"in {PERIOD_SECONDS} s. It has no leases and does not compact.\nThe figures are sums over three nodes."
    )
    return [
        f"Plain gRPC calls go to three nodes, with values of {options.value_size} bytes.\n{method(results)}",
        grid(results, [case for case in results.cases() if case[0] != TENANTS], calls),
        pattern,
        grid(results, results.cases(TENANTS), costs, text_columns=1),
        f"Against {options.keyspaces} times the one etcd cluster, RaftKV takes {number(cpu / options.keyspaces, 3)} of "
        f"the CPU time and {number(memory / options.keyspaces, 3)} of the memory.\n"
        "That counts etcd's program once for each process, as on separate machines."
        if cpu and memory
        else "",
    ]


SCENARIO = Scenario("etcd-api", "etcd's API", measure, describe, WITH_CLIENT, {"idle_seconds": PERIOD_SECONDS}, check)
