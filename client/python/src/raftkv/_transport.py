"""Connections, failover and retries.

Invariants:
- All attempts of a write that may be applied carry one id: its place in a session.
- Once an attempt may have been applied, only the state machine's own answer settles the write.
  Any other end is OutcomeUnknown.
"""

import asyncio
import os
import re
import ssl
import threading
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from time import monotonic
from typing import Generic, TypeVar
from urllib.parse import unquote_to_bytes

from . import _errors as errors
from ._agreement import OTHER_CLUSTER, Agreement
from ._budget import Budget
from ._coalescing import Coalescer, Member, to_record
from ._config import Tls, authorization, endpoint_urls, tls_context
from ._connections import Connections
from ._events import Events
from ._http import Response
from ._outage import pauses
from ._pool import Endpoint
from ._sessions import Sessions
from ._values import duration, seconds

T = TypeVar("T")

# Well within the 30 minutes for which a node remembers a write.
MAX_TIMEOUT_S = 1200
FIRST_PATIENCE_S = 2.0
# An attempt that is cancelled after this long counts against its node. Otherwise callers with a
# short timeout of their own would never leave a silent one.
SUSPECT_AFTER_S = 0.04
# Buffers hide the progress of an upload. A larger body gets time for the slowest rate, while the
# node answers probes.
UPLOAD_BYTES = 64 << 10
SLOWEST_BYTES_PER_S = 16 << 10
MAX_URL_BYTES = 64 << 10

_SETTLED = (
    errors.VersionMismatch,
    errors.ConditionFailed,
    errors.PluginError,
    errors.AnswerNotKept,
)
_AMBIGUOUS = ("bad_response", "internal", "outcome_unknown")
# The connections, watches and locks from before a fork. Their finalizers would act on the parent's.
_inherited: list[object] = []
# Whether a transaction's function is running. A blocking call takes this to the loop's thread.
is_describing = ContextVar("is_describing", default=False)


def _is_refused_number(error: BaseException) -> bool:
    return isinstance(error, errors.Error) and error.code == "idempotency_key_reused"


def _is_answer(error: BaseException) -> bool:
    """A conflict that names a call is the state machine's too: it missed its `expect`."""
    if isinstance(error, errors.Error) and error.code == "conflict":
        return error.call is not None
    return isinstance(error, _SETTLED)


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

    _connections: Connections | None = None

    def __init__(
        self,
        endpoints: str | Iterable[str],
        timeout: float,
        token: str | None,
        tls: Tls | ssl.SSLContext | None,
        *,
        coalesces: bool,
    ) -> None:
        urls = endpoint_urls(endpoints, tls is not None)
        self.timeout = seconds("timeout", timeout, 0.001, MAX_TIMEOUT_S)
        self.coalesces = coalesces
        self.preferred = 0
        self.is_closed = False
        self.closers: set[Callable[[], Awaitable[None]]] = set()
        self.sessions = Sessions()
        self.budget = Budget()
        headers, context = authorization(token), tls_context(Tls() if tls is None else tls)
        self.endpoints = [Endpoint(url, headers, context) for url in urls]
        self.agreement = Agreement(self.endpoints)
        self._moving = threading.Lock()

    def __del__(self) -> None:
        # The loop refers to the idle connections, so they are not collected with the client.
        if (last := self._connections) and last.pid == os.getpid():
            with suppress(RuntimeError):
                last.loop.call_soon_threadsafe(last.close_idle)

    def connections(self) -> Connections:
        """Those of the running loop. The client moves here unless another loop still uses it."""
        if (current := self._connections) and current.are_usable:
            return current
        with self._moving:
            if self._connections:
                self._abandon(self._connections)
            self._connections = Connections(self.endpoints)
            return self._connections

    def _abandon(self, old: Connections) -> None:
        if old.pid != os.getpid():
            if old.loop is asyncio.get_running_loop():
                old.check("the event loop")
            _inherited.append((old, self.closers))
            self.closers = set()
        elif not old.loop.is_closed() and (old.loop.is_running() or old.open_calls or self.closers):
            old.check("the client")
        else:
            self.sessions.abandon_all()

    def leave(self, node: int) -> None:
        """Prefers the endpoint after a failed one, unless another call has moved on already."""
        if self.preferred == node:
            self.preferred = (node + 1) % len(self.endpoints)

    def call(self, request: Request, decode: Callable[[Response], T]) -> Awaitable[T]:
        return UnaryCall(self, request, decode).run()

    async def close(self) -> None:
        connections = self.connections()
        try:
            # A lock that cannot be released expires.
            await asyncio.gather(*(close() for close in self.closers), return_exceptions=True)
        finally:
            self.is_closed = True
            await connections.close()


