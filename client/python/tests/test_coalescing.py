import asyncio
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import PATIENCE, answer, refusal

import raftkv


@pytest.fixture
def sent(proxy):
    pieces = []
    proxy.on_request = pieces.append
    return pieces


@pytest.fixture
def run(proxy, monkeypatch):
    """Runs a function of a client that has met its node, and retries no slow call."""
    monkeypatch.setattr("raftkv._transport.FIRST_PATIENCE_S", 10 * PATIENCE)

    async def main(work, options):
        async with raftkv.AsyncClient(proxy.address, timeout=10 * PATIENCE, **options) as db:
            await db.put("met", "yes")
            return await work(db)

    return lambda work, **options: asyncio.run(main(work, options))


async def together(db, *calls):
    """The first call of a turn leaves at once, and the others share requests."""
    return (await asyncio.gather(db.get("met"), *calls, return_exceptions=True))[1:]


def targets(sent):
    return sorted(re.findall(rb"([^ ?]+)\S* HTTP/1.1\r\n", b"".join(sent)))


def on_batch(proxy, change):
    proxy.on_answer = lambda request, data: change(data) if b"/batch " in request else data


def test_each_call_keeps_its_result_or_error(run, sent, db):
    odd = bytes(range(255, -1, -1))
    version = db.put(odd, odd * 2000)

    def work(db):
        sent.clear()
        shows, locks = db.objects("shows"), db.keyspace("locks")
        return together(
            db,
            db.get_entry(odd),
            db.get("absent"),
            db.increment("shared/n", 5),
            db.atomic(raftkv.Batch().delete("absent")),
            shows["shared"].taken(),
            db.put("absent", odd, if_exists=True),
            db.get(""),
            shows["shared"].missing(),
            locks.apply("shared", "?"),
            locks.query("shared", "?"),
        )

    results = run(work)
    assert results[:5] == [raftkv.Entry(odd, odd * 2000, version), None, 5, [False], []]
    kinds = [raftkv.VersionMismatch, raftkv.InvalidArgument, raftkv.ObjectError]
    assert list(map(type, results[5:])) == kinds + [raftkv.PluginError] * 2
    assert targets(sent) == [b"/batch", b"/ks/locks/batch", b"/ks/shows/batch", b"/kv/"]


def test_calls_that_a_batch_cannot_carry_go_alone(run, sent):
    def calls(db):
        yield db.put("large", bytes(20_000))
        yield db.objects("shows").show("absent")
        yield db.workflows("shows").show("absent", "run")
        yield db.keyspace("locks").wait("free", '{"op":"holder","lock":"free"}')

    run(lambda db: together(db, *calls(db), *calls(db)))
    run(lambda db: together(db, db.get("a"), db.get("b")), coalesce=False)
    assert b"/batch" not in b"".join(sent)


def test_many_calls_are_split_within_the_bounds(run, sent):
    keys = [f"split/{n}" for n in range(200)]

    async def work(db):
        await together(db, *(db.put(key, key * 200) for key in keys))
        return await together(db, *map(db.get, keys))

    assert run(work) == [key.encode() * 200 for key in keys]
    assert 16 << 10 < max(map(int, re.findall(rb"length: (\d+)", b"".join(sent)))) <= 32 << 10


def test_threads_share_requests(connect, proxy):
    db, seen, numbers = connect(proxy.address), proxy.sees(b"POST /batch"), []
    with ThreadPoolExecutor(32) as threads:
        while not seen.is_set() and len(numbers) < 3200:
            numbers += threads.map(db.increment, ["threads"] * 64)
    assert seen.is_set()
    assert sorted(numbers) == list(range(1, len(numbers) + 1))


FAULTS = {
    "broken": None,
    "gateway": refusal(502, None),
    "limited": refusal(429, "resource_exhausted"),
    "foreign": answer(200, "<html>"),
    "short": answer(200, '0 200 99\n{"value":9}', "application/vnd.raftkv.batch"),
    "stranger": answer(200, '7 200 11\n{"value":9}', "application/vnd.raftkv.batch"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_writes_with_lost_answers_take_effect_once(run, proxy, sent, db, fault):
    on_batch(proxy, lambda _: FAULTS[fault])
    key = f"shared/{fault}"
    assert sorted(run(lambda db: together(db, *map(db.increment, [key] * 3)))) == [1, 2, 3]
    assert (db.get(key), targets(sent).count(b"/batch")) == (b"3", 1)


@pytest.mark.parametrize(
    ("first", "error"),
    [(None, raftkv.OutcomeUnknown), (refusal(404, None), raftkv.PermissionDenied)],
    ids=["lost", "refused"],
)
def test_outcome_is_unknown_only_if_the_batch_may_have_run(run, proxy, first, error):
    def work(db):
        denied = refusal(403, "permission_denied")
        proxy.on_answer = lambda request, _: first if b"/batch " in request else denied
        return together(db, db.put("doubt/1", ""), db.put("doubt/2", ""))

    assert list(map(type, run(work))) == [error] * 2


@pytest.mark.parametrize(
    "instead",
    [refusal(404, "not_found"), *(refusal(status, None) for status in (302, 401, 502)), None],
    ids=["no route", "redirect", "login", "gateway", "closed"],
)
def test_endpoint_without_the_route_gets_plain_calls(run, proxy, sent, instead):
    async def work(db):
        sent.clear()
        for _ in range(3):
            assert await together(db, db.get("met"), db.get("absent")) == [b"yes", None]
        return targets(sent).count(b"/batch")

    on_batch(proxy, lambda _: instead)
    assert run(work) == 1
    proxy.on_answer = lambda _, data: data.replace(b"raftkv-batch", b"other")
    assert run(work) == 0


def test_unanswered_call_holds_up_no_other_and_can_be_cancelled(run, proxy):
    head = b"HTTP/1.1 200 OK\r\ncontent-type: application/vnd.raftkv.batch\r\n\r\n"
    pieces, servers = iter([head + b"1 200 2\traftkv-version:1\nok"]), []

    def on_answer(request, data):
        if b"stuck" not in request:
            return data
        servers.append(threading.current_thread())
        return next(pieces, b"")

    async def work(db):
        proxy.on_answer = on_answer
        first, stuck, quick = (asyncio.create_task(db.get(key)) for key in ("a", "stuck", "b"))
        assert [await first, await quick] == [None, b"ok"]
        assert await together(db, db.get("met"), db.get("met")) == [b"yes"] * 2
        assert stuck.cancel()
        await asyncio.to_thread(servers[0].join, PATIENCE)
        assert not servers[0].is_alive()

    run(work)


def test_cancellation_at_any_step_spares_the_other_calls(run, sent):
    async def work(db):
        for steps in range(1, 12):
            keys = "step/first", f"step/cancelled-{steps}-", "step/a", "step/b"
            tasks = [asyncio.create_task(db.increment(key)) for key in keys]
            for _ in range(steps):
                await asyncio.sleep(0)
            tasks.pop(1).cancel()
            assert await asyncio.gather(*tasks) == [steps] * 3

    run(work)
    assert b"cancelled-1-" not in b"".join(sent)
    assert targets(sent).count(b"/batch") == 11


def test_close_ends_the_calls_of_a_batch(run, proxy):
    on_batch(proxy, lambda _: b"")
    seen = proxy.sees(b"/batch")

    async def work(db):
        calls = asyncio.create_task(together(db, db.get("closed"), db.put("closed", "")))
        assert await asyncio.to_thread(seen.wait, PATIENCE)
        await db.close()
        return await calls

    assert list(map(type, run(work))) == [raftkv.Closed, raftkv.OutcomeUnknown]
