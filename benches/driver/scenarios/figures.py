"""Single figures that need clusters of their own: batches, idle shards, many shards, failover and an idle node."""

import time
from collections.abc import Callable
from functools import partial
from statistics import median

import load
import raftkv
from bench import Bench
from cluster import Cluster
from errors import RunError
from processes import counter
from raftkv import Setup
from results import Figures, Results
from scenario import Scenario, Section
from tables import number, table

# The figure, the row's text, and the sample's work, value and summary over the rounds.
ROWS: list[tuple[str, str, str, str, Callable[[list[float]], float]]] = [
    ("batches", "writes a second", "batch put", "rate", median),
    ("batches", "reads a second", "batch get", "rate", median),
    ("batches", "load's cores, writes", "batch put", "load_cores", median),
    ("batches", "load's cores, reads", "batch get", "load_cores", median),
    ("idle-shards", "all up, % of a core", "1000 idle", "core_percent", median),
    ("idle-shards", "one node down, % of a core", "1000 idle, one down", "core_percent", median),
    ("many-shards", "ready after, s", "10000 idle", "ready", median),
    ("many-shards", "peak memory of a node, MiB", "10000 idle", "resident", max),
    ("many-shards", "idle, % of a core", "10000 idle", "core_percent", median),
    ("many-shards", "idle, shards: 10000, bytes a second", "10000 idle", "traffic", median),
    ("many-shards", "idle, shards: 1000, bytes a second", "1000 idle", "traffic", median),
    ("failover", "pause, median, s", "failover", "pause", median),
    ("failover", "pause, largest, s", "failover", "pause", max),
    ("idle-node", "memory, MiB", "idle node", "resident", median),
    ("idle-node", "ready after, s", "idle node", "ready", median),
]


def batches(bench: Bench) -> None:
    options = bench.options
    with raftkv.start(bench, Setup(shards=10)) as cluster:
        load.fill(cluster, load.small(options, "get", 16))
        flags = {operation: [*load.small(options, operation, 16), "--batch", 100] for operation in ("put", "get")}
        bench.interleave(
            {
                f"batch {name}": {"RaftKV": partial(load.measure, cluster, options.duration, flags[name])}
                for name in flags
            }
        )


def idle(cluster: Cluster, seconds: int) -> Figures:
    """Measures once no leader has changed for as long. The balancer needs over a minute for 10,000 shards."""

    def leader_changes() -> list[str]:
        if not (metrics := cluster.get("/metrics")):
            raise RunError("the first node of the idle cluster gives no metrics")
        return [line for line in metrics.splitlines() if line.startswith("raftkv_raft_leader_changes_total")]

    def is_stable() -> bool:
        before = leader_changes()
        time.sleep(seconds)
        return leader_changes() == before

    cluster.wait_for(is_stable, "the leaders to stop changing", 300 + seconds)
    # The nodes' own counters leave out the reports to the controller, so the loopback interface is read.
    cpu, traffic = cluster.cpu_seconds(), counter("self", "net/dev", "lo")
    time.sleep(seconds)
    return {
        "core_percent": (cluster.cpu_seconds() - cpu) * 100 / seconds,
        "traffic": (counter("self", "net/dev", "lo") - traffic) / seconds,
    }


def thousand_shards(bench: Bench, kill: bool) -> None:
    with raftkv.start(bench, Setup(shards=1000)) as cluster:
        bench.record(("1000 idle", "RaftKV"), idle(cluster, bench.options.idle_seconds))
        if kill:
            cluster.kill(cluster.nodes[-1])
            bench.record(("1000 idle, one down", "RaftKV"), idle(cluster, bench.options.idle_seconds))


def many_shards(bench: Bench) -> None:
    began = time.monotonic()
    with raftkv.start(bench, Setup(shards=10_000)) as cluster:
        ready = time.monotonic() - began
        figures = idle(cluster, bench.options.idle_seconds)
        bench.record(
            ("10000 idle", "RaftKV"), {**figures, "ready": ready, "resident": max(cluster.memory_mib("VmHWM"))}
        )


def failover(bench: Bench) -> Figures:
    """The client library retries, so the longest latency of a put is the pause that a caller sees."""
    with raftkv.start(bench, Setup(shards=4)) as cluster:
        puts = load.Load(cluster, 2, [*load.small(bench.options, "put", 100), *load.CLIENT])
        time.sleep(1)
        leaders = [
            node
            for node in cluster.nodes
            if 'raftkv_raft_leader{shard="shard_0"} 1\n' in cluster.get("/metrics", node.port)
        ]
        if not leaders:
            raise RunError("the first shard has no leader under load")
        if puts.process.exit_code is not None:
            raise RunError(f"the load ended before the leader was killed:\n{puts.process.last_words()}")
        cluster.kill(leaders[0])
        figures = puts.finish()
        return {"pause": figures["max"] and figures["max"] / 1000, "errors": figures["errors"]}


def idle_node(bench: Bench) -> Figures:
    began = time.monotonic()
    with raftkv.start(bench, Setup(nodes=1, probe="/readyz")) as cluster:
        ready = time.monotonic() - began
        time.sleep(2)
        return {"ready": ready, "resident": cluster.memory_mib("VmRSS")[0]}


def chosen(results: Results) -> set[str]:
    return set(results.options.figures or (row[0] for row in ROWS))


def measure(bench: Bench) -> None:
    figures = chosen(bench.results)
    if "batches" in figures:
        batches(bench)
    # The traffic of many shards is shown beside that of a thousand.
    if figures & {"idle-shards", "many-shards"}:
        thousand_shards(bench, kill="idle-shards" in figures)
    if "many-shards" in figures:
        many_shards(bench)
    for _ in range(bench.options.kills if "failover" in figures else 0):
        bench.record(("failover", "RaftKV"), failover(bench))
    if "idle-node" in figures:
        bench.interleave({"idle node": {"RaftKV": partial(idle_node, bench)}})


def describe(results: Results) -> Section:
    rows = []
    for figure, text, work, name, summary in ROWS:
        if figure in chosen(results) and (values := results.values((work, "RaftKV"), name)):
            value, errors = summary(values), sum(results.values((work, "RaftKV"), "errors"))
            rows.append([figure, text, number(value, 0) if value >= 100 else f"{value:.3g}", number(errors, 0)])
    return [
        "[The manual](measuring.md#single-figures) describes each measurement.",
        table(["figure", "work", "measured", "errors"], rows, 2),
    ]


SCENARIO = Scenario("figures", "Single figures", measure, describe)
