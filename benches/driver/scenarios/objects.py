"""Objects in Rust and TypeScript beside Restate and workerd: a counter, rows, and computation."""

import resource
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import modules
import network
import raftkv
import restate
import workerd
import wrk
from application import PROGRAMS, Connection, in_parallel
from bench import Bench
from charts import Bar, Chart
from errors import RunError
from modules import COUNTERS, SCORES
from options import Options
from results import Case, Results
from scenario import Scenario, Section, method
from tables import ERRORS, Column, figure, grid, ratio, ratios, system, work
from wrk import Call, Target

from .peers import only_raftkv

CALLERS, FEW_CALLERS, STEPS, ROWS_A_CALL, TOTAL = 64, 8, 10_000, 100, 7
WRITTEN, READ, TABLES = ([f"{name}{at}" for at in range(keys)] for name, keys in [("w", 500), ("r", 500), ("t", 8)])
COMMAND, REPLICATED, QUERY, ROWS, COMPUTATION = "command", "command, three nodes", "query", "rows", "computation"
ADD = Call("add", {"amount": 1}, WRITTEN, CALLERS, is_command=True)
PLUGINS = {"counter": COUNTERS, "scores": SCORES}
# The module of each build, type of object and language.
Modules = Mapping[tuple[str, str, str], Path]


def check(options: Options) -> None:
    wrk.check(options)
    modules.check_base(options)


def works(options: Options, nodes: int) -> dict[str, tuple[str, Call]]:
    """Each with the type of its objects."""
    if nodes > 1:
        return {REPLICATED: ("counter", ADD)}
    return {
        QUERY: ("counter", Call("total", {}, READ, CALLERS, answer=TOTAL)),
        ROWS: ("scores", Call("sum", {}, TABLES, FEW_CALLERS, answer=sum(range(options.rows)))),
        COMPUTATION: ("scores", Call("compute", {"steps": STEPS}, TABLES, FEW_CALLERS, answer=modules.computed(STEPS))),
        "command, 1 caller": ("counter", Call("add", ADD.arguments, WRITTEN, 1, is_command=True)),
        COMMAND: ("counter", ADD),
    }


def call_each(target: Target, keys: Sequence[str], name: str, arguments: object = None) -> int:
    """Returns the sum of the results."""
    left, answers = iter(keys), []

    async def caller(connection: Connection) -> None:
        for key in left:
            answers.append(int(await connection.call(f"{target.path}/{key}/{name}", arguments)))

    in_parallel(target.cluster.nodes[: target.nodes], min(CALLERS, len(keys)), caller)
    return sum(answers)


def start(bench: Bench, stack: ExitStack, built: Modules, nodes: int) -> dict[str, dict[str, Target]]:
    """The systems of each type of object."""
    targets: dict[str, dict[str, Target]] = {kind: {} for kind, _ in works(bench.options, nodes).values()}
    clusters = {
        build: stack.enter_context(raftkv.start(bench, raftkv.Setup(nodes=nodes, shards=1, programs=programs)))
        for build, programs in raftkv.builds(bench).items()
    }
    for (build, kind, language), module in built.items():
        if kind in targets:
            path = modules.deploy(bench, clusters[build], module)
            targets[kind][f"{build}, {language}"] = Target(clusters[build], path, nodes)
    peers = {
        "Restate": bench.optional("Restate", partial(restate.start, servers=nodes)),
        "workerd": bench.optional("workerd", workerd.start) if nodes == 1 else None,
    }
    for name, peer in peers.items():
        if peer:
            stack.enter_context(peer)
            for kind, systems in targets.items():
                systems[name] = Target(peer, f"/{kind}", nodes, posts_queries=True)
    return targets


