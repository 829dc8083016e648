"""The whole benchmarks page and the README's table, from one build on one machine."""

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pages
import summary
from application import PROGRAMS
from errors import UsageError
from options import REPOSITORY, Options
from processes import run, say, succeeds
from results import Results
from scenario import Scenario
from scenarios import SCENARIOS

# These sizes replace the scenarios' defaults, which would take hours. The README's figures come first.
BRIEF = {"rounds": 3, "duration": 1.0, "callers": (1, 100), "idle_seconds": 5, "keyspaces": 100}
SIZES: dict[str, dict[str, Any]] = {
    "objects": {"duration": 2.0},
    "peers": {},
    "real-size": {"duration": 2.0, "one_slot_records": 50_000},
    "cores": {},
    "clients": {},
    "fuel": {},
    "workflows": {"duration": 2.0, "callers": (1, 64)},
    "transactions": {},
    "messages": {},
    "live": {},
    "sleepers": {"sleepers": 50_000},
    "age": {"duration": 2.0},
    "storage": {},
    "cold": {"records": 200_000},
    "shards": {},
    "scale-out": {},
    "watch": {},
    "etcd-api": {"idle_seconds": 10},
    "etcd-watches": {"rounds": 1},
    "figures": {"kills": 3},
    "keyspaces": {},
    "keyspace-cost": {"keyspaces": 1000},
    "overload": {"rounds": 1, "duration": 16.0},
    "backup": {},
    "history": {"duration": 5.0},
    "width": {},
    "shadow": {"duration": 2.5},
    "recovery": {"rounds": 1, "duration": 35.0},
    "strain": {"rounds": 1, "duration": 15.0},
    "tls": {"trials": 10, "rounds": 1, "duration": 0.5},
    "plugin-cost": {"duration": 0.5},
    "large": {"replicas": 1, "duration": 4.0, "open_duration": 180.0, "move_window": 10.0, "rate": 3000},
}


def check_build(programs: Path) -> None:
    names = [*PROGRAMS, *(file.name for file in programs.glob("raft-kv-benchmark-nats"))]
    builds = {name: run([programs / name, "--version"]).strip().partition(" ")[2] for name in names}
    if len(set(builds.values())) > 1:
        listed = ", ".join(map(" ".join, builds.items()))
        raise UsageError(f"the programs in {programs} are of different builds ({listed}): build them again")
    commit = re.search(r"\(([0-9a-f]+)\)", builds["raft-kv"])
    if not commit or not succeeds(["git", "-C", REPOSITORY, "cat-file", "-e", commit[1]]):
        raise UsageError(f"raft-kv {builds['raft-kv']} names no commit of {REPOSITORY}: build it there")
    if changed := pages.changes("HEAD"):
        raise UsageError(f"the page requires a clean commit, but {changed[0]} has changed: commit it, and build again")
    # The clients and the plugin's cost are measured from the tree.
    if changed := pages.changes(commit[1], "tests", "benches/driver"):
        raise UsageError(f"the programs are of commit {commit[1]}, but {changed[0]} has changed since: build again")


def _without_date(origin: str) -> str:
    return origin.partition(" with ")[2]


class WholePage:
    def __init__(self, values: Mapping[str, Any]) -> None:
        options = Options(**values)
        if options.base or options.figures:
            raise UsageError("page shows all figures of one build: leave out --base and --figures")
        if unknown := set(options.skip) - set(SIZES):
            raise UsageError(f"--skip has {min(unknown)}, but the page's scenarios are {','.join(SIZES)}")
        self._values, self._options, self._folder = values, options, options.results / "page"
        self._page = options.page or REPOSITORY / "docs/benchmarks.md"
        self._readme = self._page.parent.parent / "README.md"
        for marker in "origin", "losses", *(SCENARIOS[name].marker or name for name in SIZES):
            pages.split(self._page, marker)
        pages.split(self._readme, "performance")

    def _saved(self) -> dict[str, Results]:
        return {name: Results.read(file) for name in SIZES if (file := self._folder / f"{name}.json").exists()}

    def _require_one_origin(self, origin: str) -> None:
        for name, results in self._saved().items():
            if _without_date(results.origin) != _without_date(origin):
                raise UsageError(
                    f"{self._folder / name}.json is of another build or machine: "
                    f"remove {self._folder}, or choose another --results"
                )

    def remaining(self) -> list[tuple[Scenario, Options]]:
        """The scenarios that no earlier attempt has finished."""
        check_build(self._options.programs)
        self._require_one_origin(pages.origin(self._options))
        if saved := self._saved():
            say(f"keeping the results in {self._folder} of: {', '.join(saved)}")
        steps = []
        for name, sizes in SIZES.items():
            if name not in saved and name not in self._options.skip:
                options = Options(**{**SCENARIOS[name].defaults, **BRIEF, **sizes, **self._values})
                steps.append((SCENARIOS[name], replace(options, results=self._folder, page=None)))
        return steps

    def write(self) -> None:
        if not (saved := self._saved()):
            raise UsageError(f"{self._folder} has no results: measure the page, or choose another --results")
        origin = max(results.origin for results in saved.values())
        self._require_one_origin(origin)
        opening = f"{summary.overview(saved)}\n\n## Method\n\n{origin}\n"
        sections = {"origin": opening, "losses": f"{summary.losses(saved)}\n"}
        for name in SIZES:
            scenario = SCENARIOS[name]
            sections[scenario.marker or name] = (
                pages.section(scenario, replace(saved[name], origin=""), self._page)
                if name in saved
                else f"## {scenario.title}\n\nThis run left out the scenario `{name}`.\n"
            )
        for marker, text in sections.items():
            pages.replace(self._page, marker, text)
        pages.replace(self._readme, "performance", f"{summary.headlines(saved)}\n")
        say(f"wrote {self._page} and {self._readme}")
