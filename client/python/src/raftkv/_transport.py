"""Connections, failover and retries.

Invariants:
- All attempts of a write that may be applied carry one id: its place in a session, or for nodes
  without sessions its Idempotency-Key.
- Once an attempt may have been applied, only the state machine's own answer settles the write.
  Any other end is OutcomeUnknown.
"""

import asyncio
import os
import random
import ssl
import threading
import uuid
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from time import monotonic
from typing import Generic, TypeVar
from urllib.parse import unquote_to_bytes

import httpx

from . import _errors as errors
from ._config import Tls, authorization, endpoint_urls, tls_context
from ._pool import MAX_STREAMS, Connections
from ._sessions import Sessions
from ._values import duration, seconds

T = TypeVar("T")

# Well within the 30 minutes for which a node remembers a write.
MAX_TIMEOUT_S = 1200
FIRST_PATIENCE_S = 2.0
# Buffers hide the progress of an upload. A larger body gets time for the slowest rate, while the
# node answers probes.
UPLOAD_BYTES = 64 << 10
SLOWEST_BYTES_PER_S = 16 << 10

_SETTLED = (
    errors.VersionMismatch,
    errors.ConditionFailed,
    errors.PluginError,
    errors.AnswerNotKept,
)
_AMBIGUOUS = ("bad_response", "internal", "outcome_unknown")
_NO_SESSIONS = 'the query parameter "once" is unknown'
# The connections, watches and locks from before a fork. Their finalizers would act on the parent's.
_inherited: list[object] = []
# Whether a transaction's function is running. A blocking call takes this to the loop's thread.
is_describing = ContextVar("is_describing", default=False)


def _is_answer(error: BaseException) -> bool:
    """A conflict that names a call is the state machine's too: it missed its `expect`."""
    if isinstance(error, errors.Error) and error.code == "conflict":
        return error.call is not None
    return isinstance(error, _SETTLED)


def pauses() -> Iterator[float]:
    """Yields an exponential backoff with jitter, in seconds."""
    pause = 0.02
    while True:
        yield pause * random.uniform(0.5, 1)
        pause = min(2 * pause, 0.5)


@dataclass
class Request:
    method: str
    path: str
    # The values are already percent-encoded.
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    is_write: bool = False
    # A waiting query may be held by the node for this long.
    wait: float | None = None
    # A watch is given up after this long without a byte.
    silence: float | None = None
    # A lock's command has this timeout, and does not queue behind other calls.
    urgency: float | None = None
    # The key of a write that has none in its headers.
    key: bytes = b""
    # A write in a lane neither waits for others of its key, nor makes them wait.
    lane: str = ""


class Transport:
    """The state that the clients of all keyspaces share."""

    def __init__(
        self,
        endpoints: str | Iterable[str],
        timeout: float,
        token: str | None,
        tls: Tls | ssl.SSLContext | None,
    ) -> None:
        self.urls = endpoint_urls(endpoints, tls is not None)
        self.timeout = seconds("timeout", timeout, 0.001, MAX_TIMEOUT_S)
        self.preferred = 0
        self.is_closed = False
        self.closers: set[Callable[[], Awaitable[None]]] = set()
        self.sessions = Sessions()
        # Whether the node that answered last offers sessions.
        self.has_sessions: bool | None = None
        self._settings = authorization(token), tls_context(Tls() if tls is None else tls)
        self._connections: Connections | None = None
        self._moving = threading.Lock()

    def connections(self) -> Connections:
        """Those of the running loop. The client moves here unless another loop still uses it."""
        if (current := self._connections) and current.are_usable:
            return current
        with self._moving:
            if self._connections:
                self._abandon(self._connections)
            self._connections = Connections(*self._settings)
            return self._connections

    def _abandon(self, old: Connections) -> None:
        if old.pid != os.getpid():
            if old.loop is asyncio.get_running_loop():
                old.check("the event loop")
            _inherited.append((old, self.closers))
            self.sessions, self.closers = Sessions(), set()
        elif not old.loop.is_closed() and (old.loop.is_running() or old.open_calls or self.closers):
            old.check("the client")
        else:
            self.sessions.abandon_all()

    def leave(self, node: int) -> None:
        """Prefers the endpoint after a failed one, unless another call has moved on already."""
        if self.preferred == node:
            self.preferred = (node + 1) % len(self.urls)

    async def call(self, request: Request, decode: Callable[[httpx.Response], T]) -> T:
        async def read(response: httpx.Response) -> T:
            await response.aread()
            return decode(response)

        return await Call(self, request, read).run()

    async def close(self) -> None:
        connections = self.connections()
        try:
            # A lock that cannot be released expires.
            await asyncio.gather(*(close() for close in self.closers), return_exceptions=True)
        finally:
            self.is_closed = True
            await connections.calls.aclose()
            await connections.streams.aclose()


