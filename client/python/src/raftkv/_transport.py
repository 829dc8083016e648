"""Connections, failover and retries.

Invariants:
- All attempts of a write carry one Idempotency-Key.
- Once an attempt may have been applied, only the state machine's own answer settles the write.
  Any other end is OutcomeUnknown.
"""

import asyncio
import random
import ssl
import uuid
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import nullcontext
from dataclasses import dataclass, field
from time import monotonic
from typing import Generic, TypeVar

import httpx

from . import _errors as errors
from ._config import Tls, authorization, endpoint_urls, tls_context
from ._pool import Pool
from ._values import duration, seconds

T = TypeVar("T")

# Together they stay below the common limit of 1,024 open files.
MAX_CALLS = 64
MAX_STREAMS = 512
# Well within the 30 minutes for which a node remembers an Idempotency-Key.
MAX_TIMEOUT_S = 1200
FIRST_PATIENCE_S = 2.0

_SETTLED = (
    errors.VersionMismatch,
    errors.ConditionFailed,
    errors.PluginError,
    errors.AnswerNotKept,
)
_AMBIGUOUS = ("bad_response", "internal", "outcome_unknown")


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
        self.turns = asyncio.Semaphore(MAX_CALLS)
        headers, context = authorization(token), tls_context(Tls() if tls is None else tls)

        def pool(size: int | None) -> httpx.AsyncClient:
            return httpx.AsyncClient(
                headers=headers, transport=Pool(context, size), trust_env=False
            )

        self.calls, self.streams = pool(None), pool(MAX_STREAMS)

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
        try:
            # A lock that cannot be released expires.
            await asyncio.gather(*(close() for close in self.closers), return_exceptions=True)
        finally:
            self.is_closed = True
            await self.calls.aclose()
            await self.streams.aclose()


class Call(Generic[T]):
    """One request with all its attempts. `read` takes over a successful response."""

    def __init__(
        self, transport: Transport, request: Request, read: Callable[[httpx.Response], Awaitable[T]]
    ) -> None:
        self._transport, self._request, self._read = transport, request, read
        self.node = transport.preferred
        self._is_stream = request.wait is not None or request.silence is not None
        self._once = {"idempotency-key": str(uuid.uuid4())} if request.is_write else {}
        self._timeout = min(transport.timeout, request.urgency or transport.timeout)
        self._patience = min(FIRST_PATIENCE_S, self._timeout / 3)
        self._wait_ends = monotonic() + (request.wait or 0)
        self._retry_after: int | None = None
        self._unsettled_attempts = 0
        self._failure: errors.Error = errors.Unavailable("no node has answered")

    async def run(self) -> T:
        skips_queue = self._is_stream or self._request.urgency
        limit = self._timeout + (self._request.wait or 0)
        try:
            async with (
                asyncio.timeout(limit),
                nullcontext() if skips_queue else self._transport.turns,
            ):
                return await self._retry()
        except _SETTLED:
            raise
        except errors.Error as final:
            error = final
        except TimeoutError:
            last = self._failure
            kind = type(last) if isinstance(last, errors.TRANSIENT) else errors.Unavailable
            error = kind(f"gave up after {limit:g} s: {last}", last.code)
        if self._request.is_write and self._unsettled_attempts:
            raise errors.OutcomeUnknown(f"the write may have taken effect: {error}") from error
        raise error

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
        pool = self._transport.streams if self._is_stream else self._transport.calls
        request = self._build(pool, url)
        try:
            # A watch's read timeout is its long limit on silence, which is too slow for failover.
            async with asyncio.timeout(self._patience if self._request.silence else None):
                return await self._receive(await pool.send(request, stream=True))
        except errors.Error:
            raise
        except httpx.PoolTimeout:
            message = f"the client has {MAX_STREAMS} open watches and waiting queries: close some"
            raise errors.ResourceExhausted(message) from None
        except (httpx.TimeoutException, TimeoutError):
            self._patience *= 2
            raise errors.Unavailable(f"{url} did not answer in time") from None
        except (httpx.RequestError, OSError) as error:
            raise _connection_error(url, error) from None
        except errors.MALFORMED:
            raise errors.Error(f"{url} does not answer as a RaftKV node", "bad_response") from None

    def _build(self, pool: httpx.AsyncClient, url: str) -> httpx.Request:
        request, wait = self._request, max(0, self._wait_ends - monotonic())
        fields = request.query | ({} if request.wait is None else {"wait": duration(wait)})
        query = "&".join(f"{name}={value}" for name, value in fields.items())
        silence = request.silence or wait + self._patience
        try:
            return pool.build_request(
                request.method,
                url + request.path + (query and f"?{query}"),
                headers=request.headers | self._once,
                content=request.body,
                timeout=httpx.Timeout(self._patience, read=silence),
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
                return await self._read(response)
            error = errors.parse_error(await response.aread(), response.status_code)
            if error.code not in _AMBIGUOUS:
                self._unsettled_attempts -= 1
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
