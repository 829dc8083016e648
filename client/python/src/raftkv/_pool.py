"""The endpoints of a client, and its busy and idle connections to them."""

import asyncio
import ssl
from collections import defaultdict
from typing import Any
from urllib.parse import urlsplit

from ._errors import Closed, ResourceExhausted
from ._http import Connection

# Together they stay below the common limit of 1,024 open files.
MAX_CALLS = 64
MAX_STREAMS = 512
MAX_IDLE_PER_NODE = 32
READ_BYTES = 256 << 10
# The delay before the next address of a name is tried too (RFC 8305).
NEXT_ADDRESS_S = 0.25


class Endpoint:
    def __init__(self, url: str, headers: dict[str, str], context: ssl.SSLContext) -> None:
        parts = urlsplit(url)
        self.url, self._context = url, context if parts.scheme == "https" else None
        self._address = parts.hostname or "", parts.port or (443 if self._context else 80)
        self._prefix = parts.path
        headers = {"host": parts.netloc, "user-agent": "raftkv-python"} | headers
        self._headers = "".join(f"{name}: {value}\r\n" for name, value in headers.items())

    def add_header(self, name: str, value: str) -> None:
        self._headers += f"{name}: {value}\r\n"

    def encode(self, method: str, target: str, headers: dict[str, str], body: bytes) -> bytes:
        head = f"{method} {self._prefix}{target} HTTP/1.1\r\n{self._headers}"
        for name, value in headers.items():
            # A cursor is the peer's own text.
            if not value.isprintable():
                raise ValueError(f"{name} has a control character")
            head += f"{name}: {value}\r\n"
        if method != "GET":
            head += f"content-length: {len(body)}\r\n"
        return f"{head}\r\n".encode() + body

    async def connect(self, connection: Connection) -> None:
        loop = asyncio.get_running_loop()
        options: dict[str, Any] = {"ssl": self._context}
        # uvloop lacks this option.
        if isinstance(loop, asyncio.BaseEventLoop):
            options["happy_eyeballs_delay"] = NEXT_ADDRESS_S
        if self._context:
            self._context.set_alpn_protocols(["http/1.1"])
        await loop.create_connection(lambda: connection, *self._address, **options)


class Pool:
    """A connection is busy from `take` until it is given back or closes."""

    def __init__(self, *, is_for_streams: bool) -> None:
        self._size = MAX_STREAMS if is_for_streams else None
        # The connections share it, since each parses its bytes as soon as it has read them.
        self._buffer = memoryview(bytearray(READ_BYTES))
        self.is_closed = False
        self.busy: set[Connection] = set()
        self._idle: dict[Endpoint, list[Connection]] = defaultdict(list)

    async def take(self, endpoint: Endpoint, patience: float) -> Connection:
        if self.is_closed:
            raise Closed("the client is closed")
        if len(self.busy) == self._size:
            raise ResourceExhausted(
                f"the client has {self._size} open watches and waiting queries: close some"
            )
        idle = self._idle[endpoint]
        while idle:
            if not (connection := idle.pop()).is_expired:
                self.busy.add(connection)
                return connection
            connection.close()
        connection = Connection(self._buffer, self._forget)
        self.busy.add(connection)
        try:
            async with asyncio.timeout(patience):
                await endpoint.connect(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def give_back(self, endpoint: Endpoint, connection: Connection) -> None:
        idle = self._idle[endpoint]
        if len(idle) < MAX_IDLE_PER_NODE and connection.rest():
            self.busy.remove(connection)
            idle.append(connection)
        else:
            connection.close()

    def close_idle(self) -> None:
        for idle in self._idle.values():
            while idle:
                idle.pop().close()

    def close(self) -> None:
        self.is_closed = True
        self.close_idle()
        while self.busy:
            self.busy.pop().close()

    def _forget(self, connection: Connection) -> None:
        self.busy.discard(connection)
        for idle in self._idle.values():
            if connection in idle:
                idle.remove(connection)