class Call(Generic[T]):
    """One request with all its attempts. `read` takes over a successful response."""

    def __init__(
        self, transport: Transport, request: Request, read: Callable[[httpx.Response], Awaitable[T]]
    ) -> None:
        self._transport, self._request, self._read = transport, request, read
        self.node = transport.preferred
        self._is_stream = request.wait is not None or request.silence is not None
        self._connections = transport.connections()
        self._once, self._uses_session = "", False
        self._key = {"idempotency-key": str(uuid.uuid4())} if request.is_write else {}
        self._timeout = min(transport.timeout, request.urgency or transport.timeout)
        self._patience = min(FIRST_PATIENCE_S, self._timeout / 3)
        self._wait_ends = monotonic() + (request.wait or 0)
        self._retry_after: int | None = None
        self._unsettled_attempts = 0
        self._failure: errors.Error = errors.Unavailable("no node has answered")

    async def run(self) -> T:
        if is_describing.get():
            raise errors.InvalidArgument(
                "this call would run outside the transaction: use tx.object, tx.apply or tx.query"
            )
        skips_queue = self._is_stream or self._request.urgency
        limit = self._timeout + (self._request.wait or 0)
        self._connections.open_calls += 1
        try:
            async with (
                asyncio.timeout(limit),
                nullcontext() if skips_queue else self._connections.turns,
            ):
                return await (self._write() if self._request.is_write else self._retry())
        except errors.Error as final:
            if _is_answer(final):
                raise
            error = final
        except TimeoutError:
            last = self._failure
            kind = type(last) if isinstance(last, errors.TRANSIENT) else errors.Unavailable
            error = kind(f"gave up after {limit:g} s: {last}", last.code)
        finally:
            self._connections.open_calls -= 1
        if self._request.is_write and self._unsettled_attempts:
            raise errors.OutcomeUnknown(f"the write may have taken effect: {error}") from error
        raise error

    async def _write(self) -> T:
        key = self._request.key or unquote_to_bytes(self._request.headers.get("raftkv-key", ""))
        async with self._transport.sessions.ticket(key, self._request.lane) as ticket:
            self._once = ticket.once
            try:
                result = await self._retry()
            except BaseException as error:
                ticket.has_outcome = _is_answer(error) or not self._unsettled_attempts
                raise
            ticket.has_outcome = True
            return result

    async def _retry(self) -> T:
        transport, backoff, untrusted = self._transport, pauses(), set()
        self.node = transport.preferred
        while not transport.is_closed:
            self._retry_after = None
            try:
                return await self._attempt()
            except errors.Unavailable as error:
                self._failure = error
            except errors.TlsError as error:
                self._failure = error
                untrusted.add(self.node)
                if len(untrusted) == len(transport.urls):
                    raise
            except errors.ResourceExhausted as error:
                self._failure = error
                if self._retry_after is None:
                    raise
            transport.leave(self.node)
            self.node = (self.node + 1) % len(transport.urls)
            await asyncio.sleep(self._retry_after or next(backoff))
        raise errors.Closed("the client is closed")

    async def _attempt(self) -> T:
        url = self._transport.urls[self.node]
        is_upload = len(self._request.body) > UPLOAD_BYTES
        try:
            if is_upload or (self._once and self._transport.has_sessions is None):
                await self._probe(url)
            if self._once and not self._unsettled_attempts:
                self._uses_session = bool(self._transport.has_sessions)
            return await (self._upload(url) if is_upload else self._exchange(url))
        except errors.Error:
            raise
        except httpx.PoolTimeout:
            message = f"the client has {MAX_STREAMS} open watches and waiting queries: close some"
            raise errors.ResourceExhausted(message) from None
        except (httpx.TimeoutException, TimeoutError):
            self._patience *= 2
            await self._connections.close_idle()
            raise errors.Unavailable(f"{url} did not answer in time") from None
        except (httpx.RequestError, OSError) as error:
            await self._connections.close_idle()
            raise _connection_error(url, error) from None
        except errors.MALFORMED:
            raise errors.Error(f"{url} does not answer as a RaftKV node", "bad_response") from None

    async def _probe(self, url: str) -> None:
        """Any answer passes. The next request takes the connection that brought it."""
        if self._transport.is_closed:
            raise errors.Closed("the client is closed")
        response = await self._connections.calls.get(f"{url}/healthz", timeout=self._patience)
        is_busy = response.is_server_error or response.status_code == httpx.codes.TOO_MANY_REQUESTS
        if self._transport.has_sessions is None and not is_busy:
            self._note_sessions(response)

    def _note_sessions(self, response: httpx.Response) -> None:
        self._transport.has_sessions = "raftkv-sessions" in response.headers

    async def _upload(self, url: str) -> T:
        async def supervise(limit: asyncio.Timeout) -> None:
            with suppress(httpx.RequestError, OSError, errors.Closed):
                while True:
                    await asyncio.sleep(self._patience / 2)
                    await self._probe(url)
            limit.reschedule(0)

        async with asyncio.timeout(None) as limit:
            supervisor = asyncio.create_task(supervise(limit))
            try:
                return await self._exchange(url, len(self._request.body) / SLOWEST_BYTES_PER_S)
            finally:
                supervisor.cancel()

    async def _exchange(self, url: str, sending: float = 0) -> T:
        if self._transport.is_closed:
            raise errors.Closed("the client is closed")
        pool = self._connections.streams if self._is_stream else self._connections.calls
        request = self._build(pool, url, sending)
        # A watch's read timeout is its long limit on silence, which is too slow for failover.
        async with asyncio.timeout(self._patience if self._request.silence else None):
            return await self._receive(await pool.send(request, stream=True))

    def _build(self, pool: httpx.AsyncClient, url: str, sending: float) -> httpx.Request:
        request, wait = self._request, max(0, self._wait_ends - monotonic())
        fields = request.query | ({} if request.wait is None else {"wait": duration(wait)})
        if self._uses_session:
            fields["once"] = self._once
        query = "&".join(f"{name}={value}" for name, value in fields.items())
        silence = request.silence or wait + self._patience
        try:
            return pool.build_request(
                request.method,
                url + request.path + (query and f"?{query}"),
                headers=request.headers | self._key,
                content=request.body,
                timeout=httpx.Timeout(
                    self._patience, write=self._patience + sending, read=silence + sending
                ),
                extensions={"trace": self._trace},
            )
        except httpx.InvalidURL:
            raise errors.InvalidArgument("the arguments exceed a URL's 64 KiB") from None

    async def _trace(self, event: str, _details: object) -> None:
        if event.endswith("send_request_headers.started"):
            self._unsettled_attempts += 1

    async def _receive(self, response: httpx.Response) -> T:
        try:
            if response.status_code == httpx.codes.OK:
                self._note_sessions(response)
                return await self._read(response)
            error = errors.parse_error(await response.aread(), response.status_code)
            if error.code not in _AMBIGUOUS:
                self._unsettled_attempts -= 1
            if isinstance(error, errors.InvalidArgument) and _NO_SESSIONS in str(error):
                self._transport.has_sessions = False
                raise errors.Unavailable("the node's release has no sessions over HTTP")
            if response.status_code == httpx.codes.TOO_MANY_REQUESTS:
                after = response.headers.get("retry-after", "")
                self._retry_after = int(after) if after.isdecimal() else 0
            raise error
        except BaseException:
            await response.aclose()
            raise


def _connection_error(url: str, error: BaseException) -> errors.Error:
    cause: BaseException | None = error
    while cause:
        # Its other subclasses report a broken connection.
        if type(cause) in (ssl.SSLError, ssl.SSLCertVerificationError):
            return errors.TlsError(f"TLS with {url} failed: {cause}")
        cause = cause.__cause__ or cause.__context__
    # The text of a protocol error quotes the peer's bytes, which could echo the token.
    reason = error if isinstance(error, httpx.ConnectError) else type(error).__name__
    return errors.Unavailable(f"the connection to {url} failed: {reason}")
