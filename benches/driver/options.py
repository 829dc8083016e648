"""The options. Each field of `Options` is a flag, such as --value-size, and a variable, such as COMPARE_VALUE_SIZE."""

# ruff: noqa: RUF009
# `option` is dataclasses.field with metadata, which ruff cannot see.

import argparse
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, TypeVar

from errors import UsageError

T = TypeVar("T")
REPOSITORY = Path(__file__).resolve().parents[2]
# The scenario that measures each single figure.
FIGURES = {
    **dict.fromkeys(["unary-put", "unary-get", "client", "nats", "ledger"], "peers"),
    **dict.fromkeys(["batches", "idle-shards", "many-shards", "failover", "idle-node"], "figures"),
    "cpu": "shards",
    "watch": "watch",
    "etcd-api": "etcd-api",
}
SYSTEMS = ("raftkv", "etcd")
WORKLOADS = ("c", "b", "a", "e", "e-one-slot", "large-values")


def count(text: str) -> int:
    if not re.fullmatch(r"[1-9][0-9]*", text):
        raise ValueError("a whole number above 0")
    return int(text)


def counts(text: str) -> Sequence[int]:
    if not re.fullmatch(r"[1-9][0-9]*([ ,]+[1-9][0-9]*)*", text.strip()):
        raise ValueError("whole numbers above 0, such as 1,10")
    return sorted({int(word) for word in re.findall(r"[0-9]+", text)})


def seconds(text: str) -> float:
    match = re.fullmatch(r"([1-9][0-9]*)(ms|s|m|h|)", text)
    if not match:
        raise ValueError("a whole number above 0 with ms, s, m or h, such as 5s")
    return int(match[1]) * {"ms": 1, "": 1000, "s": 1000, "m": 60_000, "h": 3_600_000}[match[2]] / 1000


def first_port(text: str) -> int:
    if not text.isdecimal() or not 1024 <= int(text) <= 65_000:
        raise ValueError("a port from 1024 to 65000")
    return int(text)


def path(text: str) -> Path:
    return Path(text).resolve()


def names(known: Sequence[str]) -> Callable[[str], Sequence[str]]:
    def parse(text: str) -> Sequence[str]:
        chosen = known if text == "all" else words(text)
        if not chosen or not set(chosen) <= set(known):
            raise ValueError(f"all, or some of {','.join(known)}")
        return chosen

    return parse


def words(text: str) -> Sequence[str]:
    return text.replace(",", " ").split()


def option(default: T, parse: Callable[[str], T], meaning: str) -> T:
    return field(default=default, metadata={"parse": parse, "meaning": meaning})


@dataclass(frozen=True)
class Options:
    """Durations are in seconds. A scenario may have defaults of its own."""

    programs: Path = option(REPOSITORY / "target/release", path, "folder with raft-kv and the other programs")
    base: Path | None = option(None, path, "folder with an earlier build, for the scenarios that compare one")
    dir: Path | None = option(None, path, "existing folder for the temporary data (default: --programs)")
    results: Path = option(REPOSITORY / "target/results", path, "folder for each scenario's JSON")
    page: Path | None = option(None, path, "page whose sections are replaced; charts go into charts/ beside it")
    skip: Sequence[str] = option((), words, "page: scenarios that are not measured")
    profile: str = option("", str, "build profile of the programs, for the page")
    port: int = option(20301, first_port, "first of the 500 ports that servers may take")
    rounds: int = option(5, count, "rounds of each measurement, unless the scenario has its own")
    duration: float = option(5.0, seconds, "length of each measurement, unless the scenario has its own")
    callers: Sequence[int] = option(
        (1, 10, 100), counts, "peers, workflows: callers; base, tls, shards, scale-out, history: the largest"
    )
    keys: int = option(10_000, count, "keys of puts and gets")
    value_size: int = option(256, count, "bytes of their values")
    figures: Sequence[str] = option((), names(list(FIGURES)), "measure only these single figures, or all of them")
    transfer_callers: int = option(64, count, "peers, transactions: callers of transfers")
    accounts: int = option(100_000, count, "peers, transactions: accounts of transfers")
    idle_seconds: int = option(15, count, "how long idle states are measured")
    keyspaces: int = option(300, count, "etcd-api, keyspaces, keyspace-cost: keyspaces to create")
    restate: Path | None = option(None, path, "objects, workflows: folder with Restate's npm packages")
    workerd: Path | None = option(None, path, "objects: folder with workerd's npm package")
    rows: int = option(1000, count, "objects: rows that a query sums")
    steps: int = option(10_000, count, "workflows: steps of the longest run; 3: only short")
    sleepers: int = option(1_000_000, count, "sleepers: sleeping runs")
    deploys: int = option(100, count, "age: versions to deploy")
    kills: int = option(10, count, "figures: leaders to kill")
    shards: Sequence[int] = option(
        (1, 10), counts, "base, shards, transactions, cores, backup, keyspace-cost: shard counts"
    )
    trials: int = option(30, count, "tls: sets of new clusters; a confidence interval requires 10")
    records: int = option(1_000_000, count, "real-size: records of 1 kB; other scenarios have their own defaults")
    settle: float = option(300.0, seconds, "real-size, large, history: longest wait for compactions after a run")
    systems: Sequence[str] = option(SYSTEMS, names(SYSTEMS), "real-size, overload, recovery: systems to measure")
    workloads: Sequence[str] = option(WORKLOADS, names(WORKLOADS), "real-size: workloads")
    one_slot_records: int = option(250_000, count, "real-size: records in the one-slot keyspace, at most --records")
    replicas: int = option(3, count, "large: nodes that hold the records, 1 or 3")
    open_duration: float = option(600.0, seconds, "large: length of the open loop")
    rate: int = option(5000, count, "large: operations a second in the open loop")
    move_window: float = option(30.0, seconds, "large: length of each open loop during the move")
    nodes: Sequence[int] = option((3, 6, 9), counts, "scale-out: numbers of nodes")
    scale_shards: int = option(18, count, "scale-out: shards of each cluster")


def flag(name: str) -> str:
    return "--" + name.replace("_", "-")


def add_flags(parser: argparse.ArgumentParser) -> None:
    for one in fields(Options):
        default = ",".join(map(str, one.default)) if isinstance(one.default, tuple) else one.default
        parser.add_argument(
            flag(one.name), metavar="X", help=one.metadata["meaning"] + (f" (default: {default})" if default else "")
        )


def given(arguments: argparse.Namespace) -> dict[str, Any]:
    """The options that a flag or a variable sets. The flag wins."""
    values = {}
    for one in fields(Options):
        source, text = flag(one.name), getattr(arguments, one.name)
        if text is None:
            source = f"COMPARE_{one.name.upper()}"
            text = os.environ.get(source) or None
        if text is not None:
            try:
                values[one.name] = one.metadata["parse"](text)
            except ValueError as error:
                raise UsageError(f"{source} is '{text}', but has to be {error}") from None
    return values