class Call(ABC, Generic[T]):
    """One request with all its attempts."""

    def __init__(self, transport: Transport, request: Request) -> None:
        self._transport, self._request = transport, request
        self.node = transport.preferred
        self._is_stream = request.wait is not None or request.silence is not None
        self._connections = transport.connections()
        self._once = ""
        self._timeout = min(transport.timeout, request.urgency or transport.timeout)
        self._patience = min(FIRST_PATIENCE_S, self._timeout / 3)
        self._wait_ends = monotonic() + (request.wait or 0)
        self._retry_after: int | None = None
        self._unsettled_attempts = 0
        self._failure: errors.Error | None = None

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
            if _is_answer(final) or not (self._request.is_write and self._unsettled_attempts):
                raise
            error = final
        except TimeoutError:
            last = self._failure or errors.Unavailable("no node has answered")
            kind = type(last) if isinstance(last, errors.TRANSIENT) else errors.Unavailable
            error = kind(f"gave up after {limit:g} s: {last}", last.code)
        finally:
            self._connections.open_calls -= 1
        if self._request.is_write and self._unsettled_attempts:
            raise errors.OutcomeUnknown(f"the write may have taken effect: {error}") from error
        raise error

    async def _write(self) -> T:
        key = self._request.key or unquote_to_bytes(self._request.headers.get("raftkv-key", ""))
        while True:
            async with self._transport.sessions.ticket(key, self._request.lane) as ticket:
                self._once = ticket.once
                try:
                    result = await self._retry()
                except BaseException as error:
                    ticket.has_outcome = _is_answer(error) or not self._unsettled_attempts
                    ticket.is_shared = _is_refused_number(error)
                    # Another number is safe only if no attempt can have taken effect.
                    if ticket.is_shared and ticket.has_outcome:
                        continue
                    raise
                ticket.has_outcome = True
                return result

    async def _retry(self) -> T:
        transport, backoff, unusable = self._transport, pauses(), set()
        self.node = transport.preferred
        while not transport.is_closed:
            if transport.agreement.needs_comparison:
                await self._connections.compare(transport.agreement, self._patience)
            self._retry_after, began = None, monotonic()
            try:
                return await self._attempt()
            except asyncio.CancelledError:
                if self._request.wait is None and monotonic() - began >= SUSPECT_AFTER_S:
                    transport.leave(self.node)
                raise
            except errors.Unavailable as error:
                self._failure = error
            except errors.ResourceExhausted as error:
                self._failure = error
                if self._retry_after is None:
                    raise
            except errors.Error as error:
                if isinstance(error, errors.TlsError) or error.code == OTHER_CLUSTER:
                    unusable.add(self.node)
                    if len(unusable) == len(transport.endpoints):
                        raise
                elif error.code != "bad_response":
                    raise
                # The endpoint is probably wrong, unless an earlier answer has led to this wait.
                elif not self._request.wait:
                    transport.leave(self.node)
                    raise
                # An error that is raised and kept forms a cycle, which keeps the client alive.
                self._failure = error
            transport.leave(self.node)
            self.node = (self.node + 1) % len(transport.endpoints)
            left = self._wait_ends + self._timeout - monotonic()
            advised = self._retry_after
            await asyncio.sleep(transport.budget.pause(advised, left) if advised else next(backoff))
        raise errors.Closed("the client is closed")

    async def _attempt(self) -> T:
        endpoint = self._transport.endpoints[self.node]
        is_upload = len(self._request.body) > UPLOAD_BYTES
        try:
            if is_upload:
                await self._probe(endpoint)
            return await (self._upload(endpoint) if is_upload else self._exchange(endpoint, 0))
        except errors.Error:
            raise
        except TimeoutError:
            self._patience *= 2
            self._connections.close_idle()
            raise errors.Unavailable(f"{endpoint.url} did not answer in time") from None
        except OSError as error:
            self._connections.close_idle()
            raise _connection_error(endpoint.url, error) from None
        except errors.MALFORMED:
            message = f"{endpoint.url} does not answer as a RaftKV node"
            raise errors.Error(message, "bad_response") from None

    async def _probe(self, endpoint: Endpoint) -> None:
        """Any answer passes. The next request takes the connection that brought it."""
        connection = await self._connections.calls.take(endpoint, self._patience)
        try:
            response = connection.send(endpoint.encode("GET", "/healthz", {}, b""))
            while not response.is_complete:
                await connection.receive(self._patience)
        finally:
            self._connections.calls.give_back(endpoint, connection)

    async def _upload(self, endpoint: Endpoint) -> T:
        async def supervise(limit: asyncio.Timeout) -> None:
            with suppress(OSError, errors.Closed):
                while True:
                    await asyncio.sleep(self._patience / 2)
                    await self._probe(endpoint)
            limit.reschedule(0)

        async with asyncio.timeout(None) as limit:
            supervisor = asyncio.create_task(supervise(limit))
            try:
                return await self._exchange(endpoint, len(self._request.body) / SLOWEST_BYTES_PER_S)
            finally:
                supervisor.cancel()

    @abstractmethod
    async def _exchange(self, endpoint: Endpoint, sending: float) -> T:
        """Sends the request once. `sending` is the time that its body may take."""

    def _target(self, wait: float) -> str:
        request = self._request
        fields = [f"{name}={value}" for name, value in request.query.items()]
        if request.wait is not None:
            fields.append(f"wait={duration(wait)}")
        if self._once:
            fields.append(f"once={self._once}")
        target = f"{request.path}?{'&'.join(fields)}" if fields else request.path
        if len(target) > MAX_URL_BYTES:
            raise errors.InvalidArgument("the arguments exceed a URL's 64 KiB")
        return target

    def _refusal(self, response: Response) -> errors.Error:
        error = errors.parse_error(response.content, response.status)
        if error.code not in _AMBIGUOUS:
            self._unsettled_attempts -= 1
        if response.status == 429:
            after = response.headers.get("retry-after", "")
            self._retry_after = int(after) if after.isdecimal() else 0
        return error


