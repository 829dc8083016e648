"""The cost of creating, backing up and deleting one keyspace among many, against among a few."""

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import raftkv
from bench import Bench
from cluster import Cluster, settle
from errors import UsageError
from options import Options
from processes import Command, run, say
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section
from tables import figure, grid, ratios, system, work

from .keyspaces import CREATORS

FEW, PER_ROUND = 10, 10
# A backup takes little more than a tick of the CPU clock, so each keyspace is backed up this often.
BACKUPS = 3
SETTLE_SECONDS = 20


def label(keyspaces: int) -> str:
    return f"among {keyspaces:,}"


class Tenants:
    """The keyspaces of one cluster. Each round creates some more, and deletes them again."""

    def __init__(self, bench: Bench, cluster: Cluster, keyspaces: int) -> None:
        self._bench, self._cluster, self._keyspaces = bench, cluster, keyspaces
        self._names = (f"tenant{number}" for number in count())
        self._new: list[str] = []
        say(f"creating {keyspaces:,} keyspaces")
        creations = [self._creation(next(self._names)) for _ in range(keyspaces)]
        with ThreadPoolExecutor(CREATORS) as pool:
            list(pool.map(run, creations))
        raftkv.wait_until_serving(cluster)

    def create(self) -> Figures:
        self._new = [next(self._names) for _ in range(PER_ROUND)]
        return self._cost([self._creation(name) for name in self._new], PER_ROUND)

    def back_up(self) -> Figures:
        backups = [self._backup("--keyspace", name) for name in self._new * BACKUPS]
        return self._cost(backups, len(backups))

    def delete(self) -> Figures:
        deletions = [self._command("keyspace", "delete", name) for name in self._new]
        return self._cost(deletions, PER_ROUND)

    def back_up_all(self) -> Figures:
        # The set also has `default`.
        return self._cost([self._backup("--all-keyspaces")], self._keyspaces + 1)

    def _command(self, *words: object) -> Command:
        return raftkv.client(self._bench, self._cluster, *words)

    def _creation(self, name: str) -> Command:
        shards = max(self._bench.options.shards)
        return self._command("keyspace", "create", name, "--shards", shards)

    def _backup(self, *flags: str) -> Command:
        return self._command("backup", "create", self._bench.folder("backup") / "backup", *flags)

    def _cost(self, commands: Sequence[Command], keyspaces: int) -> Figures:
        """Runs the commands one after the other, and returns milliseconds for each keyspace."""
        began, cpu = time.monotonic(), self._cluster.cpu_seconds()
        for command in commands:
            run(command)
        seconds, cpu = time.monotonic() - began, self._cluster.cpu_seconds() - cpu
        return {"cpu": 1000 * cpu / keyspaces, "wall": 1000 * seconds / keyspaces}


def check(options: Options) -> None:
    if options.keyspaces <= FEW:
        raise UsageError(f"--keyspaces is {options.keyspaces}, but has to be above {FEW}")


def measure(bench: Bench) -> None:
    with raftkv.start(bench) as small, raftkv.start(bench) as large:
        sizes = {FEW: small, bench.options.keyspaces: large}
        both = {label(size): Tenants(bench, cluster, size) for size, cluster in sizes.items()}
        settle([small, large], SETTLE_SECONDS)
        bench.interleave(
            {
                "create": {among: tenants.create for among, tenants in both.items()},
                "back up": {among: tenants.back_up for among, tenants in both.items()},
                "delete": {among: tenants.delete for among, tenants in both.items()},
            }
        )
        for among, tenants in both.items():
            bench.record(("back up, as part of all", among), tenants.back_up_all())


def describe(results: Results) -> Section:
    columns = {
        "one keyspace": work,
        "cluster": system,
        "server CPU (ms)": figure("cpu", 1),
        "time (ms)": figure("wall", 1),
        **ratios(results, label(FEW), {"CPU": "cpu", "time": "wall"}),
    }
    shards, rounds = max(results.options.shards), results.options.rounds
    return [
        (
            f"Two clusters of three nodes have empty keyspaces; shards of each: {shards}.\n"
            f"In a round, the command line creates, backs up and deletes {PER_ROUND} more "
            f"keyspaces, one at a time; rounds: {rounds}.\n"
            "`--all-keyspaces` runs once. The CPU time includes the nodes' idle work meanwhile."
        ),
        grid(results, results.cases(), columns),
    ]


TITLE, DEFAULTS = "One keyspace among many", {"keyspaces": 1000, "shards": (5,)}
SCENARIO = Scenario("keyspace-cost", TITLE, measure, describe, WITH_CLIENT, DEFAULTS, check)
