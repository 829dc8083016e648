"""The time for which a backup pauses writes."""

import re
import time
from functools import partial

import load
import raftkv
from bench import Bench
from cluster import Cluster
from errors import RunError
from processes import run
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section
from tables import figure, grid, system

from .shards import label

RATE, LONGEST_SECONDS = 1000, 3600


def pause(bench: Bench, cluster: Cluster, puts: load.Load) -> Figures:
    time.sleep(bench.options.duration)
    report = run(raftkv.client(bench, cluster, "backup", "create", bench.folder("backup") / "backup"))
    if puts.process.exit_code is not None:
        raise puts.process.failure()
    if not (paused := re.search(r"writes paused for (\d+) ms", report)):
        raise RunError(f"the backup is not of one moment:\n{report}")
    return {"pause": int(paused[1])}


def measure(bench: Bench) -> None:
    flags = [*load.small(bench.options, "put", 100), *load.CLIENT, "--rate", RATE]
    for shards in bench.options.shards:
        with raftkv.start(bench, raftkv.Setup(shards=shards)) as cluster:
            puts = load.Load(cluster, LONGEST_SECONDS, flags)
            bench.interleave({"backup": {label(shards): partial(pause, bench, cluster, puts)}})
            puts.process.stop()


def describe(results: Results) -> Section:
    columns = {"cluster": system, "median (ms)": figure("pause"), "longest (ms)": figure("pause", summary=max)}
    return [
        f"Three nodes take {RATE:,} puts a second, which each backup pauses; backups: {results.options.rounds}.",
        grid(results, results.cases(), columns, text_columns=1),
    ]


SCENARIO = Scenario("backup", "A backup's pause", measure, describe, WITH_CLIENT, {"shards": (4, 1000)})
