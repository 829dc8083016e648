"""Live queries, and the runs of workflows."""

import asyncio
import json
import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from uuid import uuid4

import awkward
import pytest
import seats
from harness import PATIENCE, Cluster, answer

import raftkv


@pytest.fixture(scope="module")
def boards(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("boards"), 1) as node:
        node.start()
        shutil.copy(os.environ["RAFTKV_BOARD"], node.folder / "board.wasm")
        with raftkv.Client(node.endpoints, timeout=PATIENCE) as db:
            db.get("ready")
            node.admin("plugin upload board.wasm")
            node.admin("keyspace create boards --plugin board")
            yield db.keyspace("boards")


def stream(*events):
    text = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in events)
    return answer(200, text, "text/event-stream")


def test_a_subscription_outlasts_timeouts_and_the_errors_of_its_query(boards):
    objects = boards.objects().of_type("Board")
    with objects.subscribe("../é", "total", {"most": 0}) as total:
        assert next(total) == 0
        with pytest.raises(TimeoutError):
            total.next(0.05)
        objects["../é"].add(amount=1)
        with pytest.raises(raftkv.ObjectError) as caught:
            next(total)
        assert (caught.value.name, caught.value.status, total.ended) == ("too_high", 409, False)
        objects["../é"].add(amount=-1)
        assert next(total) == 0
    assert (list(total), total.ended) == ([], True)
    text = "é\u2028\x85\n\ndata: x"
    with objects.subscribe("a", lambda board: board.echo(text=text)) as echo:
        assert next(echo) == text
    with pytest.raises(raftkv.InvalidArgument, match="returns one call"):
        objects.subscribe("a", lambda board: board.total)


def test_a_subscription_resumes_without_a_repeat_when_the_leader_dies(cluster, leader):
    async def main():
        async with raftkv.AsyncClient(cluster.endpoints, timeout=PATIENCE) as db:
            shows = seats.async_objects(db, "shows")
            guest = await shows.subscribe("live", lambda show: show.guest(seat="A1"))
            assert await guest.next() is None
            cluster.kill(leader)
            await shows["live"].hold(seat="A1", who="ada")
            assert await guest.next() == "ada"
            waiting = asyncio.ensure_future(anext(guest, "closed"))
        assert await waiting == "closed"

    asyncio.run(main())


def test_a_subscription_outlasts_a_delete_and_restore(cluster, db):
    cluster.admin("keyspace create restored --plugin seats --slots 1")
    shows = seats.objects(db, "restored")
    shows["a"].hold(seat="A1", who="ada")
    cluster.admin("--keyspace restored backup create saved")
    with shows.subscribe("a", lambda show: show.guest(seat="A1")).follow_restores() as guest:
        assert guest.next(PATIENCE) == "ada"
        cluster.admin("keyspace delete restored --force")
        with pytest.raises(raftkv.NotFound):
            guest.next(PATIENCE)
        assert not guest.ended
        cluster.admin("restore saved")
        while True:
            with suppress(raftkv.Unavailable):
                assert guest.next(PATIENCE) == "ada"
                break


def test_a_reader_gets_the_latest_result_with_its_types_and_then_the_end(connect, proxy):
    ids = [uuid4() for _ in range(3)]
    results = [("result", {"id": "1", "tag": one.hex, "result": [[str(one), None]]}) for one in ids]
    end = ("end", {"status": 401, "error": {"code": "unauthenticated", "message": "expired"}})
    proxy.on_answer = lambda request, _: stream(end) if b"seen" in request else stream(*results)
    resumed = proxy.sees(ids[-1].hex.encode())
    objects = awkward.objects(connect(proxy.address), "shows")
    with objects.subscribe("a", lambda one: one.list(value=[])) as lists:
        assert resumed.wait(PATIENCE)
        assert next(lists) == [(ids[-1], None)]
        for _ in range(2):
            with pytest.raises(raftkv.Unauthenticated):
                next(lists)
        assert lists.ended


def test_runs_are_awaited_cancelled_shown_and_listed(boards):
    key, names = "runs/é", ["-", "..", "a/b ?&é", "z"]
    board, runs = boards.objects()[key], boards.workflows()
    for name in names:
        board.begin(name=name)
    for name in names:
        while len((run := runs.wait(key, name, wait=0.05)).steps) < 3:
            assert (run.status, run.error) == ("running", None)
    with ThreadPoolExecutor() as pool:
        ends = pool.map(lambda name: runs.wait(key, name, type="Board", wait=PATIENCE), names)
        board.answer(name=names[0], verdict="yes")
        board.answer(name=names[1], verdict="no")
        runs.cancel(key, names[2])
        runs.cancel(key, names[3], force=True)
        done, failed, *cancelled = ends
    assert (done.result, failed.error["name"]) == ("yes", "too_high")
    assert [sum(step.kind == "call" for step in run.steps) for run in cancelled] == [2, 1]
    assert done.started <= done.steps[0].ended <= done.ended
    assert (runs.show(key, "-"), runs.show(key, "none")) == (done, None)
    with pytest.raises(raftkv.ObjectError):
        runs.wait(key, "none")
    assert [run.name for run in runs.list("runs/", status="cancelled", page_size=1)] == names[2:]


def test_a_held_run_has_its_cause_and_is_retried(boards):
    runs = boards.workflows()
    boards.objects()["held/é"].begin(name="buggy")
    while not (run := runs.wait("held/é", "buggy", wait=0.05)).held:
        assert run.status == "running"
    assert "a <b>bug</b>" in run.error["message"]
    assert [run.name for run in runs.list("held/", status="held")] == ["buggy"]
    assert (runs.retry_held("none/"), runs.retry_held("held/", type="Board")) == (0, 1)
    assert runs.retry("held/é", "buggy")
    rest = runs.show("held/é", "buggy", first_step=1)
    assert (rest.steps, rest.first_step, rest.step_count) == ([], 1, 1)
    runs.cancel("held/é", "buggy", force=True)
    assert not runs.retry("held/é", "buggy")