def compare(bench: Bench, targets: Mapping[str, Mapping[str, Target]], nodes: int) -> None:
    options = bench.options
    for target in targets["counter"].values():
        call_each(target, WRITTEN, "add", {"amount": 0})
        call_each(target, READ, "add", {"amount": TOTAL})
    for target in targets.get("scores", {}).values():
        for first in range(0, options.rows, ROWS_A_CALL):
            call_each(target, TABLES, "fill", {"first": first, "end": min(first + ROWS_A_CALL, options.rows)})
    if not (counts_fsyncs := wrk.can_count_fsyncs()):
        bench.note("**fsyncs** were not counted, because that requires `perf` and the right to use tracepoints.")
    for title, (kind, call) in works(options, nodes).items():
        systems = dict(targets[kind])
        if title == ROWS and "workerd" in systems:
            systems["workerd with SQL's sum"] = replace(systems["workerd"], path="/sql")
        for target in systems.values():
            target.warm_up(call, options.duration)
        bench.interleave({title: {name: partial(one.measure, call, options.duration) for name, one in systems.items()}})
        if counts_fsyncs and kind == "counter":
            for name, target in systems.items():
                bench.record((title, name), target.count_fsyncs(call))
    for name, target in targets["counter"].items():
        counted = call_each(target, WRITTEN, "total")
        if not 0 <= counted - target.acknowledged <= target.unknown:
            raise RunError(f"{name} has counted {counted}, but acknowledged {target.acknowledged} commands")


def measure(bench: Bench) -> None:
    # workerd keeps each object's files open.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    built = {
        (build, kind, language): modules.build(bench, plugin, programs)
        for build, programs in raftkv.builds(bench).items()
        for kind, plugins in PLUGINS.items()
        for language, plugin in plugins.items()
    }
    if bench.options.restate or bench.options.workerd:
        network.isolate()
    bench.note("**RaftKV**: each plugin has a keyspace with one shard and the default limits.")
    for nodes in 1, 3:
        with ExitStack() as stack:
            compare(bench, start(bench, stack, built, nodes), nodes)


def chart(results: Results) -> Chart | str:
    systems = {"RaftKV": "RaftKV, TypeScript", "Restate": "Restate", "workerd": "workerd"}
    groups: dict[str, dict[str, Bar]] = {}
    for title in COMMAND, QUERY, COMPUTATION:
        for label, name in systems.items():
            if rate := results.median((title, name), "rate"):
                groups.setdefault(title, {})[label] = Bar(rate, f"{rate:,.0f}")
    unit = "Calls a second; more is better."
    return Chart("objects.svg", "TypeScript objects on one node", unit, groups) if groups else ""


def against_base(name: str) -> Column:
    """The figure as a multiple of the earlier build's, in the same language."""

    def cell(results: Results, case: Case) -> str:
        return ratio(name, case[1].replace("RaftKV", "base"))(results, case)

    return cell


def describe(results: Results) -> Section:
    multiples = {**ratios(results, "Restate", {"calls/s": "rate"}), **ratios(results, "workerd", {"calls/s": "rate"})}
    if any(name.startswith("base") for _, name in results.cases()):
        multiples |= {"calls/s : base": against_base("rate"), "CPU : base": against_base("cpu")}
    columns = {
        "work": work,
        "system": system,
        "calls/s": figure("rate"),
        "p99": figure("p99", 1),
        "CPU (us)": figure("cpu"),
        "fsyncs a call": figure("fsyncs", 3),
        "errors": ERRORS,
        **{title: only_raftkv(column) for title, column in multiples.items()},
    }
    text = (
        f"- A *command* adds to one of {len(WRITTEN)} counters, and a *query* reads one. "
        f"They have {CALLERS} callers, or {CALLERS // 3} at each of three nodes.\n"
        f"- *Rows* is a query that sums a member of {results.options.rows:,} rows, with {FEW_CALLERS} callers. "
        "The rows are a `Table` in RaftKV, an SQL table in workerd, and one stored array in Restate. "
        "The method loops over them, unless SQLite sums them.\n"
        f"- *Computation* is a query that runs {STEPS:,} steps of xorshift, with {FEW_CALLERS} callers.\n"
        "- Queries are plain reads in RaftKV and workerd. Restate logs them too, and sends the state that they need "
        "to the service's process."
    )
    return [
        f"`wrk` sends one HTTP/1.1 request for each call, to one node unless stated.\n{method(results)}",
        text,
        chart(results),
        grid(results, results.cases(), columns),
        (
            "Each answer to a query was checked in the warm-up, and the counters' sum at the end.\n"
            "The calls of `fsync` and `fdatasync` are those of all nodes, counted in a further run."
        ),
    ]


SCENARIO = Scenario("objects", "Objects", measure, describe, PROGRAMS, {"rounds": 3, "duration": 2.0}, check)
