"""Features that walk much data, each through its interface, at a size N and at 10 N, beside a streamed scan."""

import json
import random
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import modules
import raftkv
from application import PROGRAMS, Connection, in_parallel
from bench import Bench
from cluster import Cluster
from errors import RunError
from processes import precise_cpu_seconds, run
from results import Case, Figures, Results
from scenario import Scenario, Section
from tables import Column, grid, number, work

from .history import wait_for_history

SMALL, LARGE, SCAN = "N", "10 N", "scan"
FACTORS = {SMALL: 1, LARGE: 10}
PREFIX, PREFIX_END = "width/", "width0"
SHORTEST_VALUE, LONGEST_VALUE, SHARE_WITH_TTL, DAY_MS = 20, 200, 0.1, 86_400_000
ETCD_PAGE, WRITES_A_CALL, CALLERS = 500, 100, 32
# Each object takes a call of its own to create.
KEYS_PER_OBJECT = 4


@dataclass
class Trial:
    """One node, and the random pairs of one size."""

    bench: Bench
    cluster: Cluster
    size: str
    pairs: dict[str, str]
    connection: HTTPConnection

    def client(self, *words: object) -> str:
        return run(raftkv.client(self.bench, self.cluster, *words))

    def request(self, method: str, path: str, body: object = None) -> Any:
        text = None if body is None else json.dumps(body)
        self.connection.request(method, path, text, {"content-type": "application/json"})
        response = self.connection.getresponse()
        answer = response.read()
        if response.status != 200:
            raise RunError(f"{method} {path} answers {response.status}: {answer[:300]!r}")
        return json.loads(answer)

    def time(self, name: str, items: int, step: Callable[[], int]) -> None:
        """`step` returns the number of items that it has handled."""
        # The node closes a connection that has been idle for long.
        self.connection.close()
        pid = self.cluster.nodes[0].process.pid
        began, cpu = time.monotonic(), precise_cpu_seconds(pid)
        handled = step()
        seconds, cpu = time.monotonic() - began, precise_cpu_seconds(pid) - cpu
        if handled != items:
            raise RunError(f"{name} has handled {handled} items, and not {items}")
        figures: Figures = {"items": items, "seconds": seconds, "cpu_seconds": cpu, "cpu_per_item": cpu / items}
        self.bench.record((name, self.size), figures)

    def lines(self, *words: object) -> int:
        """The number of lines with a key that the command prints."""
        return sum(PREFIX in line for line in self.client(*words).splitlines())


