import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from uuid import UUID

import awkward
import pytest
import seats
from harness import PATIENCE, answer

import raftkv

SAMPLES = json.loads(Path(awkward.__file__).with_name("samples.json").read_text())
ID, TIME = UUID("67e55044-10b1-426f-9247-bb680e5fe0c8"), datetime(2030, 1, 2, 3, 4, 5, tzinfo=UTC)


@pytest.fixture
def shows(db):
    return db.objects("shows")


@pytest.fixture
def echo(connect, proxy):
    """A client whose calls return their argument `value`, or else their method and arguments."""

    def on_answer(request, _):
        head, _, body = request.partition(b"\r\n\r\n")
        path = head.split()[1].decode().partition("?once=")[0]
        method, arguments = path.rpartition("/")[2], json.loads(body)
        return answer(200, json.dumps(arguments.get("value", [method, arguments])))

    proxy.on_answer = on_answer
    return connect(proxy.address).keyspace("shows")


def test_a_full_outbox_is_not_retried(connect, proxy):
    error = {"code": "object_error", "name": "outbox_full", "message": "no room"}
    calls = []

    def on_answer(request, _):
        calls.append(request)
        return answer(429, json.dumps({"error": error}))

    proxy.on_answer = on_answer
    with pytest.raises(raftkv.ObjectError) as caught:
        connect(proxy.address).objects("shows")["full"].cancel()
    assert (caught.value.name, caught.value.status, len(calls)) == ("outbox_full", 429, 1)


def test_methods_are_called_and_refuse_by_name(shows):
    show = shows["calls"]
    token = show.hold(seat="A7", who="ada")
    refused = {
        ("taken", 409): lambda: show.hold(seat="A7", who="bob"),
        ("wrong_token", 403): lambda: show.confirm(seat="A7", token=ID),
        ("not_held", 404): lambda: show.confirm(seat="A8", token=ID),
        ("invalid_argument", 400): lambda: show.hold(seat=7, who="bob"),
        ("unknown_method", 404): lambda: show.release(seat="A7"),
    }
    messages = []
    for expected, call in refused.items():
        with pytest.raises(raftkv.ObjectError) as caught:
            call()
        assert (caught.value.name, caught.value.status) == expected
        messages.append(caught.value.message)
    assert messages[0] == "A7 is taken"
    assert show.confirm(seat="A7", token=UUID(token)) is None
    assert (show.taken(), shows.call("calls", "sold")) == (["A7"], 1)
    assert shows.stale()["calls"].sold() in (0, 1)
    with pytest.raises(raftkv.ObjectError, match="cannot be a query"):
        shows.stale()["calls"].cancel()
    with pytest.raises(TypeError, match="by name"):
        show.hold("A8", "bob")


@pytest.mark.parametrize(
    "key", [".", "..", "-", "a/b", "%2F +?#&", "é😀\n", "é" * 2000], ids=range(7)
)
def test_any_text_is_a_key(shows, key):
    with shows.watch(key) as watch:
        shows[key].hold(seat="A1", who="ada")
        assert watch.next(PATIENCE).key == key
    assert next(shows.keys(key)) == shows.show(key)["key"] == key
    assert key in shows
    shows[key].cancel()
    assert key not in shows


def test_keys_and_tables_are_paged(shows):
    keys = [f"page/{n}" for n in range(5)]
    for key in keys:
        shows[key].hold(seat="A1", who="ada")
    assert list(shows.keys("page/", page_size=2)) == keys
    assert set(keys) <= set(shows)
    shows["page/0"].hold(seat="A2", who="bob")
    first = shows.show("page/0", limit=1)
    assert first["fields"] == {"sold": 0}
    rest = shows.show("page/0", table="seats", cursor=first["tables"]["seats"]["cursor"])
    assert [row["value"]["who"] for row in rest["tables"]["seats"]["rows"]] == ["bob"]


def test_bad_input_is_named(db, shows):
    for message, call in (
        ("key", lambda: shows[""]),
        ("key", lambda: shows[0]),
        ("method", lambda: shows.call("k", "..")),
        ("mapping", lambda: shows.call("k", "hold", ["A1"])),
        ("JSON", lambda: shows["k"].hold(seconds=float("nan"))),
        ("JSON", lambda: shows["k"].hold(seat=object())),
        ("only one", lambda: shows.watch("k", prefix="k")),
    ):
        with pytest.raises(raftkv.InvalidArgument, match=message):
            call()
    with pytest.raises(raftkv.Error) as caught:
        db.objects()["k"].taken()
    assert caught.value.code == "other_plugin"


def test_stub_converts_results_and_events_with_asyncio(cluster):
    async def main():
        async with raftkv.AsyncClient(cluster.endpoints, timeout=PATIENCE) as db:
            shows = seats.async_objects(db, "shows")
            async with await shows.watch(prefix="typed") as watch:
                await shows["typed-first"].hold(seat="A1", who="ada")
                assert (await anext(watch)).key == "typed-first"
            # Its two events may share a batch, and no token lies between those.
            token = await shows["typed"].hold(seat="A1", who="ada", seconds=0)
            assert isinstance(token, UUID)
            async with await shows.watch(prefix="typed", resume=watch.token) as watch:
                key, held = await anext(watch)
                assert (key, held["until"].tzinfo) == ("typed", UTC)
                assert (await anext(watch)).data == {"type": "released", "seat": "A1"}
            with pytest.raises(raftkv.ObjectError) as caught:
                await shows["typed"].confirm(seat="A1", token=token)
            assert caught.value.name == seats.ErrorName.NOT_HELD
            assert await db.objects("shows")["typed"].taken() == []
            assert "typed" in [key async for key in shows]

    asyncio.run(main())


