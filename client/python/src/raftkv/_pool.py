"""A connection pool that survives cancellation.

httpx's own pool loses a slot for good when a request is cancelled just after connecting. Here each
connection is an httpx transport of its own, and is reused only after a complete response.
"""

import asyncio
import os
import ssl
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable

import httpx

from ._errors import Closed

# Together they stay below the common limit of 1,024 open files.
MAX_CALLS = 64
MAX_STREAMS = 512
MAX_IDLE_PER_NODE = 32
ELSEWHERE = "other_event_loop"


class Connections:
    """A client's connections. They belong to one event loop in one process."""

    def __init__(self, headers: dict[str, str], context: ssl.SSLContext) -> None:
        self.pid, self.loop = os.getpid(), asyncio.get_running_loop()
        self.turns = asyncio.Semaphore(MAX_CALLS)
        self.open_calls = 0
        self._pools = Pool(context, None), Pool(context, MAX_STREAMS)
        self.calls, self.streams = (
            httpx.AsyncClient(headers=headers, transport=pool, trust_env=False)
            for pool in self._pools
        )

    @property
    def are_usable(self) -> bool:
        return self.pid == os.getpid() and self.loop is asyncio.get_running_loop()

    def check(self, user: str) -> None:
        if self.pid != os.getpid():
            raise Closed(f"{user} was made before a fork: make one in each process", ELSEWHERE)
        if not self.are_usable:
            raise Closed(f"{user} belongs to another event loop: make one in each", ELSEWHERE)

    async def close_idle(self) -> None:
        """A NAT or balancer that has dropped one connection has usually dropped the others too."""
        for connection in [idle for pool in self._pools for idle in pool.take_idle()]:
            await connection.aclose()


class Pool(httpx.AsyncBaseTransport):
    """Raises PoolTimeout at once while `size` connections are busy."""

    def __init__(self, context: ssl.SSLContext, size: int | None) -> None:
        self._context, self._size = context, size
        self._busy: set[httpx.AsyncHTTPTransport] = set()
        self._idle: dict[bytes, list[httpx.AsyncHTTPTransport]] = defaultdict(list)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        if len(self._busy) == self._size:
            raise httpx.PoolTimeout("all connections are busy")
        idle = self._idle[request.url.netloc]
        connection = idle.pop() if idle else httpx.AsyncHTTPTransport(verify=self._context)
        self._busy.add(connection)

        async def give_back(is_reusable: bool) -> None:
            is_ours = connection in self._busy
            self._busy.discard(connection)
            if is_ours and is_reusable and len(idle) < MAX_IDLE_PER_NODE:
                idle.append(connection)
            else:
                await connection.aclose()

        try:
            response = await connection.handle_async_request(request)
        except BaseException:
            await give_back(False)
            raise
        assert isinstance(response.stream, httpx.AsyncByteStream), "the transport is async"
        response.stream = _Body(response.stream, give_back)
        return response

    def take_idle(self) -> list[httpx.AsyncHTTPTransport]:
        return [idle.pop() for idle in self._idle.values() for _ in range(len(idle))]

    async def aclose(self) -> None:
        connections = self._busy.union(*self._idle.values())
        self._busy.clear()
        self._idle.clear()
        for connection in connections:
            await connection.aclose()


class _Body(httpx.AsyncByteStream):
    def __init__(
        self, stream: httpx.AsyncByteStream, give_back: Callable[[bool], Awaitable[None]]
    ) -> None:
        self._stream, self._give_back = stream, give_back
        self._is_complete = False

    async def __aiter__(self) -> AsyncIterator[bytes]:
        async for chunk in self._stream:
            yield chunk
        self._is_complete = True

    async def aclose(self) -> None:
        is_reusable = False
        try:
            await self._stream.aclose()
            is_reusable = self._is_complete
        finally:
            await self._give_back(is_reusable)