class UnaryCall(Call[T]):
    """A call with one answer. Only its first attempt may share a batch with other calls."""

    def __init__(self, transport: Transport, request: Request, decode: Callable[[Response], T]):
        super().__init__(transport, request)
        self._decode = decode

    async def _exchange(self, endpoint: Endpoint, sending: float) -> T:
        wait = max(0, self._wait_ends - monotonic())
        target, coalescer = self._target(wait), self._connections.coalescers[self.node]
        response = None
        if coalescer.is_useful and not (self._failure or self._is_stream or self._request.urgency):
            response = await self._together(coalescer, target)
        if response is None:
            response = await self._alone(endpoint, target, wait + self._patience + sending)
            if self._transport.coalesces:
                coalescer.note_offer(response)
        self._transport.agreement.note(response)
        if response.status != 200:
            raise self._refusal(response)
        # A plugin's response may be any bytes, so its decoder would accept a captive portal's page.
        if response.headers.get("content-type", "").startswith("text/html"):
            raise ValueError("a web page")
        self._transport.budget.earn()
        return self._decode(response)

    async def _together(self, coalescer: Coalescer, target: str) -> Response | None:
        request = self._request
        encoded = to_record(request.method, target, request.headers, request.body)
        if encoded is None:
            return None
        root, record = encoded
        member = Member(record, coalescer.loop.create_future())
        try:
            return await coalescer.send(root, member, self._patience)
        finally:
            self._unsettled_attempts += member.may_have_run

    async def _alone(self, endpoint: Endpoint, target: str, silence: float) -> Response:
        request = self._request
        data = endpoint.encode(request.method, target, request.headers, request.body)
        pool = self._connections.streams if self._is_stream else self._connections.calls
        connection = await pool.take(endpoint, self._patience)
        try:
            response = connection.send(data)
            self._unsettled_attempts += 1
            while not response.is_complete:
                await connection.receive(silence)
            return response
        except ssl.SSLError as error:
            # With TLS 1.3, a proxy's refusal of the client's certificate follows the request.
            if re.search("ALERT_.*(CERTIFICATE|UNKNOWN_CA)", error.reason or ""):
                self._unsettled_attempts -= 1
            raise
        finally:
            pool.give_back(endpoint, connection)


class StreamCall(Call[T]):
    """A call that opens a stream of events, which `begin` takes over."""

    def __init__(
        self, transport: Transport, request: Request, begin: Callable[[Events], Awaitable[T]]
    ) -> None:
        super().__init__(transport, request)
        self._begin = begin

    async def _exchange(self, endpoint: Endpoint, sending: float) -> T:
        request = self._request
        assert request.silence, "a stream has a limit on silence"
        data = endpoint.encode(request.method, self._target(0), request.headers, request.body)
        connection = await self._connections.streams.take(endpoint, self._patience)
        try:
            # The limit on silence is too slow for failover.
            async with asyncio.timeout(self._patience + sending):
                response = connection.send(data)
                while response.status != 200 and not response.is_complete:
                    await connection.receive(self._patience + sending)
                if response.status != 200:
                    raise self._refusal(response)
                if not response.headers["content-type"].startswith("text/event-stream"):
                    raise ValueError("not an event stream")
                self._transport.agreement.note(response)
                return await self._begin(Events(connection, request.silence))
        except BaseException:
            connection.close()
            raise


def _connection_error(url: str, error: OSError) -> errors.Error:
    # Its other subclasses report a broken connection.
    if type(error) in (ssl.SSLError, ssl.SSLCertVerificationError):
        return errors.TlsError(f"TLS with {url} failed: {error}")
    reason = str(error) or type(error).__name__
    return errors.Unavailable(f"the connection to {url} failed: {reason}")
