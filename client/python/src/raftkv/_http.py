"""One HTTP/1.1 connection on asyncio, with llhttp as its parser.

Invariants:
- A connection carries one request at a time, and is reused only after a complete response.
- Closing never waits, so a cancellation cannot interrupt it.
"""

import asyncio
import json
from collections.abc import Callable
from typing import Any, cast

from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

# Shorter than the time after which nodes, balancers and NATs drop an idle connection.
IDLE_S = 5
MAX_HEAD_BYTES = 1 << 20


class ProtocolError(ConnectionError):
    """The peer's bytes are malformed. They are never quoted, because they could echo the token."""


class Response:
    """An answer as far as it has arrived. `status` is 0 until its head is complete."""

    __slots__ = ("body", "headers", "is_complete", "status")

    def __init__(self) -> None:
        self.status, self.is_complete = 0, False
        self.headers: dict[str, str] = {}
        self.body = bytearray()

    @property
    def content(self) -> bytes:
        return bytes(self.body)

    def json(self) -> Any:
        return json.loads(self.body.decode())


class Connection(asyncio.BufferedProtocol):
    """Fails with an OSError, which after silence is a TimeoutError."""

    def __init__(self, buffer: memoryview, on_close: Callable[["Connection"], None]) -> None:
        self._loop, self._buffer, self._on_close = asyncio.get_running_loop(), buffer, on_close
        self._parser = HttpResponseParser(self)
        self._socket: asyncio.Transport | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._failure: OSError | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due = 0.0
        self._expires: float | None = None
        self._is_expecting = self._is_reusable = False
        self._head_bytes = 0
        self.response = Response()

    def send(self, request: bytes) -> Response:
        """Raises only if nothing was sent."""
        if self._failure:
            raise self._failure
        assert self._socket, "the pool hands out established connections"
        self.response, self._head_bytes = Response(), 0
        self._is_expecting, self._is_reusable = True, False
        self._socket.write(request)
        return self.response

    def receive(self, silence: float) -> asyncio.Future[None]:
        """Waits for more of the response, or for a failure, which the next call raises."""
        if self._failure:
            raise self._failure
        self._expire_in(silence)
        self._waiter = self._loop.create_future()
        return self._waiter

    def pause(self) -> None:
        """Leaves further bytes in the socket's buffers, for any time."""
        self._expires = None
        if self._socket:
            self._socket.pause_reading()

    def resume(self) -> None:
        if self._socket:
            self._socket.resume_reading()

    def rest(self) -> bool:
        """Returns whether it can take another request. It closes itself if none comes."""
        # A refusal can arrive before the whole request has left.
        if not self._is_reusable or not self._socket or self._socket.get_write_buffer_size():
            return False
        self.response = Response()
        self._expire_in(IDLE_S)
        return True

    @property
    def is_expired(self) -> bool:
        """True also if the loop has not run since, and so has not closed it."""
        return self._expires is not None and self._expires <= self._loop.time()

    def close(self, failure: OSError | None = None) -> None:
        if self._failure:
            return
        self._failure = failure or ConnectionError("it was closed")
        socket, self._socket = self._socket, None
        self._on_close(self)
        if self._loop.is_closed():
            return
        if self._timer:
            self._timer.cancel()
        if socket:
            socket.abort()
        self._wake()

    def _expire_in(self, seconds: float) -> None:
        # A timer for each request is costly, so one that is too early stays and is set again.
        self._expires = self._loop.time() + seconds
        if self._timer:
            if self._timer_due <= self._expires:
                return
            self._timer.cancel()
        self._timer_due = self._expires
        self._timer = self._loop.call_at(self._expires, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self.is_expired:
            self.close(TimeoutError())
        elif self._expires is not None:
            self._expire_in(self._expires - self._loop.time())

    def _wake(self) -> None:
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        socket = cast("asyncio.Transport", transport)
        if self._failure:
            socket.abort()
        else:
            self._socket = socket

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._is_expecting:
            self._expires = None
        try:
            self._parser.feed_data(self._buffer[:nbytes])
        except (HttpParserError, HttpParserUpgrade):
            self.close(ProtocolError("the answer is not HTTP/1.1"))
        if not self.response.status:
            self._head_bytes += nbytes
            if self._head_bytes > MAX_HEAD_BYTES:
                self.close(ProtocolError("the answer's head is too long"))
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        # It refers back to the connection, which would keep a large body until a collection.
        self._parser = HttpResponseParser(None)
        self._socket, response = None, self.response
        has_length = response.headers.keys() & {"content-length", "transfer-encoding"}
        if response.status and not (has_length or exc or self._failure):
            response.is_complete = True
        self.close(exc if isinstance(exc, OSError) else None)

    def on_message_begin(self) -> None:
        if not self._is_expecting:
            raise ProtocolError("an answer without a request")

    def on_header(self, name: bytes, value: bytes) -> None:
        self.response.headers[name.decode().lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        if (status := self._parser.get_status_code()) < 200:
            self.response.headers.clear()
        else:
            self.response.status = status

    def on_body(self, body: bytes) -> None:
        self.response.body += body

    def on_message_complete(self) -> None:
        if self.response.status:
            self.response.is_complete, self._is_expecting = True, False
            self._is_reusable = self._parser.should_keep_alive()
