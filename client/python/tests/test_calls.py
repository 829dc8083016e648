import asyncio
import collections
import copy
import multiprocessing
import os
import pickle
import re
from pathlib import Path

import pytest
from harness import PATIENCE, take

import raftkv
from raftkv import Batch, Client, Entry, Event, Tls


def test_readme_examples_run(cluster, secure, monkeypatch):
    monkeypatch.chdir(secure.folder)
    text = (Path(__file__).parents[1] / "README.md").read_text()
    code = "\n".join(re.findall(r"```python\n(.*?)```", text, re.DOTALL))
    nodes = {f"127.0.0.1:{5001 + n}": address for n, address in enumerate(cluster.endpoints)}
    nodes["localhost:5001"] = secure.endpoints[0]
    names = {}
    exec(re.sub(r"[\w.]+:\d{4}", lambda match: nodes[match[0]], code), names)  # noqa: S102
    names["db"].close()


@pytest.mark.parametrize(
    "key",
    [b"..", b".", b"a/b", b"%", b" +&#?", b"x/increment", "é\u2028\n".encode(), bytes(range(256))],
    ids=range(8),
)
def test_any_bytes_pass_through_every_call(db, key):
    with db.watch(key=key) as watch:
        version = db.put(key, key)
        assert take(watch, 1) == [Event("put", key, key, version)]
    entry = Entry(key, key, version)
    assert [db.get_entry(key)] == list(db.scan(key)) == db.atomic(Batch().get(key)) == [entry]
    assert db.delete(key)
    assert db.get(key) is None


def test_sizes_at_and_beyond_the_limits(db):
    key = b"\xff" * 65536
    db.put(key, "")
    assert db.get(key) == b""
    for call in (
        lambda: db.put(key + b"x", ""),
        lambda: db.watch(key=key),
        lambda: db.get(""),
        lambda: db.put("huge", bytes(9 << 20)),
    ):
        with pytest.raises(raftkv.InvalidArgument):
            call()


def test_a_counter_gets_its_ttl_once_and_a_put_keeps_it(db):
    assert db.increment("window", ttl=3600) == 1
    db.put("window", "5", keep_ttl=True)
    assert db.increment("window", ttl=1) == 6
    batch = raftkv.Batch().increment("window/2", ttl=3600).put("window/2", "5", keep_ttl=True)
    db.atomic(batch)
    assert all(60 < entry.ttl <= 3600 for entry in db.read_many(["window", "window/2"]))
    with pytest.raises(raftkv.InvalidArgument, match="keep_ttl"):
        db.put("window", "", ttl=1, keep_ttl=True)


def test_conditions_and_ttl(db):
    with pytest.raises(raftkv.VersionMismatch):
        db.put("cas", "0", if_exists=True)
    version = db.put("cas", "1", if_absent=True, ttl=3600)
    assert 60 < db.get_entry("cas").ttl <= 3600
    for condition in {"if_absent": True}, {"if_version": 0}, {"if_version": 2**64 - 2}:
        with pytest.raises(raftkv.VersionMismatch):
            db.put("cas", "2", **condition)
    with pytest.raises(raftkv.VersionMismatch):
        db.delete("cas", if_version=version + 1)
    assert db.delete("cas", if_version=version)
    assert not db.delete("cas")


def test_numbers_keep_64_bits(db):
    assert db.increment("wide", 2**63 - 1) == 2**63 - 1
    assert db.atomic(Batch().increment("wide", -(2**63) + 2)) == [1]


def test_batch_is_all_or_nothing(db):
    version, *rest = db.atomic(Batch().put("{t}a", "1").get("{t}b").delete("{t}c"))
    assert rest == [None, False]
    with pytest.raises(raftkv.ConditionFailed) as caught:
        db.atomic(Batch().if_exists("{t}a").if_absent("{t}a").delete("{t}a"))
    assert (caught.value.index, caught.value.version) == (1, version)
    assert db.get("{t}a") == b"1"


def test_scan_follows_its_cursor(db, cluster):
    keys = [b"page/%02d" % n for n in range(70)]

    async def main():
        async with raftkv.AsyncClient(cluster.endpoints, timeout=PATIENCE) as client:
            await asyncio.gather(*(client.put(key, "") for key in keys))
            return [entry.key async for entry in client.scan("page/", page_size=7)]

    assert asyncio.run(main()) == [entry.key for entry in db.scan("page/", page_size=7)] == keys


def test_stale_read_says_so(connect, proxy):
    seen = proxy.sees(b"stale=true")
    assert connect(proxy.address).get("absent", stale=True) is None
    assert seen.is_set()


