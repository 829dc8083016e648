"""A connection pool that survives cancellation.

httpx's own pool loses a slot for good when a request is cancelled just after connecting. Here each
connection is an httpx transport of its own, and is reused only after a complete response.
"""

import ssl
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable

import httpx

MAX_IDLE_PER_NODE = 32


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
