"""The CPU time that quiet watches of etcd's API cost while other keys are written, and when they resume."""

import json
import random
from base64 import b64encode
from collections.abc import Iterable
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection, HTTPResponse

import etcd
import raftkv
from bench import Bench
from cluster import Cluster
from errors import RunError
from results import Figures, Results
from scenario import WITH_CLIENT, Scenario, Section
from tables import figure, grid, system, work

WATCHES = 60
# Transactions, the puts of each, and the bytes of a value.
WORKS = {
    "4,000 puts of 5 kB": (4000, 1, 5000),
    "60 puts of 300 kB": (60, 1, 300_000),
    "50 MB in transactions of 625 kB": (80, 125, 5000),
}


def encoded(key: str) -> str:
    return b64encode(key.encode()).decode()


class Store:
    """Calls the JSON gateway of a cluster's first node."""

    def __init__(self, cluster: Cluster, base: str) -> None:
        self._cluster, self._base = cluster, base

    def _connect(self) -> closing[HTTPConnection]:
        return closing(HTTPConnection("127.0.0.1", self._cluster.nodes[0].port, timeout=300))

    def _post(self, connection: HTTPConnection, path: str, request: object) -> HTTPResponse:
        connection.request("POST", f"{self._base}/v3/{path}", json.dumps(request))
        response = connection.getresponse()
        if response.status != 200:
            raise RunError(f"{self._base}/v3/{path} has answered {response.status}: {response.read(200)!r}")
        return response

    def _put(self, connection: HTTPConnection, keys: Iterable[str], size: int) -> int:
        pairs = [{"key": encoded(key), "value": b64encode(random.randbytes(size)).decode()} for key in keys]
        response = self._post(connection, "kv/txn", {"success": [{"request_put": pair} for pair in pairs]})
        return int(json.load(response)["header"]["revision"])

    def _write(self, transactions: int, puts: int, size: int) -> int:
        """Ends with one event for each watch, and returns its revision."""
        with self._connect() as connection:
            for number in range(transactions):
                self._put(connection, (f"/busy/{number}/{place}" for place in range(puts)), size)
            return self._put(connection, (f"/quiet/{number}/end" for number in range(WATCHES)), 1)

    def _watch(self, stack: ExitStack, start: int) -> list[HTTPResponse]:
        streams = []
        for number in range(WATCHES):
            keys = {"key": encoded(f"/quiet/{number}/"), "range_end": encoded(f"/quiet/{number}0")}
            request = {"create_request": {**keys, "start_revision": start, "prev_kv": True}}
            streams.append(self._post(stack.enter_context(self._connect()), "watch", request))
            streams[-1].readline()
        return streams

    def measure(self, shape: tuple[int, int, int]) -> Figures:
        began = self._cluster.cpu_seconds()
        start = self._write(*shape) + 1
        figures: Figures = {"alone": self._cluster.cpu_seconds() - began}
        for name in ("watched", "resumed"):
            with ExitStack() as stack:
                began = self._cluster.cpu_seconds()
                streams = self._watch(stack, start)
                if name == "watched":
                    self._write(*shape)
                if not all(b'"events"' in stream.readline() for stream in streams):
                    raise RunError(f"a watch at {self._base}/v3 has ended without its event")
                figures[name] = self._cluster.cpu_seconds() - began
        return figures


def measure(bench: Bench) -> None:
    stores = {}
    for name, programs in raftkv.builds(bench).items():
        cluster = raftkv.start(bench, raftkv.Setup(shards=1, programs=programs))
        raftkv.create_etcd(bench, cluster)
        stores[name] = Store(cluster, "/ks/etcd")
    if peer := bench.optional("etcd", partial(etcd.start, client="its JSON gateway")):
        stores["etcd"] = Store(peer, "")
    bench.interleave(
        {title: {name: partial(one.measure, shape) for name, one in stores.items()} for title, shape in WORKS.items()}
    )


def describe(results: Results) -> Section:
    columns = {
        "work": work,
        "system": system,
        "without watches": figure("alone", 2),
        f"with {WATCHES}": figure("watched", 2),
        "all resume behind it": figure("resumed", 2),
    }
    text = (
        f"{WATCHES} streams watch prefixes that the work does not write to. All calls use one node's JSON gateway,\n"
        "in RaftKV a follower's. "
        f"The figures are CPU seconds, summed over three nodes; rounds: {results.options.rounds}."
    )
    return [text, grid(results, results.cases(), columns)]


SCENARIO = Scenario("etcd-watches", "Quiet watches of etcd's API", measure, describe, WITH_CLIENT, {"rounds": 3})
