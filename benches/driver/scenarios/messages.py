"""The CPU time and the latency of a message between shards, beside those of a plain command."""

import json
import time
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPResponse
from statistics import median

import load
import modules
import raftkv
from bench import Bench
from cluster import Cluster
from errors import RunError
from options import Options
from processes import run
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, figure, grid, number, ratio, system

# Each is a keyspace, and the configuration of its plugin.
PLAIN, SENDS = "command", "message"
SHARDS = 2
IDLE_CALLS = 90
IDLE_SECONDS = 0.015


def under_load(options: Options, cluster: Cluster, keyspace: str) -> Figures:
    """The CPU time lasts until the outboxes are empty, or a backlog would make messages look cheap."""

    def is_drained() -> bool:
        page = cluster.get_json(f"/ks/{keyspace}/outbox?limit=1")
        return not page["messages"] and not page["cursor"]

    flags = [*load.small(options, "put", max(options.callers)), *load.CLIENT, "--keyspace", keyspace]
    before = cluster.cpu_seconds()
    figures = load.measure(cluster, options.duration, flags)
    ended = time.monotonic()
    cluster.wait_for(is_drained, "the outboxes to drain")
    cpu = (cluster.cpu_seconds() - before) * 1e6 / (figures["all_operations"] or 1)
    return {"rate": figures["rate"], "cpu": cpu, "drain": time.monotonic() - ended, "errors": figures["errors"]}


def await_event(watch: HTTPResponse) -> None:
    for line in watch:
        if line.startswith(b"data:") and json.loads(line.removeprefix(b"data:")).get("events"):
            return
    raise RunError("the watch of the relay's events has ended")


def latencies(port: int, keyspace: str, calls: int) -> list[float]:
    with (
        closing(HTTPConnection("127.0.0.1", port, timeout=30)) as caller,
        closing(HTTPConnection("127.0.0.1", port, timeout=30)) as watcher,
    ):
        watcher.request("GET", f"/ks/{keyspace}/watch?topic=arrived")
        watch, times = watcher.getresponse(), []
        watch.readline()
        for call in range(calls):
            time.sleep(IDLE_SECONDS)
            began = time.perf_counter()
            caller.request("POST", f"/ks/{keyspace}/apply/key-{call}", b"probe")
            await_event(watch)
            times.append((time.perf_counter() - began) * 1000)
            caller.getresponse().read()
        return times


def when_idle(cluster: Cluster, keyspace: str) -> Figures:
    calls = IDLE_CALLS // len(cluster.nodes)
    return {"p50": median(one for node in cluster.nodes for one in latencies(node.port, keyspace, calls))}


def measure(bench: Bench) -> None:
    module = modules.build(bench, modules.Plugin("relay", "rust", "relay.rs", ("--bytes",)))
    with raftkv.start(bench, raftkv.Setup(shards=1)) as cluster:
        client = partial(raftkv.client, bench, cluster)
        run(client("balancer", "off"))
        run(client("plugin", "upload", module))
        for name in PLAIN, SENDS:
            run(
                client("keyspace", "create", name, "--plugin=relay", "--slots=16", "--shards", SHARDS, "--config", name)
            )
            for shard in range(SHARDS):
                run(client("shard", "transfer-leader", f"{name}.{shard}", cluster.nodes[shard].name))
        bench.interleave({"idle": {name: partial(when_idle, cluster, name) for name in (PLAIN, SENDS)}})
        bench.interleave({"load": {name: partial(under_load, bench.options, cluster, name) for name in (PLAIN, SENDS)}})


def describe(results: Results) -> Section:
    both = results.ratio(("load", SENDS), ("load", PLAIN), "cpu")
    loaded = {
        "under load": system,
        "commands/s": figure("rate"),
        "CPU (us)": figure("cpu", 1),
        f"CPU : {PLAIN}": ratio("cpu", PLAIN),
        "drained after (s)": figure("drain", 2),
        "errors": ERRORS,
    }
    idle = {"idle": system, "p50": figure("p50", 2), f"p50 : {PLAIN}": ratio("p50", PLAIN)}
    return [
        f"{max(results.options.callers)} callers of the client library. {method(results)}",
        grid(results, results.cases("load"), loaded, 1),
        f"A message costs the CPU time of **{number(both - 1, 2)}** plain commands." if both else "",
        grid(results, results.cases("idle"), idle, 1),
    ]


SCENARIO = Scenario(
    "messages", "Messages", measure, describe, programs=(*WITH_CLIENT, "raft-kv-plugin"), defaults={"duration": 3.0}
)
