"""Whatever lasts outlives passing failures, and ends with a final one."""

import asyncio
import os
import re
import shutil
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from uuid import uuid4

import pytest
from harness import PATIENCE, Cluster, answer, refusal

import raftkv
from raftkv import AsyncClient

PAGE = "<html>\nSign in to use this network\n</html>\n"
PASSING = {
    **{
        f"a page with {status}": answer(status, PAGE, "text/html")
        for status in (200, 404, 408, 429, 502, 503, 504)
    },
    "other JSON": answer(200, "{}"),
    "a gateway's JSON": refusal(502, "BadGateway"),
    "a cut": b"",
    "overload": refusal(429, "resource_exhausted"),
    "a full disk": refusal(507, "resource_exhausted"),
    "a plugin's fault": refusal(500, "plugin_error"),
}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("outages"), 3) as nodes:
        nodes.start()
        shutil.copy(os.environ["RAFTKV_BOARD"], nodes.folder / "board.wasm")
        with raftkv.Client(nodes.endpoints, timeout=PATIENCE) as db:
            db.get("ready")
        nodes.admin("plugin upload board.wasm")
        for keyspace, plugin in ("boards", "board"), ("locks", "lock"), ("jobs", "queue"):
            nodes.admin(f"keyspace create {keyspace} --plugin {plugin}")
        yield nodes


class Front:
    """A proxy that answers each request with `fault` while that is set."""

    def __init__(self, target: str) -> None:
        self.port = int(target.rpartition(":")[2])
        self.fault: bytes | None = None
        self.faults, self.sent = 0, b""
        self.relays: set[asyncio.StreamWriter] = set()

    @property
    def is_waiting(self) -> bool:
        return bool(re.search(rb"wait=\d{3}", self.sent))

    def fail(self, fault: bytes | None) -> None:
        self.fault, self.faults = fault, 0
        while fault is not None and self.relays:
            self.relays.pop().transport.abort()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.CancelledError):
            if (fault := self.fault) is not None:
                await reader.read(1 << 16)
                self.faults += 1
                writer.write(fault)
            else:
                self.relays.add(writer)
                answers, requests = await asyncio.open_connection("127.0.0.1", self.port)
                await asyncio.gather(self.pump(reader, requests), self.pump(answers, writer))
        writer.close()

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(1 << 16):
                self.sent += data
                writer.write(data.replace(b" /api/v1/", b" /"))
        finally:
            writer.close()


@asynccontextmanager
async def behind_proxy(nodes: Cluster, path: str = "") -> AsyncIterator[tuple[AsyncClient, Front]]:
    front = Front(nodes.endpoints[0])
    server = await asyncio.start_server(front.serve, "127.0.0.1", 0)
    endpoint = f"localhost:{server.sockets[0].getsockname()[1]}{path}"
    try:
        async with AsyncClient(endpoint, timeout=PATIENCE) as db:
            yield db, front
            front.fail(None)
    finally:
        server.close()


@dataclass
class Lasting:
    """Its `outcome` is done after `finish`."""

    outcome: asyncio.Future[object]
    finish: Callable[[], Awaitable[object]]

    async def outlasts(self, holds: Callable[[], bool]) -> None:
        while not holds():
            await asyncio.wait([self.outcome], timeout=0.01)
            assert not self.outcome.done(), self.outcome


STREAMS = ["subscription", "watch"]
KINDS = [*STREAMS, "consumer", "receive", "lock", "run"]


async def begin(kind: str, db: AsyncClient, front: Front, operator: AsyncClient) -> Lasting:
    key = str(uuid4())
    board, queue = operator.objects("boards")[key], operator.keyspace("jobs").queue(key)

    async def consume() -> None:
        async def handle(_: object) -> None:
            await consumer.stop()

        consumer = await db.keyspace("jobs").queue(key).consume(handle)
        await consumer.wait()

    work: Awaitable[object]
    finish: Callable[[], Awaitable[object]]
    match kind:
        case "subscription":
            totals = await db.objects("boards").subscribe(key, "total")
            assert await totals.next() == 0
            work, finish = totals.next(), lambda: board.add(amount=1)
        case "watch":
            work, finish = (await db.watch(key=key)).next(), lambda: operator.put(key, "v")
        case "consumer":
            work, finish = consume(), lambda: queue.send("a")
        case "receive":
            work = db.keyspace("jobs").queue(key).receive(wait=3600)
            finish = lambda: queue.send("a")  # noqa: E731
        case "lock":
            held = await operator.keyspace("locks").lock(key, ttl=3600)
            work, finish = db.keyspace("locks").lock(key), held.release
        case _:
            await board.begin(name="run")
            work = db.workflows("boards").wait(key, "run")
            finish = lambda: board.answer(name="run", verdict="yes")  # noqa: E731
    lasting = Lasting(asyncio.ensure_future(work), finish)
    await lasting.outlasts(lambda: kind in STREAMS or front.is_waiting)
    return lasting


