"""The time from a command until the end users who subscribe to a query have its new result."""

import asyncio
import base64
import hmac
import json
import resource
import secrets
import time
from contextlib import AsyncExitStack
from functools import partial
from itertools import cycle

import application
import raftkv
from application import KEYSPACE, OBJECTS, PATIENCE_SECONDS, Connection, connect, percentile
from bench import Bench
from cluster import Cluster
from errors import RunError
from results import Figures, Results
from scenario import Scenario, Section
from tables import figure, grid, system

SUBSCRIBERS, CHANGES, PAUSE_SECONDS = 1000, 20, 0.1
METHODS = {"the same for all": "total", "reads the user": "personal"}


def token(secret: str, user: int) -> str:
    def encode(part: bytes) -> bytes:
        return base64.urlsafe_b64encode(part).rstrip(b"=")

    claims = {"iss": "driver", "aud": KEYSPACE, "sub": f"user-{user}", "exp": int(time.time()) + 3600}
    signed = b".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256"}, claims))
    return (signed + b"." + encode(hmac.digest(secret.encode(), signed, "sha256"))).decode()


async def arrival(subscriber: Connection, expected: int) -> float:
    await subscriber.reader.readuntil(b"data:")
    line = await subscriber.reader.readline()
    if json.loads(line).get("result") != expected:
        raise RunError(f"a subscriber expected {expected}, and got {line[:300]!r}")
    return time.monotonic()


async def fan_out(cluster: Cluster, secret: str, method: str) -> Figures:
    key, latencies = secrets.token_hex(8), list[float]()
    request = {"queries": [{"id": "1", "key": key, "method": method, "arguments": {}}]}
    async with AsyncExitStack() as stack, asyncio.timeout(2 * PATIENCE_SECONDS):
        subscribers = []
        for user, node in zip(range(SUBSCRIBERS), cycle(cluster.nodes)):
            subscribers.append(await stack.enter_async_context(connect(node.port)))
            await subscribers[-1].call(f"/ks/{KEYSPACE}/live", request, token(secret, user))
        await asyncio.gather(*(arrival(subscriber, 0) for subscriber in subscribers))
        writer, cpu = await stack.enter_async_context(connect(cluster.nodes[0].port)), cluster.cpu_seconds()
        for change in range(1, CHANGES + 1):
            arrivals = asyncio.gather(*(arrival(subscriber, change) for subscriber in subscribers))
            await asyncio.sleep(PAUSE_SECONDS)
            began = time.monotonic()
            await writer.call(f"{OBJECTS}/{key}/add", {})
            latencies += [(arrived - began) * 1000 for arrived in await arrivals]
        cpu = (cluster.cpu_seconds() - cpu) * 1000 / CHANGES
    return {"p50": percentile(latencies, 0.5), "p99": percentile(latencies, 0.99), "cpu": cpu}


def measure(bench: Bench) -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    secret, file = secrets.token_hex(32), bench.folder("web") / "web.toml"
    file.touch(0o600)
    file.write_text(f'[[keyspaces.{KEYSPACE}.issuers]]\nissuer="driver"\naudience="{KEYSPACE}"\nsecret="{secret}"\n')
    with raftkv.start(bench, raftkv.Setup(shards=1, flags=lambda _: ["--web-file", file])) as cluster:
        application.deploy(bench, cluster)

        def once(method: str) -> Figures:
            return asyncio.run(fan_out(cluster, secret, method))

        bench.interleave({"fan-out": {title: partial(once, method) for title, method in METHODS.items()}})


def describe(results: Results) -> Section:
    columns = {"query": system, "p50": figure("p50", 1), "p99": figure("p99", 1), "CPU a change (ms)": figure("cpu", 1)}
    return [
        f"{SUBSCRIBERS:,} subscribers, {CHANGES} changes; rounds: {results.options.rounds}. Times are in milliseconds.",
        grid(results, results.cases(), columns, 1),
    ]


SCENARIO = Scenario("live", "Live queries", measure, describe, programs=application.PROGRAMS)
