import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import httpx
import pytest
from harness import PATIENCE, Cluster, refusal, take

import raftkv


def test_increments_watch_and_lock_survive_kill_of_leader(cluster, leader, connect):
    db, done = connect(*cluster.endpoints), threading.Event()
    lock, watch = db.keyspace("locks").lock("l", ttl=600), db.watch(key="n")

    def count():
        numbers = []
        while not done.is_set():
            numbers.append(db.increment("n"))
        return [*numbers, db.increment("n")]

    with ThreadPoolExecutor(4) as pool, db:
        waiter = pool.submit(db.keyspace("locks").lock, "l")
        counters = [pool.submit(count) for _ in range(3)]
        events = take(watch, 20)
        cluster.kill(leader)
        done.set()
        numbers = sorted(number for counter in counters for number in counter.result())
        events += take(watch, len(numbers) - len(events))
        assert numbers == [int(event.value) for event in events]
        assert numbers == list(range(1, int(db.get("n")) + 1))
        assert lock.held
        assert not waiter.done()
        lock.release()
        assert waiter.result().token > lock.token


FAULTS = {
    "broken": None,
    "silent": b"",
    "gateway": refusal(502, None),
    "late": refusal(504, "outcome_unknown"),
    "limited": refusal(429, "resource_exhausted"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_write_with_a_lost_answer_takes_effect_once(cluster, connect, proxy, dead, fault):
    proxy.on_answer = lambda *_: FAULTS[fault]
    seen = proxy.sees(b"increment")
    db = connect(dead, proxy.address, cluster.endpoints[1])
    assert db.increment(fault) == 1
    assert db.get(fault) == b"1"
    assert seen.is_set()


def test_session_is_checked_by_every_node(cluster, db):
    rows = [("7.2.1", 200), ("7.2.1", 200), ("7.4.4", 200), ("7.3.1", 422), ("7.2.1", 422)]
    rows += [(bad, 400) for bad in ("", "7.5", "7.5.5.5", "0.5.5", "7.5.6", f"7.{2**64}.1")]
    with httpx.Client(trust_env=False, timeout=PATIENCE) as http:
        for place, (once, status) in enumerate(rows):
            url = f"http://{cluster.endpoints[place % 3]}/kv/session/increment?once={once}"
            assert http.post(url).status_code == status, once
    assert db.get("session") == b"2"


def test_upload_leaves_a_node_that_hangs(cluster, connect, proxy):
    sent, over = threading.Event(), threading.Event()

    def hang(data):
        if b"PUT" in data:
            sent.set()
        if sent.is_set():
            over.wait(2 * PATIENCE)

    proxy.on_request = hang
    connect(proxy.address, cluster.endpoints[1]).put("upload", bytes(2 << 20))
    over.set()


def test_callers_that_give_up_early_leave_a_silent_node(cluster, proxy):
    async def calls():
        async with raftkv.AsyncClient([proxy.address, cluster.endpoints[1]]) as db:
            for _ in range(20):
                with suppress(TimeoutError):
                    return await asyncio.wait_for(db.get("absent"), 0.3)
        return "no answer"

    proxy.on_answer = lambda *_: FAULTS["silent"]
    assert asyncio.run(calls()) is None


def test_refused_retry_leaves_the_outcome_unknown(connect, proxy):
    answers = iter([None])
    proxy.on_answer = lambda *_: next(answers, refusal(403, "permission_denied"))
    with pytest.raises(raftkv.OutcomeUnknown):
        connect(proxy.address).increment("refused")


def test_deadline_tells_a_sent_write_from_an_unsent_one(connect, proxy, dead):
    proxy.on_answer = lambda *_: b""
    with pytest.raises(raftkv.OutcomeUnknown):
        connect(proxy.address, timeout=2).put("unanswered", "")
    with pytest.raises(raftkv.Unavailable):
        connect(proxy.address, timeout=0.1).get("unanswered")
    with pytest.raises(raftkv.Unavailable):
        connect(dead, timeout=0.1).put("unsent", "")


@pytest.mark.parametrize("status", [200, 404])
def test_foreign_answer_is_neither_a_value_nor_a_missing_key(connect, proxy, status):
    proxy.on_answer = lambda *_: refusal(status, None)
    with pytest.raises(raftkv.Error, match="RaftKV node"):
        connect(proxy.address).get("k")


def test_endpoints_of_two_clusters_are_refused(cluster, connect, tmp_path):
    with Cluster(tmp_path, 1) as other:
        other.start()
        connect(*other.endpoints).get("ready")
        with pytest.raises(raftkv.Error) as refused:
            connect(*cluster.endpoints, *other.endpoints).put("mixed", "")
        assert refused.value.code == "other_cluster"
        for one in (cluster, other):
            assert one.admin("status")["cluster_id"] in str(refused.value)
            assert connect(*one.endpoints).get("mixed") is None


def test_client_stays_with_its_cluster(connect, proxy, tmp_path):
    db = connect(proxy.address)
    db.put("pinned", "first")
    with Cluster(tmp_path, 1) as other:
        other.start()
        connect(*other.endpoints).get("ready")
        proxy.target = ("127.0.0.1", int(other.endpoints[0].rpartition(":")[2]))
        # This breaks the connection to the first cluster.
        proxy.on_answer = lambda _, data: None if data.startswith(b"HTTP/1.1 200") else data
        for call in lambda: db.get("pinned"), lambda: db.put("pinned", "second"):
            with pytest.raises(raftkv.Error) as refused:
                call()
            assert refused.value.code == "other_cluster"
        assert connect(*other.endpoints).get("pinned") is None