def run(nodes: Cluster, check: Callable[[AsyncClient], Awaitable[object]]) -> None:
    async def main() -> None:
        async with AsyncClient(nodes.endpoints, timeout=PATIENCE) as operator:
            await check(operator)

    asyncio.run(main())


@pytest.mark.parametrize("kind", KINDS)
def test_passing_failures_are_logged_and_outlasted(
    nodes: Cluster, caplog: pytest.LogCaptureFixture, kind: str
) -> None:
    async def outlast(operator: AsyncClient, fault: bytes) -> None:
        async with behind_proxy(nodes) as (db, front):
            lasting = await begin(kind, db, front, operator)
            front.fail(fault)
            await lasting.outlasts(lambda: front.faults >= 5)
            front.fail(None)
            await lasting.finish()
            await lasting.outcome

    run(nodes, lambda operator: asyncio.gather(*(outlast(operator, f) for f in PASSING.values())))
    assert any(record.name == "raftkv" for record in caplog.records)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("status", "code"),
    [(401, "unauthenticated"), (403, "permission_denied"), (404, "unknown_keyspace")],
)
def test_a_refusal_ends_it(nodes: Cluster, kind: str, status: int, code: str) -> None:
    async def check(operator: AsyncClient) -> None:
        async with behind_proxy(nodes) as (db, front):
            lasting = await begin(kind, db, front, operator)
            front.fail(refusal(status, code))
            with pytest.raises(raftkv.Error) as caught:
                await lasting.outcome
            assert caught.value.code == code

    run(nodes, check)


@pytest.mark.parametrize("fault", ["a page with 200", "other JSON"])
def test_no_answer_but_a_nodes_keeps_a_lock_or_a_message(nodes: Cluster, fault: str) -> None:
    async def check(operator: AsyncClient) -> None:
        async with behind_proxy(nodes) as (db, front):
            queue = db.keyspace("jobs").queue(fault)
            await queue.send("a")
            (message,) = await queue.receive()
            lock = await db.keyspace("locks").lock(fault, ttl=5)
            front.fail(PASSING[fault])
            await operator.keyspace("locks").lock(fault)
            assert not lock.held
            with pytest.raises(raftkv.OutcomeUnknown):
                await message.extend(60)

    run(nodes, check)


def test_a_lock_outlasts_a_plugins_fault(nodes: Cluster) -> None:
    async def check(_: AsyncClient) -> None:
        async with behind_proxy(nodes) as (db, front):
            lock = await db.keyspace("locks").lock("fault", ttl=15)
            front.fail(PASSING["a plugin's fault"])
            lost = Lasting(asyncio.ensure_future(lock.wait_lost()), lock.release)
            await lost.outlasts(lambda: front.faults >= 2)

    run(nodes, check)


def test_an_endpoint_can_have_a_path_and_a_page_is_no_response(nodes: Cluster) -> None:
    async def check(_: AsyncClient) -> None:
        async with behind_proxy(nodes, "/api/v1/") as (db, front):
            watch = await db.watch(key="path")
            assert await db.put("path", "v") == (await watch.next())[0].version
            assert front.sent.count(b" /api/v1/") == front.sent.count(b" HTTP/1.1\r\n")
            front.fail(PASSING["a page with 200"])
            with pytest.raises(raftkv.Error, match="RaftKV node"):
                await db.query("k", "q")

    run(nodes, check)
    for bad in "/api", "host:1/api?x", "host:1/a b":
        with pytest.raises(raftkv.InvalidArgument, match="endpoint 1"):
            AsyncClient(bad)


def test_a_failing_dns_and_a_restart_of_the_whole_cluster_end_nothing(
    nodes: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    lookups: list[object] = []

    def fail(*given: object) -> None:
        lookups.append(given)
        raise socket.gaierror(socket.EAI_AGAIN, "no answer")

    async def check(operator: AsyncClient) -> None:
        async with behind_proxy(nodes) as (db, front):
            begun = []
            for kind in KINDS:
                front.sent = b""
                begun.append(await begin(kind, db, front, operator))
            with monkeypatch.context() as patch:
                patch.setattr(socket, "getaddrinfo", fail)
                for name in nodes.addresses:
                    nodes.kill(name)
                await begun[0].outlasts(lambda: len(lookups) > 5 * len(KINDS))
            nodes.start()
            for lasting in begun:
                await lasting.finish()
                await lasting.outcome

    run(nodes, check)
