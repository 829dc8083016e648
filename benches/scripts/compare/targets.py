"""Prints the measurements of benches/scripts/compare.sh beside RaftKV's targets, as a Markdown table.

Usage: targets.py ROWS PROBES FIGURE...

A line of ROWS is that of table.awk, followed by the cores that the load program used. A line of PROBES is a name,
a value and the number of errors. A figure that comes with failed operations never holds.
"""

import sys
from collections import defaultdict, namedtuple
from pathlib import Path
from statistics import median

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from markdown_table import table

Round = namedtuple("Round", "rate cpu errors load_cores")
Result = namedtuple("Result", "value errors detail load_cores", defaults=("", ""))
AT_LEAST, AT_MOST = ">=", "<="
rounds, probes = defaultdict(list), defaultdict(list)


def load_cores(*systems):
    return " / ".join(f"{median(one.load_cores for one in system):.2f}" for system in systems)


def ratio(work, ours, peer, field="rate"):
    """The median of each round's ratio."""
    systems = rounds[f"{work} {ours}"], rounds[f"{work} {peer}"]
    if not all(systems):
        return None
    values = [[getattr(one, field) for one in system] for system in systems]
    detail = " / ".join(f"{median(system):.0f}" for system in values) + (" a second" if field == "rate" else " us")
    errors = sum(one.errors for system in systems for one in system)
    return Result(median(a / b for a, b in zip(*values)), errors, detail, load_cores(*systems))


def rate(key):
    if not rounds[key]:
        return None
    return Result(median(one.rate for one in rounds[key]), sum(one.errors for one in rounds[key]), "", load_cores(rounds[key]))


def probed(name, summary=median):
    if not probes[name]:
        return None
    values, errors = zip(*probes[name])
    return Result(summary(values), sum(errors))


def targets():
    """Yields figure, description, result, direction, must and aim. Without a must it is only reported."""
    for callers, must, aim in (1, 1.5, 1.8), (10, 1.5, 2), (100, 2, 2.5):
        yield "unary-put", f"any node, callers: {callers}, x etcd", ratio(f"put {callers}", "unary", "etcd"), AT_LEAST, must, aim
    yield "unary-get", "any node, callers: 100, x etcd", ratio("get 100", "unary", "etcd"), AT_LEAST, 1.8, 2.3
    yield "unary-get", "at the leader, callers: 100, x etcd", ratio("get 100", "leader", "etcd"), AT_LEAST, 2.5, 3
    yield "client", "put, callers: 100, x etcd", ratio("put 100", "client", "etcd"), AT_LEAST, 5, 8
    yield "client", "get, callers: 100, x etcd", ratio("get 100", "client", "etcd"), AT_LEAST, 13, 15
    for callers, must, aim in (1, 1.2, 1.4), (10, 1.1, 1.5), (100, 1.5, 3):
        yield "nats", f"put, callers: {callers}, x NATS", ratio(f"put {callers}", "client", "nats"), AT_LEAST, must, aim
    yield "batches", "writes a second", rate("batch-put 16 batches"), AT_LEAST, 120_000, 150_000
    yield "batches", "reads a second", rate("batch-get 16 batches"), AT_LEAST, 300_000, 500_000
    for shards, must, aim in (1, 0.17, 0.15), (10, 0.22, 0.18), (1000, 0.5, 0.3):
        yield "cpu", f"of a put, shards: {shards}, x etcd", ratio("cpu 100", f"shards-{shards}", "etcd", "cpu"), AT_MOST, must, aim
    for keys, must, aim in ("uniform", 2, 4), ("zipfian", 8, 15):
        yield "ledger", f"{keys}, x PostgreSQL", ratio(f"{keys} 64", "client", "postgres"), AT_LEAST, must, aim
    yield "idle-shards", "all up, % of a core", probed("idle-all-up"), AT_MOST, 3, 2
    yield "idle-shards", "one node down, % of a core", probed("idle-one-down"), AT_MOST, 6, 4
    yield "many-shards", "ready after, s", probed("many-ready"), AT_MOST, 60, None
    yield "many-shards", "peak memory of a node, MiB", probed("many-memory", max), AT_MOST, 3072, None
    yield "many-shards", "idle, % of a core", probed("many-idle"), AT_MOST, 20, None
    for shards, name in (10_000, "many-idle-bytes"), (1000, "idle-all-up-bytes"):
        yield "many-shards", f"idle, shards: {shards}, bytes a second", probed(name), AT_MOST, None, None
    yield "failover", "pause, median, s", probed("pause"), AT_MOST, 0.7, 0.5
    yield "failover", "pause, largest, s", probed("pause", max), AT_MOST, 1, 0.8
    yield "idle-node", "memory, MiB", probed("memory"), AT_MOST, 80, None
    yield "idle-node", "ready after, s", probed("ready"), AT_MOST, 1, None


def verdict(result, direction, must, aim):
    def reaches(target):
        return result.value >= target if direction == AT_LEAST else result.value <= target

    if result.errors:
        return f"NO: {result.errors} errors"
    if must is None:
        return ""
    if not reaches(must):
        return "NO"
    return "yes, aim too" if aim is not None and reaches(aim) else "yes"


def main(rows_file, probes_file, *figures):
    for work, callers, system, per_second, *_, cpu, errors, cores in map(str.split, Path(rows_file).read_text().splitlines()):
        rounds[f"{work} {callers} {system}"].append(Round(float(per_second), float(cpu), int(errors), float(cores)))
    for name, value, errors in map(str.split, Path(probes_file).read_text().splitlines()):
        probes[name].append((float(value), int(errors)))
    rows = []
    for figure, description, result, direction, must, aim in targets():
        if figure not in figures:
            continue
        bounds = ["" if bound is None else f"{direction} {bound}" for bound in (must, aim)]
        if result is None:
            rows.append([figure, description, "-", *bounds, "not measured", "", ""])
            continue
        value = f"{result.value:.0f}" if result.value >= 100 else f"{result.value:.3g}"
        rows.append([figure, description, value, *bounds, verdict(result, direction, must, aim), result.detail, result.load_cores])
    print(table(["figure", "work", "measured", "must", "aim", "holds", "RaftKV / peer", "load's cores"], rows, text_columns=2))


if __name__ == "__main__":
    main(*sys.argv[1:])
