"""Gets whose rows are on the disk, as on a node with far more data than memory."""

import os
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from pathlib import Path

import load
import raftkv
from bench import Bench
from cluster import MIB, Cluster
from options import Options
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, figure, grid, ratios, system, work

from .real_size import WORKLOADS

BLOCK_CACHE_MIB = 32
EVICTION_SECONDS = 0.25
CALLERS = 100


def data_files(cluster: Cluster) -> list[Path]:
    return [path for path in cluster.folder.glob("*/state/*") if path.suffix in (".sst", ".blob")]


def evict(cluster: Cluster) -> None:
    for path in data_files(cluster):
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def gets(options: Options, cluster: Cluster) -> Figures:
    flags = [*WORKLOADS["c"][1], "--keys", options.records, "--concurrency", CALLERS, *load.CLIENT]
    return load.measure(cluster, options.duration, flags)


def from_disk(options: Options, cluster: Cluster) -> Figures:
    evict(cluster)
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(gets, options, cluster)
        while wait([running], EVICTION_SECONDS).not_done:
            evict(cluster)
        return running.result()


def from_page_cache(options: Options, cluster: Cluster) -> Figures:
    cluster.warm_page_cache()
    return gets(options, cluster)


def measure(bench: Bench) -> None:
    options, clusters = bench.options, {}
    builds = raftkv.builds(bench)
    bench.require_disk(len(builds) * (2 * options.records * load.RECORD_BYTES + 1e9))
    settings = bench.folder("settings") / "node.toml"
    settings.write_text(f"[storage]\nblock-cache-bytes = {BLOCK_CACHE_MIB * MIB}\n")
    for name, programs in builds.items():
        setup = raftkv.Setup(nodes=1, shards=1, programs=programs, flags=lambda _: ["--config", settings])
        clusters[name] = raftkv.start(bench, setup)
        load.fill_records(options, clusters[name], options.records, load.CLIENT)
    bench.interleave(
        {
            title: {name: partial(run, options, cluster) for name, cluster in clusters.items()}
            for title, run in [("on the disk", from_disk), ("in the page cache", from_page_cache)]
        }
    )


def describe(results: Results) -> Section:
    columns = {
        "rows": work,
        "system": system,
        "gets/s": figure("rate"),
        "p99": figure("p99", 1),
        "CPU (us)": figure("cpu"),
        **ratios(results, "base", {"gets/s": "rate", "CPU": "cpu"}),
        "errors": ERRORS,
    }
    text = (
        f"One node has {results.options.records:,} records of 1 kB and a block cache of {BLOCK_CACHE_MIB} MiB. "
        f"{CALLERS} callers of the client library\nget them uniformly. "
        f"For the disk, its files are evicted from the page cache every {EVICTION_SECONDS:g} s.\n{method(results)}"
    )
    return [text, grid(results, results.cases(), columns)]


SCENARIO = Scenario("cold", "Reads from the disk", measure, describe, WITH_CLIENT, {"records": 500_000})
