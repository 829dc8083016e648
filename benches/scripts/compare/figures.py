"""Prints single figures from the measurements of benches/scripts/compare.sh, as a Markdown table.

Usage: figures.py ROWS PROBES FIGURE...

A line of ROWS is that of table.awk, followed by the cores that the load program used. A line of PROBES is a name,
a value and the number of errors.
"""

import sys
from collections import defaultdict, namedtuple
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from statistics import median

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from markdown_table import table

Round = namedtuple("Round", "rate cpu errors load_cores")
Result = namedtuple("Result", "value errors detail load_cores", defaults=("", ""))
rounds: dict[str, list[Round]] = defaultdict(list)
probes: dict[str, list[tuple[float, int]]] = defaultdict(list)


def load_cores(*systems: list[Round]) -> str:
    return " / ".join(f"{median(one.load_cores for one in system):.2f}" for system in systems)


def ratio(work: str, ours: str, peer: str, field: str = "rate") -> Result | None:
    """The median of each round's ratio."""
    systems = rounds[f"{work} {ours}"], rounds[f"{work} {peer}"]
    if not all(systems):
        return None
    values = [[getattr(one, field) for one in system] for system in systems]
    detail = " / ".join(f"{median(system):.0f}" for system in values) + (" a second" if field == "rate" else " us")
    errors = sum(one.errors for system in systems for one in system)
    return Result(median(a / b for a, b in zip(*values)), errors, detail, load_cores(*systems))


def rate(key: str) -> Result | None:
    if not rounds[key]:
        return None
    return Result(median(one.rate for one in rounds[key]), sum(one.errors for one in rounds[key]), "", load_cores(rounds[key]))


def probed(name: str, summary: Callable[[Iterable[float]], float] = median) -> Result | None:
    if not probes[name]:
        return None
    values, errors = zip(*probes[name])
    return Result(summary(values), sum(errors))


def results() -> Iterator[tuple[str, str, Result | None]]:
    """Yields figure, description and result."""
    for callers in 1, 10, 100:
        yield "unary-put", f"any node, callers: {callers}, x etcd", ratio(f"put {callers}", "unary", "etcd")
    yield "unary-get", "any node, callers: 100, x etcd", ratio("get 100", "unary", "etcd")
    yield "unary-get", "at the leader, callers: 100, x etcd", ratio("get 100", "leader", "etcd")
    yield "client", "put, callers: 100, x etcd", ratio("put 100", "client", "etcd")
    yield "client", "get, callers: 100, x etcd", ratio("get 100", "client", "etcd")
    for callers in 1, 10, 100:
        yield "nats", f"put, callers: {callers}, x NATS", ratio(f"put {callers}", "client", "nats")
    yield "batches", "writes a second", rate("batch-put 16 batches")
    yield "batches", "reads a second", rate("batch-get 16 batches")
    for shards in 1, 10, 1000:
        yield "cpu", f"of a put, shards: {shards}, x etcd", ratio("cpu 100", f"shards-{shards}", "etcd", "cpu")
    for keys in "uniform", "zipfian":
        yield "ledger", f"{keys}, x PostgreSQL", ratio(f"{keys} 64", "client", "postgres")
    yield "idle-shards", "all up, % of a core", probed("idle-all-up")
    yield "idle-shards", "one node down, % of a core", probed("idle-one-down")
    yield "many-shards", "ready after, s", probed("many-ready")
    yield "many-shards", "peak memory of a node, MiB", probed("many-memory", max)
    yield "many-shards", "idle, % of a core", probed("many-idle")
    for shards, name in (10_000, "many-idle-bytes"), (1000, "idle-all-up-bytes"):
        yield "many-shards", f"idle, shards: {shards}, bytes a second", probed(name)
    yield "failover", "pause, median, s", probed("pause")
    yield "failover", "pause, largest, s", probed("pause", max)
    yield "idle-node", "memory, MiB", probed("memory")
    yield "idle-node", "ready after, s", probed("ready")


def main(rows_file: str, probes_file: str, *figures: str) -> None:
    for work, callers, system, per_second, *_, cpu, errors, cores in map(str.split, Path(rows_file).read_text().splitlines()):
        rounds[f"{work} {callers} {system}"].append(Round(float(per_second), float(cpu), int(errors), float(cores)))
    for name, value, errors in map(str.split, Path(probes_file).read_text().splitlines()):
        probes[name].append((float(value), int(errors)))
    rows = []
    for figure, description, result in results():
        if figure not in figures:
            continue
        if result is None:
            rows.append([figure, description, "not measured", "", "", ""])
            continue
        value = f"{result.value:.0f}" if result.value >= 100 else f"{result.value:.3g}"
        rows.append([figure, description, value, str(result.errors), result.detail, result.load_cores])
    print(table(["figure", "work", "measured", "errors", "RaftKV / peer", "load's cores"], rows, text_columns=2))


if __name__ == "__main__":
    main(*sys.argv[1:])
