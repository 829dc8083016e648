"""Sends calls at given rates whatever the servers answer, and gives each up after a while. Nothing is retried.

It writes the frames of HTTP/2 (RFC 9113) itself, because a load of many times the capacity has to cost far less than
serving it. It decodes no headers: a call has succeeded if its answer has a body that is no error.
"""

import selectors
import socket
import struct
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import cycle

PATIENCE_SECONDS = 2
CONNECTIONS, STREAMS = 120, 256
TICK_SECONDS = 0.002
# The most calls in one write.
TOGETHER = 32
DATA, HEADERS, RESET, SETTINGS, PING, GO_AWAY, WINDOW = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS, CANCEL = 1, 1, 4, 8
FIRST_DYNAMIC_INDEX, MAX_CONCURRENT_STREAMS = 62, 3
HEAD = struct.Struct(">IBI")


@dataclass(frozen=True)
class Calls:
    # For the connection of that number. Each name and value has fewer than 127 bytes.
    headers: Callable[[int], Mapping[str, str]]
    # All have one length.
    bodies: Sequence[bytes]


@dataclass
class Outcomes:
    """When each call was due, and when it ended."""

    served: list[tuple[float, float]] = field(default_factory=list)
    refused: list[tuple[float, float]] = field(default_factory=list)
    lost: list[tuple[float, float]] = field(default_factory=list)
    # When calls were last due that never found a stream.
    unsent_at: float = 0.0


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return HEAD.pack(len(payload) << 8 | kind, flags, stream) + payload


class Connection:
    def __init__(self, port: int, number: int, calls: Calls, outcomes: Outcomes) -> None:
        self.number, self._outcomes = number, outcomes
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setblocking(False)
        headers = {":method": "POST", ":scheme": "http", ":authority": "127.0.0.1", **calls.headers(number)}
        # The first call puts its headers into the server's table, and the others name them by index.
        self._headers = "".join(f"@{len(name):c}{name}{len(text):c}{text}" for name, text in headers.items()).encode()
        self._indexes = bytes(0x80 | FIRST_DYNAMIC_INDEX + place for place in reversed(range(len(headers))))
        self._unsent = bytearray(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._unsent += frame(SETTINGS, 0, 0) + frame(WINDOW, 0, 0, (1 << 30).to_bytes(4))
        self._unread, self._stream, self._window = b"", 1, 65_535
        self._streams = STREAMS
        self._answered: set[int] = set()
        self.open: dict[int, float] = {}
        self.flush()

    def room(self, body_bytes: int) -> int:
        return max(0, min(self._streams - len(self.open), self._window // body_bytes))

    def call(self, body: bytes, due: float) -> None:
        stream = self._stream
        self._unsent += frame(HEADERS, END_HEADERS, stream, self._headers) + frame(DATA, END_STREAM, stream, body)
        self._headers, self._stream, self._window = self._indexes, stream + 2, self._window - len(body)
        self.open[stream] = due

    def give_up(self, sent_before: float, now: float) -> None:
        while self.open and self.open[stream := next(iter(self.open))] < sent_before:
            self._outcomes.lost.append((self.open.pop(stream), now))
            self._unsent += frame(RESET, 0, stream, CANCEL.to_bytes(4))
        self.flush()

    def flush(self) -> None:
        try:
            del self._unsent[: self.socket.send(self._unsent) if self._unsent else 0]
        except (BlockingIOError, ConnectionError):
            pass  # `receive` finds a broken connection.

    def receive(self, now: float) -> bool:
        """False once the server has ended the connection."""
        try:
            more = self.socket.recv(1 << 16)
        except ConnectionError:
            return False
        data, at = self._unread + more, 0
        while at + HEAD.size <= len(data):
            word, flags, stream = HEAD.unpack_from(data, at)
            kind, start = word & 0xFF, at + HEAD.size
            if start + (word >> 8) > len(data):
                break
            at = start + (word >> 8)
            if kind == DATA and at > start and not data.startswith(b'{"error"', start):
                self._answered.add(stream)
            if kind == RESET or (kind <= HEADERS and flags & END_STREAM):
                if (sent := self.open.pop(stream, None)) is not None:
                    ended = self._outcomes.served if stream in self._answered else self._outcomes.refused
                    (ended if now - sent < PATIENCE_SECONDS else self._outcomes.lost).append((sent, now))
                self._answered.discard(stream)
            elif kind == WINDOW and stream == 0:
                self._window += int.from_bytes(data[start:at])
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self._unsent += frame(kind, ACK, 0, data[start:at] if kind == PING else b"")
                if kind == SETTINGS:
                    settings = dict(struct.iter_unpack(">HI", data[start:at]))
                    self._streams = min(STREAMS, settings.get(MAX_CONCURRENT_STREAMS, self._streams))
            elif kind == GO_AWAY:
                return False
        self._unread = data[at:]
        self.flush()
        return bool(more)


class Generator:
    """A call that finds no free stream waits for `queued_seconds`, behind the earlier ones."""

    def __init__(self, ports: Sequence[int], calls: Calls, queued_seconds: float = 0) -> None:
        self.outcomes, self._queued_seconds = Outcomes(), queued_seconds
        # When calls were due, and how many.
        self._queue: deque[tuple[float, int]] = deque()
        self._ports, self._calls, self._bodies = ports, calls, cycle(calls.bodies)
        self._selector = selectors.DefaultSelector()
        self._connections = deque(map(self._connect, range(CONNECTIONS)))

    def _connect(self, number: int) -> Connection:
        connection = Connection(self._ports[number % len(self._ports)], number, self._calls, self.outcomes)
        self._selector.register(connection.socket, selectors.EVENT_READ, connection)
        return connection

    def close(self) -> None:
        self._selector.close()
        for connection in self._connections:
            connection.socket.close()

    def at_rate(self, rate: float, seconds: float) -> None:
        began, done = time.monotonic(), 0
        while (now := time.monotonic()) < began + seconds:
            due = int((now - began) * rate)
            self._tick(due - done)
            done = due

    def with_callers(self, callers: int, seconds: float) -> None:
        """A closed loop."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self._tick(callers - self._open_calls())

    def drain(self) -> None:
        while self._open_calls():
            self._tick(0)

    def _open_calls(self) -> int:
        return sum(len(connection.open) for connection in self._connections)

    def _send_queued(self) -> None:
        full = 0
        while self._queue and full < CONNECTIONS:
            self._connections.rotate()
            connection, (due, calls) = self._connections[0], self._queue.popleft()
            count = min(calls, TOGETHER, connection.room(len(self._calls.bodies[0])))
            for _ in range(count):
                connection.call(next(self._bodies), due)
            if count < calls:
                self._queue.appendleft((due, calls - count))
            full = 0 if count else full + 1

    def _tick(self, calls: int) -> None:
        now = time.monotonic()
        if calls > 0:
            self._queue.append((now, calls))
        self._send_queued()
        while self._queue and self._queue[0][0] <= now - self._queued_seconds:
            self.outcomes.unsent_at, _ = self._queue.popleft()
        for connection in self._connections:
            connection.give_up(now - PATIENCE_SECONDS, now)
        time.sleep(TICK_SECONDS)
        for key, _ in self._selector.select(0):
            connection, now = key.data, time.monotonic()
            if not connection.receive(now):
                connection.give_up(now, now)
                self._selector.unregister(connection.socket)
                connection.socket.close()
                self._connections[self._connections.index(connection)] = self._connect(connection.number)
