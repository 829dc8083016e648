import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from harness import PATIENCE, take

import raftkv


def test_watch_leaves_a_node_that_stalls_within_a_message(db, cluster, connect, proxy):
    watch = connect(proxy.address, cluster.endpoints[1]).watch(key="stall", progress=0.2)
    sizes = iter([60])
    proxy.on_answer = lambda _, data: data[: next(sizes, 0)]
    versions = [db.put("stall", "") for _ in range(3)]
    assert [event.version for event in take(watch, 3)] == versions


def test_timeout_loses_nothing_and_token_stays_before_unread_events(db):
    watch = db.watch(key="unread")
    with pytest.raises(TimeoutError):
        watch.next(0.01)
    version = db.put("unread", "")
    assert db.watch(key="unread", resume=watch.token).next()[0].version == version
    assert watch.next()[0].version == version


def test_filters_and_progress_marks(db):
    watch = db.watch(key="brief", kinds=["expire"], keys_only=True, progress=0.1)
    assert watch.next(progress=True) == []
    db.put("brief", "x", ttl=0.001)
    assert watch.next()[0].kind == "expire"


def test_listed_write_is_not_repeated_as_an_event(db, connect, proxy):
    writes = ["listed/early"]
    proxy.on_request = lambda data: b"GET /kv?" in data and writes and db.put(writes.pop(), "")
    entries, watch = connect(proxy.address).list_and_watch("listed/")
    db.put("listed/early", "last")
    seen = list(entries)
    while not seen or seen[-1].value != b"last":
        seen += watch.next()
    assert [item.value for item in seen] == [b"", b"last"]


def test_compacted_ends_the_watch(connect, proxy):
    watch = connect(proxy.address).watch(key="gone", progress=0.2)
    end = b'event: error\ndata: {"error":{"code":"compacted","message":"injected"}}\n\n'
    chunk = b"%x\r\n%s\r\n" % (len(end), end)
    proxy.on_answer = lambda _, data: data if data.startswith(b"HTTP") else chunk
    for _ in range(2):
        with pytest.raises(raftkv.Compacted):
            watch.next()


def test_watches_are_bounded_and_starve_no_call(cluster, connect, monkeypatch):
    monkeypatch.setattr("raftkv._pool.MAX_STREAMS", 70)
    db = connect(*cluster.endpoints)
    watches = [db.watch(key="many") for _ in range(70)]
    with pytest.raises(raftkv.ResourceExhausted):
        db.watch(key="many")
    watches.pop().close()
    watches.append(db.watch(key="many"))
    version = db.put("many", "")
    assert {watch.next()[0].version for watch in watches} == {version}


def test_close_ends_iterations_and_later_calls(db):
    with ThreadPoolExecutor() as pool:
        batches = pool.submit(list, db.watch(key="idle"))
        db.close()
        assert batches.result() == []
    with pytest.raises(raftkv.Closed):
        db.get("idle")


def test_cancellation_at_any_step_frees_the_connection(cluster, monkeypatch):
    monkeypatch.setattr("raftkv._pool.MAX_STREAMS", 1)

    async def main():
        async with raftkv.AsyncClient(cluster.endpoints, timeout=PATIENCE) as db:
            for steps in range(60):
                opening = asyncio.create_task(db.watch(key="cancelled"))
                for _ in range(steps):
                    await asyncio.sleep(0)
                opening.cancel()
                with suppress(asyncio.CancelledError):
                    await (await opening).close()
            await db.watch(key="cancelled")

    asyncio.run(main())
