"""Puts and gets beside etcd, NATS and Redis, and transfers beside PostgreSQL."""

from collections.abc import Mapping
from functools import partial

import etcd
import load
import nats
import postgres
import raftkv
import redis
from bench import Bench, Measure
from options import REPOSITORY, Options
from results import Case, Results
from scenario import Scenario, Section, method
from tables import ERRORS, Column, figure, grid, ratio, system

UNARY, LEADER, CLIENT = "RaftKV, unary, any node", "RaftKV, unary, at the leader", "RaftKV, client library"
FLAGS = {LEADER: ("--route", "leader"), CLIENT: load.CLIENT}
# Each way to get is also measured on a cluster with lease reads.
LEASES = ", lease reads"
# etcd has one Raft group.
ONE_SHARD = f"{UNARY}, 1 shard"
PEERS = ("etcd", "NATS", "Redis", "PostgreSQL", "Restate", "workerd")
ZIPF_EXPONENTS = {"uniform": None, "zipfian": 1.5}


def systems_for(options: Options, operation: str, callers: int) -> list[str]:
    """All systems, or those that the chosen single figures compare."""
    systems = ["etcd", "NATS", "Redis", UNARY, *([LEADER] if operation == "get" else []), CLIENT]
    is_most = callers == max(options.callers)
    compared = {
        "unary-put": ["etcd", UNARY] if operation == "put" else [],
        "unary-get": ["etcd", UNARY, LEADER] if operation == "get" and is_most else [],
        "client": ["etcd", CLIENT] if is_most else [],
        "nats": ["NATS", CLIENT] if operation == "put" else [],
    }
    chosen = [
        name for name in systems if not options.figures or any(name in compared.get(one, []) for one in options.figures)
    ]
    leased = [name + LEASES for name in chosen if operation == "get" and not is_peer(name)]
    return [*chosen, *([] if options.figures else [ONE_SHARD]), *leased]


def puts_and_gets(bench: Bench) -> dict[str, dict[str, Measure]]:
    options = bench.options
    plan = {
        (operation, callers): systems_for(options, operation, callers)
        for callers in options.callers
        for operation in ("put", "get")
    }
    needed = {name for systems in plan.values() for name in systems}
    if not needed:
        return {}
    ours = raftkv.start(bench)
    clusters = {ONE_SHARD: raftkv.start(bench, raftkv.Setup(shards=1))} if ONE_SHARD in needed else {}
    if leased := [name for name in needed if name.endswith(LEASES)]:
        clusters |= dict.fromkeys(leased, raftkv.start(bench, raftkv.with_leases(bench)))
    bench.note(
        "**RaftKV**: three nodes with default settings (4 shards). Writes are synced on a majority; "
        "gets are linearizable, and confirmed by a majority. *Lease reads* is a cluster with `lease-reads = true`. "
        "*1 shard* is a cluster with one Raft group for its data, as etcd has."
    )
    starts = {"etcd": etcd.start, "NATS": nats.start, "Redis": redis.start}
    clusters |= {
        name: cluster for name, start in starts.items() if name in needed and (cluster := bench.optional(name, start))
    }
    for one in {cluster.folder: cluster for cluster in (ours, *clusters.values())}.values():
        if one.generator:
            load.fill(one, load.small(options, "get", 3))

    def measure_of(name: str, operation: str, callers: int) -> Measure:
        if name == "Redis":
            return partial(redis.measure, options, clusters[name], operation, callers)
        return partial(
            load.measure,
            clusters.get(name, ours),
            options.duration,
            [*load.small(options, operation, callers), *FLAGS.get(name.removesuffix(LEASES), ())],
        )

    return {
        f"{operation} {callers}": {
            name: measure_of(name, operation, callers) for name in systems if name in clusters or name not in PEERS
        }
        for (operation, callers), systems in plan.items()
    }


def transfers(bench: Bench) -> dict[str, dict[str, Measure]]:
    options = bench.options
    if options.figures and "ledger" not in options.figures:
        return {}
    ours = raftkv.start(bench, raftkv.Setup(flags=lambda _: ["--plugin", REPOSITORY / "plugins/dist/ledger.wasm"]))
    peer = bench.optional("PostgreSQL", postgres.start)
    flags = [
        "--workload",
        "transfer",
        "--keys",
        options.accounts,
        "--concurrency",
        options.transfer_callers,
        *load.CLIENT,
    ]
    load.fill(ours, flags)
    works: dict[str, dict[str, Measure]] = {}
    for name, exponent in ZIPF_EXPONENTS.items():
        measures: dict[str, Measure] = (
            {"PostgreSQL": partial(postgres.measure, options, peer, exponent)} if peer else {}
        )
        skew = ["--distribution", "zipfian", "--zipf-exponent", exponent] if exponent else []
        works[f"{name} {options.transfer_callers}"] = {
            **measures,
            CLIENT: partial(load.measure, ours, options.duration, [*flags, *skew]),
        }
    return works


def measure(bench: Bench) -> None:
    bench.interleave({**puts_and_gets(bench), **transfers(bench)})


def is_peer(name: str) -> bool:
    return name.startswith(PEERS)


def only_raftkv(column: Column) -> Column:
    return lambda results, case: "" if is_peer(case[1]) else column(results, case)


def comparison(results: Results, cases: list[Case]) -> str:
    ratios = {
        f"{title} : {peer}": only_raftkv(ratio(name, peer))
        for peer in PEERS
        if any(case[1] == peer for case in cases)
        for title, name in [("ops/s", "rate"), ("CPU", "cpu")]
    }
    columns: Mapping[str, Column] = {
        "workload": lambda _, case: case[0].split()[0],
        "callers": lambda _, case: case[0].split()[1],
        "system": system,
        "ops/s": figure("rate"),
        "p50": figure("p50", 2),
        "p99": figure("p99", 2),
        "p99.9": figure("p99_9", 2),
        "CPU (us)": figure("cpu", 1),
        "errors": ERRORS,
        **ratios,
        "load's cores": figure("load_cores", 2),
    }
    return grid(results, cases, columns, text_columns=3)


def describe(results: Results) -> Section:
    options = results.options
    ledger = [case for case in results.cases() if case[0].split()[0] in ZIPF_EXPONENTS]
    section = [method(results)]
    if store := [case for case in results.cases() if case not in ledger]:
        text = f"{options.keys} keys, chosen uniformly, and values of {options.value_size} bytes."
        section += ["### Puts and gets", text, comparison(results, store)]
    if ledger:
        text = (
            f"Each transfer moves money between two of {options.accounts} accounts, checks for an overdraft, "
            "and is recorded under its\n"
            f"id. Accounts are chosen uniformly, or by Zipf's law with exponent {ZIPF_EXPONENTS['zipfian']}. "
            "The sum of all balances was checked\n"
            "after each measurement."
        )
        section += ["### Transfers", text, comparison(results, ledger)]
    return section


def caption(work: str) -> str:
    name, callers = work.split()
    return f"{name}{' transfers' if name in ZIPF_EXPONENTS else ''}, callers: {callers}"


SCENARIO = Scenario("peers", "Comparison with other systems", measure, describe, marker="comparison", caption=caption)
