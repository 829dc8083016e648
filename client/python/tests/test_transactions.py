import asyncio
from concurrent.futures import ThreadPoolExecutor
from uuid import UUID

import pytest
import seats
from harness import PATIENCE

import raftkv
from raftkv import Batch


def keys_of(name):
    return [f"{name}/{letter}" for letter in "abcdefgh"]


def holding(shows, keys):
    return lambda tx: [tx.object(shows, key).hold(seat="A7", who="ada") for key in keys]


def numbers(entries):
    return [int(entry.value) if entry else 0 for entry in entries]


def test_methods_run_together_or_not_at_all(db):
    shows, keys = seats.objects(db, "shows"), keys_of('together"é\n')

    def guests(tx):
        return tuple(tx.object(db.objects("shows"), key).guest(seat="A7") for key in keys)

    with pytest.raises(raftkv.ObjectError) as failed:
        db.transact(holding(shows, [*keys, keys[2]]))
    assert (failed.value.name, failed.value.call) == ("taken", 8)
    assert db.transact(guests) == (None,) * 8
    for key, token in zip(keys, db.transact(holding(shows, keys)), strict=True):
        assert isinstance(token, UUID)
        shows[key].confirm(seat="A7", token=token)
    assert db.transact(guests) == ("ada",) * 8


def test_commit_and_missed_expectation_are_reported_after_a_lost_answer(proxy, connect):
    db = connect(proxy.address).keyspace("shows")

    def run(expect):
        losses = [None]
        proxy.on_answer = lambda request, data: losses.pop() if losses else data
        return db.transact(
            lambda tx: [
                *(tx.apply(key, 'hold {"seat":"A7","who":"ada"}') for key in keys_of("unheard")),
                tx.query("unheard/a", "taken {}", expect=expect),
            ]
        )

    with pytest.raises(raftkv.Error) as failed:
        run("[]")
    assert (failed.value.code, failed.value.call) == ("conflict", 8)
    assert run('["A7"]')[-1] == b'["A7"]'


def test_exact_expectation_takes_no_prefix(db):
    def run(answer):
        shows = db.keyspace("shows")
        return shows.transact(lambda tx: [tx.query("exact", "taken {}", expect_exact=answer)])

    for prefix in ("", "["):
        with pytest.raises(raftkv.Error) as failed:
            run(prefix)
        assert (failed.value.code, failed.value.call) == ("conflict", 0)
    assert run("[]") == [b"[]"]


def test_mistaken_transaction_changes_nothing(db, cluster, connect):
    shows = seats.objects(db, "shows")
    hold = holding(shows, ["mistake"])
    for message, build in {
        "takes a function": [],
        "at least one call": lambda tx: [],
        "list or tuple": lambda tx: hold(tx)[0],
        "outside the transaction": lambda tx: [shows["mistake"].hold(seat="A7", who="ada")],
        "every call": lambda tx: (hold(tx) + hold(tx))[1:],
        "no result": lambda tx: hold(tx) if tx.object(shows, "k").sold() != 0 else [],
        "call 1 is for the keyspace default": lambda tx: [*hold(tx), tx.apply("k", "c")],
        "another client": holding(connect(*cluster.endpoints).objects("shows"), ["mistake"]),
        "takes objects": holding("shows", ["mistake"]),
        "expect must be": lambda tx: [tx.apply("k", "c", expect=None)],
        "`expect` is empty": lambda tx: [tx.apply("k", "c", expect="")],
        "expect_exact must be": lambda tx: [tx.apply("k", "c", expect_exact=None)],
        "128": lambda tx: hold(tx) * 129,
    }.items():
        with pytest.raises(raftkv.InvalidArgument, match=message):
            db.transact(build)
    assert "mistake" not in shows


def test_concurrent_updates_lose_nothing_and_are_read_whole(db):
    keys = [*keys_of("count"), b"count\xff"]

    def count(entries):
        (number,), batch = set(numbers(entries)), Batch()
        for key in keys:
            batch.put(key, str(number + 1))
        return batch

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(lambda _: db.update(iter(keys), count), range(6)))
    assert numbers(db.read_many(keys)) == [6] * 9
    assert db.read_many(["count/absent", keys[0]]) == [None, db.get_entry(keys[0])]
    assert db.read_many([]) == db.update(keys, lambda _: Batch()) == []
    with pytest.raises(raftkv.InvalidArgument, match="a list of keys"):
        db.read_many("ab")
    with pytest.raises(raftkv.InvalidArgument, match="each key once"):
        db.update(["a", b"a"], count)


def test_update_ends_after_its_attempts_or_at_a_condition_of_its_own(db):
    seen, batch = [], Batch().put("update/written", "1")

    def disturbed(entries):
        seen.extend(numbers(entries))
        db.increment("update/read")
        return batch

    with pytest.raises(raftkv.VersionMismatch):
        db.update(["update/read"], disturbed, attempts=3)
    with pytest.raises(raftkv.ConditionFailed, match="condition 0"):
        db.update(["update/read"], lambda _: batch.if_exists("update/absent"))
    assert (seen, db.get("update/written")) == ([0, 1, 2], None)


def test_asyncio_has_the_same_calls(cluster):
    async def main():
        async with raftkv.AsyncClient(cluster.endpoints, timeout=PATIENCE) as db:
            shows, keys = seats.async_objects(db, "shows"), keys_of("awaited")
            with pytest.raises(raftkv.InvalidArgument, match="every call"):
                await db.transact(lambda tx: holding(shows, keys)(tx)[1:])
            assert {type(token) for token in await db.transact(holding(shows, keys))} == {UUID}
            assert await db.keyspace("shows").transact(
                lambda tx: (tx.object(shows, keys[0]).taken(), tx.query(keys[1], "sold {}"))
            ) == (["A7"], b"0")

            async def count(entries):
                return Batch().put(keys[0], str(sum(numbers(entries)) + 1))

            await asyncio.gather(*(db.update(keys, count) for _ in range(3)))
            assert await db.get(keys[0]) == b"3"

    asyncio.run(main())
