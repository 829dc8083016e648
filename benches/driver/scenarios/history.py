"""The cost of history for puts, a restore from history beside one from a backup, and the age of the newest moment."""

import json
import shutil
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import load
import raftkv
from bench import Bench
from cluster import Cluster
from processes import Command, Process, run, succeeds
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, figure, grid, ratio, system, work

WITH, WITHOUT = "with", "without"
RESTORE, FROM_HISTORY, FROM_BACKUP = "restore", "history", "backup"
AGE, OF_HISTORY, OF_COPY = "age", "newest moment of history", "followed copy"
AGE_SECONDS, SAMPLED_EVERY = 20.0, 0.25
STEADY_RATE, LONGEST_SECONDS = 1000, 3600
LARGE_CALLERS = 16
LARGE_PUTS = ("--ops", "put", "--keys", 1000, "--value-size", "64KiB", "--concurrency", LARGE_CALLERS)
# Three nodes hold the records and their copy, each also in the log and the journal.
DISK_PER_RECORD = 20 * load.RECORD_BYTES
DISK_FOR_PUTS = 10e9

# Saves the state of the keyspace `default`, and returns the arguments with which `restore` finds it.
Save = Callable[[Bench, Cluster, Path], Command]


def wait_for_history(bench: Bench, cluster: Cluster) -> None:
    cluster.wait_for(lambda: succeeds(raftkv.client(bench, cluster, "history", "mark")), "a moment of history")


def measure_puts(bench: Bench) -> None:
    options, file = bench.options, bench.folder("settings") / "no-history.toml"
    file.write_text("[storage]\nhistory-time = 0\n")
    with (
        raftkv.start(bench, raftkv.Setup(flags=lambda _: ["--config", file])) as without,
        raftkv.start(bench) as keeping,
    ):
        clusters = {WITHOUT: without, WITH: keeping}
        for cluster in clusters.values():
            raftkv.balance(bench, cluster)
        wait_for_history(bench, keeping)
        small = load.small(options, "put", max(options.callers))
        ways = {"client library": [*small, *load.CLIENT], "unary": small}
        bench.interleave(
            {
                f"{options.value_size} bytes, {way}": {
                    name: partial(load.measure, cluster, options.duration, flags) for name, cluster in clusters.items()
                }
                for way, flags in ways.items()
            }
        )
        # Large values come last, because their compactions would disturb the small ones.
        large = {
            name: partial(load.measure_settled, options, cluster, [*LARGE_PUTS, *load.CLIENT])
            for name, cluster in clusters.items()
        }
        bench.interleave({"64 KiB, client library": large})


def save_backup(bench: Bench, cluster: Cluster, folder: Path) -> Command:
    run(raftkv.client(bench, cluster, "backup", "create", folder / "backup"))
    return [folder / "backup"]


def save_moment(bench: Bench, cluster: Cluster, folder: Path) -> Command:
    moment = run(raftkv.client(bench, cluster, "history", "mark")).strip()
    return ["--from-keyspace", "default", "--before", moment, "--work-dir", folder]


def restore(bench: Bench, save: Save) -> Figures:
    """Each restore has a new cluster: the writes of earlier ones would lengthen the journal, or displace the moment."""
    folder = bench.folder("restore")
    with raftkv.start(bench) as cluster:
        wait_for_history(bench, cluster)
        load.fill_records(bench.options, cluster, bench.options.records, load.CLIENT)
        source = save(bench, cluster, folder)
        began, cpu = time.monotonic(), cluster.cpu_seconds()
        run(raftkv.client(bench, cluster, "--keyspace", "copy", "restore", *source))
        figures: Figures = {"seconds": time.monotonic() - began, "cpu_seconds": cluster.cpu_seconds() - cpu}
    shutil.rmtree(folder)
    return figures


def printed_objects(bench: Bench, cluster: Cluster, *words: object) -> list[Any]:
    return [json.loads(line) for line in run(raftkv.client(bench, cluster, *words, "--output", "json")).splitlines()]


