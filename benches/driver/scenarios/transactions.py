"""Transfers by transaction on one shard and on several, beside etcd and PostgreSQL."""

from functools import partial

import etcd
import load
import postgres
import raftkv
from bench import Bench, Measure
from cluster import Cluster
from processes import Command
from results import Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, figure, grid, ratios, system, work

from .peers import ZIPF_EXPONENTS


def measure(bench: Bench) -> None:
    options = bench.options
    size = ["--keys", options.accounts, "--concurrency", options.transfer_callers]
    systems: dict[str, tuple[Cluster, Command]] = {}
    if peer := bench.optional("etcd", etcd.start):
        systems["etcd"] = peer, [*size, "--workload", "txn-cas"]
    setups = [("RaftKV", raftkv.Setup(shards=shards)) for shards in options.shards]
    if base := raftkv.base(bench):
        setups.append(("base", raftkv.Setup(shards=max(options.shards), programs=base)))
    for build, setup in setups:
        ours = raftkv.start(bench, setup)
        raftkv.balance(bench, ours)
        for workload in "txn", "txn-cas":
            systems[f"{build}, {workload}, shards: {setup.shards}"] = ours, [*size, "--workload", workload, *load.CLIENT]
    bench.note("**RaftKV**: three nodes with evenly spread leaders, the key-value plugin and the client library.")
    for cluster, flags in systems.values():
        load.fill(cluster, flags)
    database = bench.optional("PostgreSQL", postgres.start)
    works: dict[str, dict[str, Measure]] = {}
    for distribution, exponent in ZIPF_EXPONENTS.items():
        skew = ["--distribution", "zipfian", "--zipf-exponent", exponent] if exponent else []
        measures = works.setdefault(distribution, {})
        if database:
            measures["PostgreSQL"] = partial(postgres.measure, options, database, exponent, postgres.UNRECORDED)
        for name, (cluster, flags) in systems.items():
            measures[name] = partial(load.measure, cluster, options.duration, [*flags, *skew])
    bench.interleave(works)


def describe(results: Results) -> Section:
    options = results.options
    columns = {
        "accounts": work,
        "system": system,
        "transfers/s": figure("rate"),
        "p50": figure("p50", 2),
        "p99": figure("p99", 2),
        "CPU (us)": figure("cpu"),
        "errors": ERRORS,
        **ratios(results, "etcd", {"rate": "rate"}),
        **ratios(results, "PostgreSQL", {"rate": "rate"}),
    }
    text = (
        f"{options.transfer_callers} callers move money between two of {options.accounts} accounts, "
        f"chosen uniformly or by Zipf's law with exponent {ZIPF_EXPONENTS['zipfian']}.\n"
        "Each transfer checks the funds, and the sum of all balances was checked after each measurement.\n"
        "`txn` is one request that the server checks, as in PostgreSQL. "
        "`txn-cas` reads both accounts, writes if their versions are unchanged,\n"
        "and otherwise tries again. etcd cannot add, so it runs `txn-cas`."
    )
    return [method(results), text, grid(results, results.cases(), columns)]


SCENARIO = Scenario(
    "transactions",
    "Transactions",
    measure,
    describe,
    programs=WITH_CLIENT,
    defaults={"shards": (1, 4), "accounts": 10_000, "rounds": 3, "duration": 3.0},
)