def random_pairs(count: int) -> dict[str, str]:
    pairs: dict[str, str] = {}
    while len(pairs) < count:
        value = random.randbytes(random.randint(SHORTEST_VALUE, LONGEST_VALUE) // 2).hex()
        pairs[PREFIX + random.randbytes(random.randint(4, 16)).hex()] = value
    return pairs


def write_lines(file: Path, pairs: dict[str, str]) -> None:
    with file.open("w") as lines:
        for key, value in pairs.items():
            ttl = {"ttl_ms": random.randint(DAY_MS, 2 * DAY_MS)} if random.random() < SHARE_WITH_TTL else {}
            print(json.dumps({"key": key, "value": value, **ttl}), file=lines)


def page_over_http(trial: Trial, between_pages: Callable[[], object] = lambda: None) -> int:
    found, cursor = 0, ""
    while True:
        page = trial.request("GET", f"/kv?prefix={PREFIX}&cursor={cursor}")
        found += len(page["pairs"])
        if not (cursor := page.get("cursor", "")):
            return found
        between_pages()


def measure_keys(trial: Trial) -> None:
    count, file = len(trial.pairs), trial.cluster.folder / "pairs.jsonl"
    write_lines(file, trial.pairs)
    wait_for_history(trial.bench, trial.cluster)
    empty = trial.client("history", "mark").strip()
    token = trial.client("watch", PREFIX, "--prefix", "--print-tokens", "--count", 0).split()[-1]

    def import_all() -> int:
        trial.client("import", file)
        return count

    def delete_all() -> int:
        return int(json.loads(trial.client("delete", "--prefix", PREFIX, "--output", "json"))["deleted_keys"])

    trial.time("import", count, import_all)
    # The first scan fills the caches for all readers alike.
    trial.lines("scan", PREFIX)
    trial.time(SCAN, count, lambda: trial.lines("scan", PREFIX))
    trial.time("export", count, lambda: trial.lines("export", PREFIX))
    trial.time("HTTP paging", count, lambda: page_over_http(trial))
    trial.time(
        "HTTP paging, a put between pages",
        count,
        lambda: page_over_http(trial, lambda: trial.request("PUT", "/kv/other", 0)),
    )
    trial.time(
        "watch catch-up", count, lambda: trial.lines("watch", PREFIX, "--prefix", "--resume", token, "--count", count)
    )
    trial.time("history changes", count, lambda: trial.lines("history", "changes", "--after", empty))
    trial.time("prefix delete", count, delete_all)


def base64(text: str) -> str:
    return b64encode(text.encode()).decode()


def measure_etcd(trial: Trial) -> None:
    count, whole = len(trial.pairs), {"key": base64(PREFIX), "range_end": base64(PREFIX_END)}
    trial.client("keyspace", "create", "etcd", "--plugin", "etcd")
    raftkv.wait_until_serving(trial.cluster)

    def call(method: str, request: object) -> Any:
        return trial.request("POST", f"/ks/etcd/v3/kv/{method}", request)

    def page_as_kubernetes() -> int:
        found = 0
        request: dict[str, object] = {**whole, "limit": ETCD_PAGE}
        while True:
            page = call("range", request)
            if int(page["count"]) != count - found:
                raise RunError(f"a page after {found} of {count} keys has the count {page['count']}")
            found += len(page["kvs"])
            if not page.get("more"):
                return found
            request.setdefault("revision", page["header"]["revision"])
            request["key"] = b64encode(b64decode(page["kvs"][-1]["key"]) + b"\0").decode()

    puts = [{"request_put": {"key": base64(key), "value": base64(value)}} for key, value in trial.pairs.items()]
    for first in range(0, count, WRITES_A_CALL):
        call("txn", {"success": puts[first : first + WRITES_A_CALL]})
    trial.time("etcd paging", count, page_as_kubernetes)
    trial.time("etcd prefix delete", count, lambda: int(call("deleterange", whole)["deleted"]))


def call_all(trial: Trial, calls: Iterator[tuple[str, object]]) -> None:
    async def caller(connection: Connection) -> None:
        for path, arguments in calls:
            await connection.call(path, arguments)

    in_parallel(trial.cluster.nodes, CALLERS, caller)


def measure_objects(trial: Trial, counter: Path, scores: Path) -> None:
    rows = len(trial.pairs)
    keys = [key.removeprefix(PREFIX) for key in trial.pairs][::KEYS_PER_OBJECT]
    path = modules.deploy(trial.bench, trial.cluster, counter)
    call_all(trial, ((f"{path}/{key}/add", {"amount": 1}) for key in keys))
    trial.time(
        "object list", len(keys), lambda: len(trial.client("--keyspace", counter.stem, "object", "list").splitlines())
    )

    def delete() -> int:
        trial.client("--keyspace", scores.stem, "object", "delete", "large")
        return rows

    path = modules.deploy(trial.bench, trial.cluster, scores)
    ranges = ({"first": first, "end": min(first + WRITES_A_CALL, rows)} for first in range(0, rows, WRITES_A_CALL))
    call_all(trial, ((f"{path}/large/fill", arguments) for arguments in ranges))
    trial.time("object delete, by rows", rows, delete)


def measure(bench: Bench) -> None:
    counter, scores = (modules.build(bench, plugins["Rust"]) for plugins in (modules.COUNTERS, modules.SCORES))
    for _ in range(bench.options.rounds):
        for size, factor in FACTORS.items():
            with (
                raftkv.start(bench, raftkv.Setup(nodes=1)) as cluster,
                closing(HTTPConnection("127.0.0.1", cluster.nodes[0].port, timeout=120)) as connection,
            ):
                trial = Trial(bench, cluster, size, random_pairs(factor * bench.options.records), connection)
                measure_keys(trial)
                measure_etcd(trial)
                measure_objects(trial, counter, scores)


def describe(results: Results) -> Section:
    def at(size: str, name: str, unit: float = 1e-3) -> Column:
        def cell(results: Results, case: Case) -> str:
            value = results.median((case[0], size), name)
            return number(None if value is None else value / unit, 0)

        return cell

    def growth(name: str) -> Column:
        return lambda results, case: number(results.ratio((case[0], LARGE), (case[0], SMALL), name), 1)

    def scans(size: str) -> Column:
        return lambda results, case: number(results.ratio((case[0], size), (SCAN, size), "cpu_per_item"), 1)

    columns = {
        "work": work,
        "N": at(SMALL, "items", 1),
        "CPU (ms)": at(SMALL, "cpu_seconds"),
        "CPU, 10 N (ms)": at(LARGE, "cpu_seconds"),
        "CPU grows": growth("cpu_seconds"),
        "time (ms)": at(SMALL, "seconds"),
        "time, 10 N (ms)": at(LARGE, "seconds"),
        "time grows": growth("seconds"),
        "CPU : scan": scans(SMALL),
        "CPU : scan, 10 N": scans(LARGE),
    }
    return [
        (
            f"A new node takes N or 10 N random keys, with values of {SHORTEST_VALUE} to {LONGEST_VALUE} bytes. "
            f"Of the key-value store's keys, {SHARE_WITH_TTL:.0%} have a TTL. CPU is the node's, and the time includes "
            "the client's. The ratio to the streamed scan is for one key, object or row. Linear work grows 10 times. "
            f"HTTP pages have 1,000 pairs. etcd's pages have {ETCD_PAGE}, and are read as JSON. The other rows use the "
            f"command line. The aims are 1.5 scans for export and 2 for HTTP paging. Rounds: {results.options.rounds}."
        ),
        grid(results, [case for case in results.cases() if case[1] == SMALL], columns, text_columns=1),
    ]


DEFAULTS = {"rounds": 3, "records": 20_000}
SCENARIO = Scenario("width", "Ten times the data", measure, describe, PROGRAMS, DEFAULTS)
