"""Live queries.

Invariant: a task of the subscription reads the stream, and keeps only the latest result. So a slow
or cancelled caller neither fills memory nor misses the present state.
"""

import asyncio
import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from time import monotonic
from typing import Any, Self, TypeVar

from ._errors import Closed, Error, Unavailable, parse_error
from ._events import Events
from ._json import encode
from ._outage import Outage
from ._transport import Request, StreamCall, Transport
from ._values import Json, seconds
from ._watch import Stream, reading

T = TypeVar("T")

# Three of a node's heartbeats.
SILENCE_S = 15


@dataclass(kw_only=True)
class Described:
    """A call that a handle has described instead of making it."""

    restore: Callable[[Any], Any] = lambda result: result


@dataclass
class Query(Described):
    key: str
    method: str
    arguments: Any


async def _events(source: Events) -> Events:
    return source


class AsyncSubscription(Stream[T]):
    """An iterator over the results of a query, for one reader."""

    def __init__(self, transport: Transport, root: str, query: Query) -> None:
        self._transport, self._path, self._restore = transport, f"{root}/live", query.restore
        self._connections = transport.connections()
        arguments = json.loads(encode(query.arguments))
        self._query: Json = {
            "id": "1",
            "key": query.key,
            "method": query.method,
            "arguments": arguments,
        }
        self._unread: Json | Error | None = None
        self._end: Error | None = None
        self._is_deleted = self._follows_restores = False
        self._changed = asyncio.Event()
        self._outage = Outage(f"the live query {query.method!r}")

    def follow_restores(self) -> Self:
        """Makes it outlast a deleted keyspace, and go on with the next one of that name."""
        self._follows_restores = True
        return self

    async def _open(self) -> Self:
        self._node, self._source = await self._connect()
        self._reader = asyncio.create_task(self._follow())
        self._transport.closers.add(self.close)
        return self

    @property
    def ended(self) -> bool:
        """Whether it is closed or has failed for good. After any other error, results go on."""
        return self._end is not None and self._unread is None

    async def next(self, timeout: float | None = None) -> T:
        """Waits for the first result, or a changed one. Raises the query's error in its place.

        Raises TimeoutError after `timeout` seconds, and loses nothing.
        """
        self._connections.check("the subscription")
        async with asyncio.timeout(None if timeout is None else seconds("timeout", timeout)):
            while (latest := self._unread or self._end) is None:
                self._changed.clear()
                await self._changed.wait()
        self._unread = None
        if isinstance(latest, Error):
            raise latest
        result: T = self._restore(latest["result"])
        return result

    async def close(self) -> None:
        """Frees the connection, and ends an iteration that is waiting."""
        self._unread, self._end = None, Closed("the subscription is closed")
        self._transport.closers.discard(self.close)
        if self._connections.are_usable:
            self._changed.set()
            self._reader.cancel()
            await asyncio.gather(self._reader, return_exceptions=True)
            self._source.close()

    async def _connect(self) -> tuple[int, Events]:
        headers, body = {"content-type": "application/json"}, encode({"queries": [self._query]})
        request = Request("POST", self._path, headers=headers, body=body, silence=SILENCE_S)
        call = StreamCall(self._transport, request, _events)
        source = await call.run()
        return call.node, source

    async def _follow(self) -> None:
        try:
            while self._end is None:
                began = monotonic()
                try:
                    await self._read()
                except Error as error:
                    self._connections.close_idle()
                    self._transport.leave(self._node)
                    if monotonic() - began > SILENCE_S:
                        self._outage.end()
                    if error.code == "unknown_keyspace" and self._follows_restores:
                        self._note_deletion(error)
                        await self._outage.pause()
                    else:
                        await self._outage.outlast(error)
        except Error as error:
            self._end = error
        finally:
            self._end = self._end or Closed("the subscription is closed")
            self._transport.closers.discard(self.close)
            self._changed.set()

    async def _read(self) -> None:
        if self._source.is_closed:
            self._node, self._source = await self._connect()
        with reading(), closing(self._source):
            async for message in self._source:
                if message.event in ("result", "error", "end"):
                    self._take(message.event, message.data)
        raise Unavailable("the stream has ended")

    def _note_deletion(self, error: Error) -> None:
        """Reports it once. A restore may bring the keyspace back."""
        if not self._is_deleted:
            self._query.pop("seen", None)
            self._is_deleted, self._unread = True, error
            self._changed.set()

    def _take(self, event: str, data: str) -> None:
        fields = json.loads(data)
        if event == "end":
            raise parse_error(data, fields["status"])
        self._is_deleted = False
        if event == "error":
            self._query.pop("seen", None)
            self._unread = parse_error(data, fields["status"])
        else:
            self._query["seen"], self._unread = fields["tag"], {"result": fields["result"]}
        self._changed.set()
