"""One server of Redis that syncs each write, measured with redis-benchmark."""

import csv
import shutil

from bench import Bench
from cluster import Cluster, Node
from errors import PeerMissing
from options import Options
from processes import run, succeeds
from results import Figures

# Writes the keys that redis-benchmark chooses from.
FILL = "for key = 0, ARGV[1] - 1 do redis.call('set', string.format('key:%012d', key), string.rep('x', ARGV[2])) end"


def start(bench: Bench) -> Cluster:
    if not all(map(shutil.which, ["redis-server", "redis-benchmark", "redis-cli"])):
        raise PeerMissing("redis-server, redis-benchmark and redis-cli were not all on the PATH")
    folder, port = bench.folder("redis"), bench.port()
    durable = ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    cluster = Cluster(
        folder,
        [Node(folder, port, ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", folder, *durable])],
        forks=True,
    )
    cluster.wait_for(lambda: succeeds(["redis-cli", "-p", port, "ping"]), "an answer")
    run(["redis-cli", "-p", port, "eval", FILL, 0, bench.options.keys, bench.options.value_size])
    bench.note(
        f"**Redis** {run(['redis-server', '--version']).partition(' v=')[2].split()[0]}: one server, "
        "**not replicated**, with "
        "`appendfsync always`. It is measured with its own load program, `redis-benchmark`, "
        "without pipelining or warm-up; "
        "that program reports no p99.9."
    )
    return cluster


def measure(options: Options, cluster: Cluster, operation: str, callers: int) -> Figures:
    def load(requests: int) -> list[float]:
        """The rate, and from Redis 6.2 on: mean, min, p50, p95, p99 and max. An error ends the program."""
        flags = [
            "-t",
            "set" if operation == "put" else "get",
            "-c",
            callers,
            "-n",
            requests,
            "-d",
            options.value_size,
            "-r",
            options.keys,
        ]
        rows = csv.reader(run(["redis-benchmark", "-p", cluster.nodes[0].port, "--csv", *flags]).splitlines())
        return [float(cell) for row in rows if row[:1] in (["SET"], ["GET"]) for cell in row[1:]]

    # redis-benchmark takes a number of requests and no duration, so a short run estimates that number.
    requests = callers + round(min(load(200 * callers)[0], 1e6) * options.duration)
    before = cluster.cpu_seconds()
    rate, *latencies = load(requests)
    percentiles = {"p50": latencies[2], "p99": latencies[4]} if latencies else {}
    return {"rate": rate, **percentiles, "cpu": (cluster.cpu_seconds() - before) * 1e6 / requests, "errors": 0}
