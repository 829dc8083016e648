"""The forms in which proxies deliver an answer, and the life of a connection."""

import asyncio
import threading
import time

import pytest
from harness import PATIENCE, answer

import raftkv

HEAD = b"HTTP/1.1 200 OK\r\nRaftKV-Version: 7\r\n"
WHOLE = HEAD + b"Content-Length: 3\r\n\r\nAda"
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n1;x=y\r\nA\r\n2\r\nda\r\n0\r\n\r\n"


def get_from(*answers, piece=1):
    """Each connection gets the next answer in pieces, and is then closed."""
    left = list(answers)

    async def serve(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        data = left.pop(0)
        for start in range(0, len(data), piece):
            writer.write(data[start : start + piece])
            await asyncio.sleep(0)
        writer.close()

    async def main():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            async with raftkv.AsyncClient(f"127.0.0.1:{port}", timeout=PATIENCE) as db:
                return await db.get("k")

    return asyncio.run(main()), left


@pytest.mark.parametrize(
    "form",
    [WHOLE, CHUNKED, HEAD + b"\r\nAda", b"HTTP/1.1 103 Hints\r\n\r\n" + WHOLE, WHOLE + CHUNKED],
    ids=["length", "chunked", "until the end", "interim", "surplus"],
)
@pytest.mark.parametrize("piece", [1, 1000])
def test_every_framing_gives_the_value(form, piece):
    assert get_from(form, piece=piece) == (b"Ada", [])


@pytest.mark.parametrize(
    "broken",
    [WHOLE[:-1], CHUNKED[:-5], HEAD, b"SSH-2.0\r\n", HEAD + b"x: %s\r\n\r\n" % (b"y" * 2**21)],
    ids=["body", "chunks", "head", "other protocol", "endless head"],
)
def test_broken_answer_is_retried(broken):
    assert get_from(broken, WHOLE, piece=1 << 22) == (b"Ada", [])


def test_cursor_cannot_add_a_header(connect, proxy):
    seen = proxy.sees(b"added")
    proxy.on_answer = lambda *_: answer(200, r'{"pairs":[],"cursor":"a\r\nadded: 1"}')
    with pytest.raises(raftkv.Error, match="RaftKV node"):
        list(connect(proxy.address).scan())
    assert not seen.is_set()


def test_calls_share_a_connection_that_ends_with_a_forgotten_client(proxy, monkeypatch):
    monkeypatch.setattr("raftkv._http.IDLE_S", 10 * PATIENCE)
    servers = set()
    proxy.on_request = lambda _: servers.add(threading.current_thread())
    db = raftkv.Client(proxy.address, timeout=PATIENCE)
    assert [db.get("absent", stale=True) for _ in range(3)] == [None] * 3
    (server,) = servers
    del db
    server.join(PATIENCE)
    assert not server.is_alive()


def test_connection_expires_also_while_the_loop_is_blocked(proxy, monkeypatch):
    monkeypatch.setattr("raftkv._http.IDLE_S", 0.01)
    servers = set()
    proxy.on_request = lambda _: servers.add(threading.current_thread())

    async def main():
        async with raftkv.AsyncClient(proxy.address, timeout=PATIENCE) as db:
            for _ in range(2):
                time.sleep(0.02)  # noqa: ASYNC251
                await db.get("absent", stale=True)
            for server in servers:
                await asyncio.to_thread(server.join, PATIENCE)
            assert [server.is_alive() for server in servers] == [False, False]

    asyncio.run(main())
