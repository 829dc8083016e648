"""The sessions of a client's writes: one for each `{tag}`, or key without a tag.

Invariants:
- `acked_below` never passes a write whose caller still waits.
- It passes every write that was abandoned before this one began. The shard then refuses those.
- Each process draws its own seed. Equal sessions would make its writes retries of another's.

A *lane* is a further session of a key, for the commands of a lease. These never wait, so they fence
off only the abandoned writes that no outstanding one of their lane precedes.
"""

import asyncio
import hashlib
import itertools
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

_TAG = re.compile(rb"[^{]*\{([^}]+)\}")
# A process id alone can come back, and a server in C may fork without telling Python.
_forks: list[None] = []
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _forks.append(None))


class Ticket:
    """The place of one write in its session."""

    def __init__(self) -> None:
        self.once = ""
        self.has_outcome = False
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
        self._numbers = itertools.count(1)
        self._windows: dict[int, _Window] = {}

    def abandon_all(self) -> None:
        self._windows = {}

    @asynccontextmanager
    async def ticket(self, key: bytes, lane: str) -> AsyncIterator[Ticket]:
        if self._process != (process := (os.getpid(), len(_forks))):
            self._process, self._seed, self._windows = process, os.urandom(16), {}
        tag = _TAG.match(key)
        digest = hashlib.sha256(
            self._seed + f"{lane}:".encode() + (tag[1] if tag else key)
        ).digest()
        session, number, ticket = int.from_bytes(digest[:8]) or 1, next(self._numbers), Ticket()
        windows = self._windows
        window = windows.setdefault(session, _Window())
        cancelled = (earlier for earlier, its in window.outstanding.items() if its.is_cancelled)
        abandoned = 0 if lane else max([window.last_abandoned, *cancelled])
        window.outstanding[number] = ticket
        try:
            while (first := next(iter(window.outstanding))) <= abandoned:
                await window.outstanding[first].ended.wait()
            ticket.once = f"{session}.{number}.{first}"
            yield ticket
        finally:
            del window.outstanding[number]
            if ticket.once and not ticket.has_outcome:
                window.last_abandoned = max(window.last_abandoned, number)
            if not window.outstanding:
                del windows[session]
            ticket.ended.set()