def sample_ages(newest_unix_ms: Callable[[], int], needed: list[Process]) -> Figures:
    """Each age includes the time of the command that reads it. The `needed` processes have to run throughout."""
    ages: list[float] = []
    end = time.monotonic() + AGE_SECONDS
    while time.monotonic() < end:
        newest = newest_unix_ms() / 1000
        ages.append(time.time() - newest)
        time.sleep(SAMPLED_EVERY)
    for process in needed:
        if process.exit_code is not None:
            raise process.failure()
    return {"age": median(ages), "max_age": max(ages)}


def age_of_history(bench: Bench, cluster: Cluster, puts: Process) -> Figures:
    def newest() -> int:
        return max(int(span["to_unix_ms"]) for span in printed_objects(bench, cluster, "history", "list")[0]["spans"])

    return sample_ages(newest, [puts])


def age_of_copy(bench: Bench, cluster: Cluster, puts: Process) -> Figures:
    folder = bench.folder("followed")
    follower = Process(raftkv.client(bench, cluster, "backup", "follow", folder))

    def newest() -> int:
        if follower.exit_code is not None:
            raise follower.failure()
        listed = printed_objects(bench, cluster, "backup", "list", folder)
        return max((int(backup.get("followed_unix_ms", 0)) for backup in listed), default=0)

    cluster.wait_for(newest, "the follower's first backup")
    figures = sample_ages(newest, [puts, follower])
    follower.stop()
    shutil.rmtree(folder)
    return figures


def measure_ages(bench: Bench) -> None:
    """History is sampled without the follower, whose marks are moments too."""
    flags = [*load.small(bench.options, "put", 100), *load.CLIENT, "--rate", STEADY_RATE, "--no-load"]
    with raftkv.start(bench) as cluster:
        puts = load.Load(cluster, LONGEST_SECONDS, flags).process
        wait_for_history(bench, cluster)
        bench.record((AGE, OF_HISTORY), age_of_history(bench, cluster, puts))
        bench.record((AGE, OF_COPY), age_of_copy(bench, cluster, puts))
        puts.stop()


def measure(bench: Bench) -> None:
    bench.require_disk(max(DISK_FOR_PUTS, DISK_PER_RECORD * bench.options.records))
    measure_puts(bench)
    saves = {FROM_BACKUP: save_backup, FROM_HISTORY: save_moment}
    bench.interleave({RESTORE: {name: partial(restore, bench, save) for name, save in saves.items()}})
    measure_ages(bench)


def describe(results: Results) -> Section:
    puts = {
        "puts": work,
        "history": system,
        "ops/s": figure("rate"),
        "ops/s : without": ratio("rate", WITHOUT),
        "p99": figure("p99", 2),
        "p99 : without": ratio("p99", WITHOUT),
        "CPU (us)": figure("cpu", 1),
        "CPU : without": ratio("cpu", WITHOUT),
        "errors": ERRORS,
    }
    restores = {
        "restored from": system,
        "time (s)": figure("seconds", 1),
        "time : backup": ratio("seconds", FROM_BACKUP),
        "CPU (s)": figure("cpu_seconds", 1),
    }
    ages = {"age of": system, "median (s)": figure("age", 1), "maximum (s)": figure("max_age", 1)}
    return [
        (
            "Three nodes keep history, and three have `storage.history-time = 0`. Small puts have "
            f"{max(results.options.callers)} callers, and large ones {LARGE_CALLERS}. The aims are 0.95 times the rate "
            f"and 1.1 times the p99. {method(results)}"
        ),
        grid(results, [case for case in results.cases() if case[0] not in (RESTORE, AGE)], puts),
        (
            f"Three new nodes take {results.options.records:,} records of 1 kB, which are then restored as a copy: "
            "with `restore --from-keyspace … --before`, or from a backup that was made beforehand. The aim is twice "
            "the backup's time, for a million records."
        ),
        grid(results, results.cases(RESTORE), restores, text_columns=1),
        (
            f"Three new nodes take {STEADY_RATE:,} puts a second. The age of the newest moment of history is sampled "
            "with `history list`, and then that of a followed copy in a local folder with `backup list`, "
            f"each for {AGE_SECONDS:.0f} s. The aim for both is 10 s."
        ),
        grid(results, results.cases(AGE), ages, text_columns=1),
    ]


DEFAULTS = {"rounds": 3, "records": 100_000, "settle": 3.0}
SCENARIO = Scenario("history", "The cost of history", measure, describe, WITH_CLIENT, DEFAULTS)