def test_missing_keyspace_is_not_a_missing_key(db):
    with pytest.raises(raftkv.NotFound) as caught:
        db.keyspace("nowhere").get("k")
    assert caught.value.code == "unknown_keyspace"


def test_any_plugin_can_be_called_and_watched(db):
    locks, holder = db.keyspace("locks"), '{"op":"holder","lock":"p"}'
    acquire = '{"op":"acquire","lock":"p","owner":"ann","ttl_ms":600000}'
    _, index = locks.wait("p", holder)
    with locks.watch(topic="p", routing_key="p") as watch:
        assert b"ann" in locks.apply("p", acquire)
        assert b"acquired" in take(watch, 1)[0].value
    assert locks.wait("p", holder, index).response == locks.query("p", holder)
    with pytest.raises(raftkv.PluginError) as caught:
        locks.apply("p", acquire)
    assert caught.value.plugin_code == 1


def test_bad_input_is_named_before_anything_is_sent(connect, dead, tmp_path):
    db = connect(dead)
    for name, call in {
        "key": lambda: db.get(7),
        "surrogate": lambda: db.get("\ud800"),
        "value": lambda: db.put("k", None),
        "ttl": lambda: db.put("k", "", ttl=float("nan")),
        "only one": lambda: db.put("k", "", if_version=1, if_absent=True),
        "by": lambda: db.increment("k", 2**63),
        "page_size": lambda: list(db.scan(page_size=0)),
        "keyspace": lambda: db.keyspace("a/b"),
        "exactly one": db.watch,
        "name": lambda: db.lock(""),
        "at least one": lambda: Client([]),
        "endpoint 1": lambda: Client(f"http://me:secret@{dead}"),
        "endpoint 2": lambda: Client([f"https://{dead}", f"http://{dead}"]),
        "token": lambda: Client(dead, token="secret\nsecret"),
        "tls.ca": lambda: Client(dead, tls=Tls(ca=tmp_path / "absent")),
    }.items():
        with pytest.raises(raftkv.InvalidArgument, match=name) as caught:
            call()
        assert "secret" not in repr(caught.value)


def test_forked_process_needs_its_own_client(db, cluster):
    def child():
        with pytest.raises(raftkv.Closed, match="fork"):
            db.get("forked")
        Client(cluster.endpoints, timeout=PATIENCE).increment("forked")

    db.increment("forked")
    process = multiprocessing.get_context("fork").Process(target=child, daemon=True)
    process.start()
    process.join()
    assert db.get("forked") == b"2"


@pytest.mark.parametrize("is_used_before", [False, True])
@pytest.mark.parametrize("has_parents_pid", [False, True])
def test_forked_workers_count_each_increment(
    db, cluster, monkeypatch, is_used_before, has_parents_pid
):
    key = f"visits {is_used_before} {has_parents_pid}"
    if has_parents_pid:
        # As in a new namespace, or once the id of an ended parent is given out again.
        monkeypatch.setattr(os, "getpid", lambda pid=os.getpid(): pid)  # noqa: B008
    shared = raftkv.AsyncClient(cluster.endpoints, timeout=PATIENCE)

    def count():
        asyncio.run(shared.increment(key))

    if is_used_before:
        count()
    for _ in range(3):
        process = multiprocessing.get_context("fork").Process(target=count, daemon=True)
        process.start()
        process.join()
        assert process.exitcode == 0
    count()
    assert int(db.get(key)) == 4 + is_used_before


@pytest.mark.parametrize("pause", [0, 600])
def test_clones_of_a_process_count_each_increment(db, cluster, monkeypatch, pause):
    # The same memory and process id, and no hook of a fork runs.
    monkeypatch.setattr(os, "getpid", lambda pid=os.getpid(): pid)  # noqa: B008
    monkeypatch.setattr("raftkv._sessions._forks", collections.deque(maxlen=0))
    monkeypatch.setattr("raftkv._sessions._PAUSE_S", pause, raising=False)
    shared, key = raftkv.AsyncClient(cluster.endpoints, timeout=PATIENCE), f"clones {pause}"

    def count(times):
        for _ in range(times):
            asyncio.run(shared.increment(key))

    count(1)
    for times in (1, 1, 3, 1, 2):
        clone = multiprocessing.get_context("fork").Process(target=count, args=[times], daemon=True)
        clone.start()
        clone.join()
        assert clone.exitcode == 0
    count(1)
    assert int(db.get(key)) == 10


@pytest.mark.parametrize("clone", [pickle.dumps, copy.deepcopy])
def test_the_sessions_of_a_client_cannot_be_cloned(clone):
    with pytest.raises(TypeError):
        clone(raftkv.AsyncClient("127.0.0.1:1"))
