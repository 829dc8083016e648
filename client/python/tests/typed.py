"""Uses of generated stubs, for mypy. It also reports an `ignore` that hides no error."""

from datetime import datetime
from typing import assert_type
from uuid import UUID

import awkward
import seats

import raftkv


def blocking(db: raftkv.Client) -> None:
    shows = seats.objects(db, "shows")
    assert_type(shows["hamlet"].hold(seat="A7", who="ada"), UUID)
    assert_type(shows.stale()["hamlet"].guest(seat="A7"), str | None)
    assert_type(awkward.objects(db)["k"].list(value=[])[0][0], UUID)
    shows["hamlet"].hold(seat="A7")  # type: ignore[call-arg]
    shows["hamlet"].confirm(seat="A7", token=7)  # type: ignore[arg-type]
    shows["hamlet"].release(seat="A7")  # type: ignore[attr-defined]
    assert_type(shows.subscribe("hamlet", lambda show: show.guest(seat="A7")).next(), str | None)
    shows.subscribe("hamlet", lambda show: show.guest())  # type: ignore[call-arg]
    assert_type(db.workflows().wait("7", "checkout"), raftkv.Run)
    both = db.transact(lambda tx: (tx.object(shows, "a").sold(), tx.apply("b", "cancel {}")))
    assert_type(both, tuple[int, bytes])
    assert_type(db.transact(lambda tx: [tx.object(shows, key).sold() for key in "ab"]), list[int])
    db.transact(lambda tx: [tx.object(shows, "a").guest()])  # type: ignore[call-arg]
    for key, change in shows.watch():
        assert_type(key, str)
        if change["type"] == "held":
            assert_type(change["until"], datetime)


async def with_asyncio(db: raftkv.AsyncClient) -> None:
    shows = seats.async_objects(db, "shows")
    assert_type(await shows["hamlet"].taken(), list[str])
    both = await db.transact(lambda tx: (tx.object(shows, "a").sold(), tx.apply("b", "cancel {}")))
    assert_type(both, tuple[int, bytes])
    counts = await db.transact(lambda tx: [tx.object(shows, key).sold() for key in "ab"])
    assert_type(counts, list[int])
    async for taken in await shows.subscribe("hamlet", lambda show: show.taken()):
        assert_type(taken, list[str])
    async for event in await shows.watch("hamlet"):
        assert_type(event.data, seats.Change)
    await db.objects()["hamlet"].anything(at="all")
