"""The sessions of a client's writes: one for each `{tag}`, or key without a tag.

Invariants:
- `acked_below` never passes a write whose caller still waits.
- It passes every write that was abandoned before this one began. The shard then refuses those.
- The writes of two copies of a process are not taken for retries of each other.

A clone has the same seed, and nothing tells it so. A sequence number is therefore the write's
count in its high half, and a fresh nonce in its low half. Once one copy has acknowledged a count,
the shard refuses it to the others, which then draw another seed. A client also does that after a
pause, such as a clone's, unless it has abandoned writes to fence off.

A *lane* is a further session of a key, for the commands of a lease. These never wait, so they fence
off only the abandoned writes that no outstanding one of their lane precedes.
"""

import asyncio
import hashlib
import os
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

_TAG = re.compile(rb"[^{]*\{([^}]+)\}")
_PAUSE_S = 1
# How long an abandoned write is fenced off: as long as a node remembers a session.
_FENCED_S = 30 * 60
_MAX_COUNT = 2**32 - 1
# A process id alone can come back, and a server in C may fork without telling Python.
_forks: list[None] = []
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))


class Ticket:
    """The place of one write in its session."""

    def __init__(self) -> None:
        self.once = ""
        self.has_outcome = False
        # Whether the shard has refused its number, which another copy of the process has passed.
        self.is_shared = False
        self.ended = asyncio.Event()
        task = asyncio.current_task()
        assert task, "a call runs in a task"
        self._task, self._cancellations = task, task.cancelling()

    @property
    def is_cancelled(self) -> bool:
        """True already before the task has run again."""
        return self._task.cancelling() > self._cancellations


@dataclass
class _Window:
    outstanding: dict[int, Ticket] = field(default_factory=dict)
    last_abandoned: int = 0


class Sessions:
    """Keeps state only for outstanding writes: all sessions take numbers from one counter."""

    def __init__(self) -> None:
        self._seed = b""
        self._process: tuple[int, int] | None = None
        self._count = 0
        self._keeps_seed_until = 0.0
        self._windows: dict[int, _Window] = {}

    def abandon_all(self) -> None:
        if self._windows:
            self._keep_seed_for(_FENCED_S)
        self._windows = {}

    def _keep_seed_for(self, seconds: float) -> None:
        # The wall clock, because the monotonic one stands still in a saved image.
        self._keeps_seed_until = max(self._keeps_seed_until, time.time() + seconds)

    def _draw_seed(self) -> None:
        self._seed, self._count = os.urandom(16), 0

    @asynccontextmanager
    async def ticket(self, key: bytes, lane: str) -> AsyncIterator[Ticket]:
        if self._process != (process := (os.getpid(), len(_forks))):
            self._process, self._windows, self._keeps_seed_until = process, {}, 0
        has_paused = not self._windows and time.time() >= self._keeps_seed_until
        if has_paused or self._count == _MAX_COUNT:
            self._draw_seed()
        self._keep_seed_for(_PAUSE_S)
        self._count += 1
        seed, tag = self._seed, _TAG.match(key)
        digest = hashlib.sha256(seed + f"{lane}:".encode() + (tag[1] if tag else key)).digest()
        session, number, ticket = int.from_bytes(digest[:8]) or 1, self._count, Ticket()
        windows = self._windows
        window = windows.setdefault(session, _Window())
        cancelled = (earlier for earlier, its in window.outstanding.items() if its.is_cancelled)
        abandoned = 0 if lane else max([window.last_abandoned, *cancelled])
        window.outstanding[number] = ticket
        try:
            while (first := next(iter(window.outstanding))) <= abandoned:
                await window.outstanding[first].ended.wait()
            nonce = int.from_bytes(os.urandom(4))
            ticket.once = f"{session}.{number << 32 | nonce}.{first << 32}"
            yield ticket
        finally:
            del window.outstanding[number]
            if ticket.once and not ticket.has_outcome:
                window.last_abandoned = max(window.last_abandoned, number)
                self._keep_seed_for(_FENCED_S)
            if ticket.is_shared and seed == self._seed:
                self._draw_seed()
            if not window.outstanding:
                del windows[session]
            ticket.ended.set()
