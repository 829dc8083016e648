"""Watches.

Invariant: a batch and its token are handed out together, with no `await` between them. Reading
happens in a task that the watch owns, so a cancelled call loses nothing.
"""

import asyncio
import json
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import Generic, Self, TypeVar

from ._connections import ELSEWHERE
from ._errors import MALFORMED, Closed, Error, Unavailable, parse_error
from ._events import Events
from ._outage import Outage
from ._transport import Request, StreamCall, Transport
from ._values import Event, escaped, read_event, seconds

T = TypeVar("T")
Message = tuple[str, list[Event]]
Messages = AsyncGenerator[Message, None]


@contextmanager
def reading() -> Iterator[None]:
    """Turns the failures of an open stream into an `Error`."""
    try:
        yield
    except Error:
        raise
    except OSError as error:
        raise Unavailable(f"the stream broke: {str(error) or type(error).__name__}") from None
    except MALFORMED:
        raise Error("a message of the stream is malformed", "bad_response") from None


async def _message(source: Events) -> Message:
    async for message in source:
        if message.event == "error":
            raise parse_error(message.data, 200)
        if message.data:
            return message.id, [read_event(event) for event in json.loads(message.data)["events"]]
    raise Unavailable("the watch's stream has ended")


async def _begin(source: Events) -> tuple[Message, Events]:
    return await _message(source), source


async def _feed(transport: Transport, request: Request) -> Messages:
    """Yields the messages of a watch, over as many connections and nodes as it takes."""
    token, outage = None, Outage("a watch")
    while True:
        call, is_open = StreamCall(transport, request, _begin), False
        try:
            (token, events), source = await call.run()
            is_open = True
            with reading(), closing(source):
                while True:
                    yield token, events
                    token, events = await _message(source)
                    outage.end()
        except Error as error:
            if token is None:
                raise
            if is_open:
                transport.connections().close_idle()
                transport.leave(call.node)
            await outage.outlast(error)
        request = replace(request, query=request.query | {"token": escaped("token", token)})


class Stream(ABC, Generic[T]):
    """The iterator and context manager protocols of a watch, on top of `next` and `close`."""

    @abstractmethod
    async def next(self) -> T: ...

    @abstractmethod
    async def close(self) -> None: ...

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        try:
            return await self.next()
        except Closed as error:
            if error.code == ELSEWHERE:
                raise
            raise StopAsyncIteration from None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class AsyncWatch(Stream[list[Event]]):
    """An iterator over batches of events, for one reader. One command's events share a batch."""

    def __init__(self, transport: Transport, feed: Messages, token: str) -> None:
        self._transport, self._feed, self._token = transport, feed, token
        self._reading: asyncio.Task[Message] | None = None
        self._is_closed = False
        self._connections = transport.connections()
        # The versions of the listed keys that have had no newer event.
        self._listed: dict[bytes, int] = {}
        transport.closers.add(self.close)

    @classmethod
    async def _open(cls, transport: Transport, request: Request) -> Self:
        feed = _feed(transport, request)
        token, _ = await anext(feed)
        return cls(transport, feed, token)

    @property
    def token(self) -> str:
        """The position after the batches that were handed out, for `resume`."""
        return self._token

    async def next(self, timeout: float | None = None, *, progress: bool = False) -> list[Event]:
        """Waits for a batch; with `progress`, a progress notification counts as an empty one.

        Raises TimeoutError after `timeout` seconds. Neither that nor a cancellation loses events.
        Any `Error` of the stream ends the watch, and later calls repeat it.
        """
        self._connections.check("the watch")
        async with asyncio.timeout(None if timeout is None else seconds("timeout", timeout)):
            while not self._is_closed:
                reading = self._reading = self._reading or asyncio.create_task(anext(self._feed))
                if not reading.done():
                    await asyncio.wait([reading])
                    continue
                if reading.exception():
                    self._transport.closers.discard(self.close)
                self._token, events = reading.result()
                self._reading = None
                events = [event for event in events if self._is_new(event)]
                if events or progress:
                    return events
        raise Closed("the watch is closed")

    def _is_new(self, event: Event) -> bool:
        if event.version <= self._listed.get(event.key, -1):
            return False
        self._listed.pop(event.key, None)
        return True

    async def close(self) -> None:
        """Frees the connection, and ends an iteration that is waiting."""
        if self._is_closed:
            return
        self._is_closed = True
        self._transport.closers.discard(self.close)
        if not self._connections.are_usable:
            return
        if self._reading:
            self._reading.cancel()
            await asyncio.gather(self._reading, return_exceptions=True)
        await self._feed.aclose()
