"""The part of a client that belongs to one event loop in one process."""

import asyncio
import os
from collections.abc import Coroutine

from ._coalescing import Coalescer
from ._errors import Closed
from ._pool import MAX_CALLS, Endpoint, Pool

ELSEWHERE = "other_event_loop"


class Connections:
    def __init__(self, endpoints: list[Endpoint]) -> None:
        self.pid, self.loop = os.getpid(), asyncio.get_running_loop()
        self.turns = asyncio.Semaphore(MAX_CALLS)
        self.open_calls = 0
        self.calls, self.streams = Pool(is_for_streams=False), Pool(is_for_streams=True)
        self.coalescers = [Coalescer(self.calls, endpoint) for endpoint in endpoints]
        self._aside: set[asyncio.Task[None]] = set()

    @property
    def are_usable(self) -> bool:
        return self.pid == os.getpid() and self.loop is asyncio.get_running_loop()

    def check(self, user: str) -> None:
        if self.pid != os.getpid():
            raise Closed(f"{user} was made before a fork: make one in each process", ELSEWHERE)
        if not self.are_usable:
            raise Closed(f"{user} belongs to another event loop: make one in each", ELSEWHERE)

    def run_aside(self, work: Coroutine[None, None, None]) -> None:
        """Runs work that no call waits for, until it ends or the client closes."""
        task = self.loop.create_task(work)
        self._aside.add(task)
        task.add_done_callback(self._aside.discard)

    def close_idle(self) -> None:
        """A NAT or balancer that has dropped one connection has usually dropped the others too."""
        self.calls.close_idle()
        self.streams.close_idle()

    async def close(self) -> None:
        self.calls.close()
        self.streams.close()
        tasks = [task for coalescer in self.coalescers for task in coalescer.tasks]
        tasks += self._aside
        for task in tasks:
            task.cancel()
        # The sockets close in the loop's next turn.
        await asyncio.gather(asyncio.sleep(0), *tasks, return_exceptions=True)
