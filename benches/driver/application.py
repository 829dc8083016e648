"""Deploys application.ts, and calls it over HTTP/1.1 from many connections in one thread."""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass

import modules
from bench import Bench
from cluster import Cluster, Node
from errors import RunError
from scenario import WITH_CLIENT

KEYSPACE = "application"
OBJECTS = f"/ks/{KEYSPACE}/objects"
PROGRAMS = (*WITH_CLIENT, "raft-kv-plugin")
PLUGIN = modules.Plugin(KEYSPACE, "typescript", "application.ts")
SHARDS = 4
PATIENCE_SECONDS = 60


def deploy(bench: Bench, cluster: Cluster) -> None:
    modules.deploy(bench, cluster, modules.build(bench, PLUGIN), SHARDS)


@dataclass
class Connection:
    """`http.client` needs a thread for each connection, and would take much of the CPU from the servers."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def call(
        self, path: str, arguments: object = None, token: str = "", patience: int = PATIENCE_SECONDS
    ) -> bytes:
        """A POST if it has arguments. The body of a stream is left in `reader`."""
        body = "" if arguments is None else json.dumps(arguments)
        lines = [f"{'POST' if body else 'GET'} {path} HTTP/1.1", "host: 127.0.0.1", f"content-length: {len(body)}"]
        lines += ["content-type: application/json", *([f"authorization: Bearer {token}"] if token else [])]
        self.writer.write("\r\n".join([*lines, "", body]).encode())
        async with asyncio.timeout(patience):
            head = await self.reader.readuntil(b"\r\n\r\n")
            length = re.search(rb"content-length: (\d+)", head.lower())
            answer = await self.reader.readexactly(int(length[1]) if length else 0)
        if not head.startswith(b"HTTP/1.1 2"):
            raise RunError(f"{path} answers {head.splitlines()[0]!r}: {answer[:300]!r}")
        return answer


@asynccontextmanager
async def connect(port: int) -> AsyncIterator[Connection]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        try:
            yield Connection(reader, writer)
        except (asyncio.IncompleteReadError, TimeoutError) as error:
            raise RunError(f"the server on port {port} stopped answering: {error!r}") from None


def in_parallel(nodes: list[Node], callers: int, caller: Callable[[Connection], Awaitable[None]]) -> None:
    async def one(number: int) -> None:
        async with connect(nodes[number % len(nodes)].port) as connection:
            await caller(connection)

    async def everyone() -> None:
        await asyncio.gather(*map(one, range(callers)))

    asyncio.run(everyone())


def percentile(values: list[float], share: float) -> float:
    return sorted(values)[int(len(values) * share)]
