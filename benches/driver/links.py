"""Relays between the nodes of a cluster, which break as those of `tests/src/proxy.rs` do."""

import random
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from threading import Lock, Thread
from typing import Self

POLL_SECONDS, FLAP_SECONDS, LOSS, RESENT_AFTER_SECONDS = 0.02, 2.5, 0.2, (0.2, 0.4)
# The node that dialled, if that is known, and the one that accepted.
Way = tuple[int | None, int]
# Names the node that dialled, from a connection's first bytes.
Source = Callable[[bytes], int | None]


class Links:
    def __init__(self) -> None:
        self.cut: set[Way] = set()
        self.lossy: set[Way] = set()
        # With this time, the cut ways are whole in every second phase.
        self.flapping_since: float | None = None
        # On these ways, a direction of a connection stalls at its first larger packet.
        self.most_bytes: dict[Way, int] = {}
        # What each node can send to all others together. Its connections take turns.
        self.bytes_per_second: float | None = None
        self._free_at: dict[int | None, float] = {}
        self._lock = Lock()
        self._listeners: list[socket.socket] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cut.clear()
        self.most_bytes.clear()
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def relay(self, source: Source, target: int, port: int) -> int:
        """A port that leads to the target's."""
        listener = socket.create_server(("127.0.0.1", 0))
        self._listeners.append(listener)

        def accept() -> None:
            with suppress(OSError):
                while True:
                    Thread(target=serve, args=[listener.accept()[0]], daemon=True).start()

        def serve(near: socket.socket) -> None:
            with near, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
                way = source(near.recv(4096, socket.MSG_PEEK)), target
                back = Thread(target=self._copy, args=[way, target, far, near], daemon=True)
                back.start()
                self._copy(way, way[0], near, far)
                back.join()

        Thread(target=accept, daemon=True).start()
        return int(listener.getsockname()[1])

    def _copy(self, way: Way, sender: int | None, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(1 << 14)) and self._crosses(way, len(data)):
                self._wait_for_turn(sender, len(data))
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def _wait_for_turn(self, sender: int | None, size: int) -> None:
        if rate := self.bytes_per_second:
            with self._lock:
                now = time.monotonic()
                sent = self._free_at[sender] = max(now, self._free_at.get(sender, now)) + size / rate
            time.sleep(sent - now)

    def _crosses(self, way: Way, size: int) -> bool:
        """Waits for a packet, and says whether its connection survives."""
        while size > self.most_bytes.get(way, size):
            time.sleep(POLL_SECONDS)
        while way in self.cut:
            if self.flapping_since and (time.monotonic() - self.flapping_since) // FLAP_SECONDS % 2:
                break
            time.sleep(POLL_SECONDS)
        waits = list(RESENT_AFTER_SECONDS)
        while way in self.lossy and random.random() < LOSS:
            if not waits:
                return False
            time.sleep(waits.pop(0))
        return True
