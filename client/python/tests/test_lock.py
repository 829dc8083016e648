import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import PATIENCE, take

import raftkv


@pytest.fixture
def locks(db):
    return db.keyspace("locks")


def test_lock_excludes_others_until_its_client_closes(locks, cluster, connect):
    with connect(*cluster.endpoints) as first:
        lock = first.keyspace("locks").lock("door", owner="ann", ttl=600)
        for wait in 0, 0.05:
            with pytest.raises(raftkv.LockHeld, match="ann"):
                locks.lock("door", wait=wait)
    assert not lock.held
    assert locks.lock("door", wait=0).token > lock.token


def test_lock_is_renewed_until_a_renewal_is_refused(locks, monkeypatch):
    monkeypatch.setattr("raftkv._lock.RENEWED_AFTER", 0.0001)
    lock, leases, index = locks.lock("kept", ttl=600), set(), 0
    while len(leases) < 3:
        lease, index = locks.wait("kept", '{"op":"holder","lock":"kept"}', index)
        leases.add(lease)
    assert not lock.wait_lost(0)
    locks.apply("kept", json.dumps({"op": "release", "lock": "kept", "token": lock.token}))
    assert lock.wait_lost(PATIENCE)
    lock.release()


def test_cut_off_holder_knows_before_the_next_one_begins(locks, connect, proxy):
    lock = connect(proxy.address).keyspace("locks").lock("cut", ttl=1)
    proxy.on_answer = lambda request, data: b"" if b"renew" in request else data
    with locks.lock("cut"):
        assert not lock.held
    assert lock.wait_lost()
    lock.release()


def test_lock_granted_to_a_cancelled_call_is_released(locks, proxy):
    watch, cancelled = locks.watch(topic="dropped"), threading.Event()

    def hold_back(request, data):
        if b"acquire" in request:
            cancelled.wait(PATIENCE)
        return data

    async def main():
        async with raftkv.AsyncClient(proxy.address, timeout=PATIENCE) as db:
            call = asyncio.create_task(db.keyspace("locks").lock("dropped", ttl=600))
            await asyncio.to_thread(take, watch, 1)
            call.cancel()
            cancelled.set()
            assert b"released" in (await asyncio.to_thread(take, watch, 1))[0].value

    proxy.on_answer = hold_back
    asyncio.run(main())


def test_waiters_are_woken_only_for_their_turn(locks, connect, proxy):
    far, waits = connect(proxy.address).keyspace("locks"), threading.Semaphore(0)
    proxy.on_request = lambda data: b"index=" in data and b"index=0" not in data and waits.release()
    with ThreadPoolExecutor(10) as pool:
        with locks.lock("line", ttl=600) as lock:
            done = pool.map(lambda _: far.lock("line").release(), range(10))
            assert all(waits.acquire(timeout=PATIENCE) for _ in range(10))
            renew = {"op": "renew", "lock": "line", "token": lock.token, "ttl_ms": 600_000}
            for _ in range(20):
                locks.apply("line", json.dumps(renew))
        list(done)
    assert not all(waits.acquire(blocking=False) for _ in range(30))


def test_unused_turns_pass_on(locks, proxy):
    query, free = '{"op":"holder","lock":"idle"}', '{"holder":null}'
    lock = locks.lock("idle", ttl=600)
    _, index = locks.wait("idle", query)

    async def main():
        async with raftkv.AsyncClient(proxy.address) as db, asyncio.timeout(PATIENCE):
            calls = (db.keyspace("locks")._wait("idle", query, index, 300, free) for _ in range(10))
            *answers, _ = await asyncio.gather(*calls, asyncio.to_thread(lock.release))
        assert {response for response, _ in answers} == {free.encode()}

    asyncio.run(main())


def test_close_ends_a_wait(locks, connect, proxy):
    db, waiting = connect(proxy.address), threading.Event()
    proxy.on_request = lambda data: b"POST" in data and b"index=0" not in data and waiting.set()
    with locks.lock("busy", ttl=600), ThreadPoolExecutor() as pool:
        waiter = pool.submit(db.keyspace("locks").lock, "busy")
        assert waiting.wait(PATIENCE)
        db.close()
        assert isinstance(waiter.exception(), raftkv.Closed)


def test_lock_names_the_plugin_that_it_needs(db):
    with pytest.raises(raftkv.Error, match="--plugin lock"):
        db.lock("door")