def test_token_within_a_batch_skips_no_event(connect, proxy):
    event = {"topic": "k", "data": "1", "version": "1"}
    stream = (
        f'id: a\ndata: {{"events":[]}}\n\nid: b\ndata: {json.dumps({"events": [event] * 2})}\n\n'
    )
    proxy.on_answer = lambda *_: answer(200, stream, "text/event-stream")
    with connect(proxy.address).objects("shows").watch() as watch:
        assert [(next(watch), watch.token) for _ in "ab"] == [(("k", 1), "a"), (("k", 1), "b")]


def test_no_name_collides_with_the_clients_own(echo):
    arguments = dict.fromkeys(["self", "stale", "from", "key", "method", "arguments"], "x")
    for name in "call", "key", "keys", "show", "then", "watch", "delete", "stale":
        assert getattr(echo.objects()["k"], name)(**arguments) == [name, arguments]
    stub = awkward.objects(echo)["k"]
    sent = {"self": "a", "stale": "b", "from": "c", "type": "d"}
    assert stub.then(self_="a", stale="b", from_="c", type="d") == ["then", sent]
    assert stub.import_() == ["import", {}]


def test_each_request_names_the_type(echo, shows):
    assert awkward.async_objects_(echo)["k"].paint(colour=1) == ["Async.paint", {"colour": 1}]
    assert echo.objects().call("k", "Async.paint") == ["Async.paint", {}]
    assert shows.of_type("Show")["untouched"].taken() == []
    halls = shows.of_type("Hall").stale()
    for ask in halls["k"].taken, halls.watch, lambda: list(halls), lambda: halls.show("k"):
        with pytest.raises(raftkv.Error, match="its types are Show"):
            ask()


def test_stub_keeps_absent_and_null_apart(echo):
    stub = awkward.objects(echo)["k"]
    for given in {}, {"coupon": None}, {"coupon": "TEN", "extra": None}:
        assert stub.edit(count=1, **given) == ["edit", {"count": 1, **given}]


def test_stub_tells_large_floats_from_integers(echo):
    stub, digits = awkward.objects(echo)["k"], 1152921504606847000
    assert stub.internal(value={"type": "New", "x": digits})["x"] == 2.0**60
    assert stub.patch(value={"amount": digits}) == {"amount": digits}


def test_awkward_types_pass_through_a_stub(echo):
    stub, plain = awkward.objects(echo)["k"], echo.objects()["k"]
    for method, samples in SAMPLES.items():
        for sample in samples:
            typed = getattr(stub, method)(value=sample)
            again = json.dumps(plain.echo(value=typed)).replace("+00:00", "Z")
            assert json.loads(again) == sample
    for method, value in (
        (stub.external, {"Again": {"Fields": {"at": TIME}}}),
        (stub.internal, {"type": "New", "x": 1, "id": ID}),
        (stub.adjacent, {"t": "Pair", "c": (-1, True)}),
        (stub.untagged, [{"v": ID}, {"v": 2**64 - 1}, [{"v": ID}]]),
        (stub.tree, {"children": [], "next": {"children": [], "at": TIME, "newer": 1}}),
        (stub.list, [(ID, {"Err": "e"})]),
        (stub.external, {"Newer": [str(ID)]}),
    ):
        assert method(value=value) == value
    assert plain.echo(value={ID: b"\x01"}) == {str(ID): [1]}


def test_lost_answer_is_given_again_also_if_it_is_a_refusal(cluster, connect, proxy):
    proxy.on_answer = lambda *_: None

    def hold():
        db = connect(proxy.address, cluster.endpoints[1])
        return db.objects("shows")["lost"].hold(seat="A1", who="ada")

    assert UUID(hold())
    with pytest.raises(raftkv.ObjectError, match="taken"):
        hold()


def test_calls_take_effect_once_while_the_leader_is_killed(cluster, leader, connect):
    shows, done = seats.objects(connect(*cluster.endpoints), "shows"), threading.Event()
    show, watch = shows["kill"], shows.watch("kill")

    def buy(row):
        bought, is_last = [], False
        while not is_last:
            is_last, seat = done.is_set(), f"{row}{len(bought)}"
            # Either call would be refused if it ran twice.
            show.confirm(seat=seat, token=show.hold(seat=seat, who=row))
            bought.append(seat)
        return bought

    with ThreadPoolExecutor(3) as pool:
        buyers = [pool.submit(buy, row) for row in "ABC"]
        try:
            events = [watch.next(PATIENCE) for _ in range(20)]
            cluster.kill(leader)
        finally:
            done.set()
        bought = sorted(seat for buyer in buyers for seat in buyer.result())
    events += [watch.next(PATIENCE) for _ in range(2 * len(bought) - len(events))]
    assert (show.taken(), show.sold()) == (bought, len(bought))
    assert sorted(data["seat"] for _, data in events if data["type"] == "sold") == bought
