"""Ten million records: the load and closed loops beside a tenth of them, an open loop, restarts, and a shard's move."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import load
import raftkv
from bench import Bench
from cluster import MIB, Cluster, settle
from errors import UsageError
from options import Options
from processes import Command, Process, say
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, figure, grid, ratios, system, work

from .real_size import LOAD_COLUMNS, RUN_COLUMNS, WORKLOADS, unsettled

# A copy of a record, with its share of logs and compactions.
DISK_BYTES_PER_RECORD = 1250
TENTH, ALL = "a tenth", "all"
CLOSED_LOOPS = dict(WORKLOADS[name] for name in ("c", "a", "e"))
STEADY, MOVING, MOVE = "steady", "during the move", "move of a shard to a new node"
RESTARTS = {"restart after a crash": signal.SIGKILL, "restart after a clean stop": signal.SIGTERM}


def check(options: Options) -> None:
    if options.replicas not in (1, raftkv.REPLICAS):
        raise UsageError(f"--replicas is {options.replicas}, but has to be 1 or {raftkv.REPLICAS}")


def open_loop(options: Options, cluster: Cluster, seconds: float) -> load.Load:
    # The long timeout turns a stall into a latency and not into an error.
    flags: Command = [
        "--workload",
        "a",
        "--keys",
        options.records,
        "--rate",
        options.rate,
        "--concurrency",
        500,
        "--timeout",
        "2m",
    ]
    return load.Load(cluster, seconds, [*flags, *load.CLIENT, "--no-load"])


def finish(running: load.Load, cluster: Cluster) -> Figures:
    return {**running.finish(may_stall=True), "disk": cluster.disk_mib()}


def restart(cluster: Cluster, how: int) -> Figures:
    node = cluster.nodes[-1]
    node.process.stop(how)
    began = time.monotonic()
    node.start()
    raftkv.wait_until_serving(cluster, seconds=1800)
    return {"seconds": time.monotonic() - began}


def move(bench: Bench, cluster: Cluster) -> None:
    """Moves a replica of the largest shard, a follower if it has one. Open loops follow each other until the move has ended."""
    options = bench.options
    shard = max(raftkv.shards(cluster), key=lambda shard: int(shard["bytes"]))
    source = next((name for name in shard["replicas"] if name != shard["leader"]), shard["leader"])
    target = raftkv.join(bench, cluster)
    running = open_loop(options, cluster, options.move_window)
    time.sleep(min(1, options.move_window / 10) + 0.2)  # The generator's warm-up.
    began = time.monotonic()
    moving = Process(
        raftkv.client(
            bench,
            cluster,
            "shard",
            "migrate",
            shard["shard_id"],
            "--from",
            source,
            "--to",
            target.name,
            "--timeout",
            "2h",
        )
    )
    with ThreadPoolExecutor(1) as pool:
        ended = pool.submit(lambda: moving.ends_within(None) and time.monotonic())
        try:
            bench.record((MOVING, "RaftKV"), finish(running, cluster))
            while not ended.done():
                bench.record((MOVING, "RaftKV"), finish(open_loop(options, cluster, options.move_window), cluster))
        finally:
            moving.stop()
    moving.output()
    bench.record((MOVE, "RaftKV"), {"seconds": ended.result() - began, "size": shard["bytes"] / MIB})


def closed_loops(bench: Bench, clusters: dict[str, Cluster]) -> None:
    options = bench.options
    records = {TENTH: max(options.records // 10, 1), ALL: options.records}
    for name, cluster in clusters.items():
        # With the balancer off, a new node gets only the shard that is moved.
        raftkv.balance(bench, cluster)
        say(f"loading {records[name]} records")
        bench.record(("load", name), load.fill_records(options, cluster, records[name], load.CLIENT))
    for title, flags in CLOSED_LOOPS.items():
        for name in ALL, TENTH:
            clusters[name].warm_page_cache()
        measures = {
            name: partial(load.measure_settled, options, cluster, [*flags, "--keys", records[name], *load.CLIENT])
            for name, cluster in clusters.items()
        }
        bench.interleave({title: measures})


def measure(bench: Bench) -> None:
    options, setup = bench.options, raftkv.Setup(nodes=bench.options.replicas)
    # The extra share is for the tenth, and later for the shard that is moved.
    bench.require_disk(max(options.records * (options.replicas + 0.3) * DISK_BYTES_PER_RECORD, 2e9))
    cluster = raftkv.start(bench, setup)
    with raftkv.start(bench, setup) as tenth:
        closed_loops(bench, {TENTH: tenth, ALL: cluster})
    say(f"open loop of {options.open_duration:g} s")
    bench.record((STEADY, "RaftKV"), finish(open_loop(options, cluster, options.open_duration), cluster))
    for title, how in RESTARTS.items():
        bench.record((title, "RaftKV"), restart(cluster, how))
    raftkv.balance(bench, cluster)
    settle([cluster], options.settle)
    move(bench, cluster)


def describe(results: Results) -> Section:
    options = results.options
    open_columns = {
        "open loop": work,
        "ops/s": figure("rate", summary=min),
        **{
            title: figure(name, 1, summary=max)
            for title, name in [("p99", "p99"), ("p99.9", "p99_9"), ("longest stall", "max")]
        },
        "peak heap (MiB)": figure("heap", summary=max),
        "peak resident (MiB)": figure("resident", summary=max),
        "on disk (MiB)": figure("disk", summary=max),
        "not sent": figure("unsent", summary=sum),
        "errors": ERRORS,
    }
    multiples = ratios(results, TENTH, {"ops/s": "rate", "CPU": "settled_cpu", "heap": "heap"})
    return [
        (
            f"{'One node holds' if options.replicas == 1 else 'Three nodes hold'} {options.records:,} records of 1 kB "
            "in four shards, and a second such cluster a tenth of them.\nSizes and writes are those of one node."
        ),
        grid(results, results.cases("load"), {"records": system, **LOAD_COLUMNS}, text_columns=1),
        (
            "The data files are read into the page cache before each workload, as far as they fit.\n"
            f"CPU time and bytes written include the compactions after a run.\n{method(results)}"
        ),
        grid(results, results.cases(*CLOSED_LOOPS), {"workload": work, "records": system, **RUN_COLUMNS, **multiples}),
        unsettled(results),
        (
            f"The open loop runs YCSB A at {options.rate:,} operations a second for {options.open_duration:g} s. "
            "The longest stall is the largest latency.\n"
            f"During the move it runs in windows of {options.move_window:g} s, "
            "and each figure is that of the worst window."
        ),
        grid(results, results.cases(STEADY, MOVING), open_columns, text_columns=1),
        "A restart lasts until all shards serve on the node. The move runs under the open loop.",
        grid(
            results,
            results.cases(*RESTARTS, MOVE),
            {"event": work, "seconds": figure("seconds", 1), "shard (MiB)": figure("size")},
            text_columns=1,
        ),
    ]


DEFAULTS = {"records": 10_000_000, "rounds": 1, "duration": 20.0}
SCENARIO = Scenario("large", "A large data set", measure, describe, WITH_CLIENT, DEFAULTS, check)
