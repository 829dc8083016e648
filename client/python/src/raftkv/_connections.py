"""The part of a client that belongs to one event loop in one process."""

import asyncio
import os

from ._agreement import OTHER_CLUSTER, Agreement
from ._coalescing import Coalescer
from ._errors import Closed, Error
from ._pool import MAX_CALLS, Endpoint, Pool

ELSEWHERE = "other_event_loop"


class Connections:
    def __init__(self, endpoints: list[Endpoint]) -> None:
        self.pid, self.loop = os.getpid(), asyncio.get_running_loop()
        self.turns = asyncio.Semaphore(MAX_CALLS)
        self.open_calls = 0
        self.calls, self.streams = Pool(is_for_streams=False), Pool(is_for_streams=True)
        self.coalescers = [Coalescer(self.calls, endpoint) for endpoint in endpoints]
        self._comparison: asyncio.Task[str | None] | None = None

    @property
    def are_usable(self) -> bool:
        return self.pid == os.getpid() and self.loop is asyncio.get_running_loop()

    def check(self, user: str) -> None:
        if self.pid != os.getpid():
            raise Closed(f"{user} was made before a fork: make one in each process", ELSEWHERE)
        if not self.are_usable:
            raise Closed(f"{user} belongs to another event loop: make one in each", ELSEWHERE)

    async def compare(self, agreement: Agreement, patience: float) -> None:
        """Raises if the endpoints lead to two clusters. Concurrent calls share one comparison."""
        if not self._comparison or self._comparison.done():
            self._comparison = self.loop.create_task(agreement.compare(patience))
        # Unlike a plain await, this passes no cancellation on, in either direction.
        await asyncio.wait([comparison := self._comparison])
        if comparison.cancelled():
            raise Closed("the client is closed")
        if refusal := comparison.result():
            raise Error(refusal, OTHER_CLUSTER)

    def close_idle(self) -> None:
        """A NAT or balancer that has dropped one connection has usually dropped the others too."""
        self.calls.close_idle()
        self.streams.close_idle()

    async def close(self) -> None:
        self.calls.close()
        self.streams.close()
        tasks: list[asyncio.Task[object]] = [self._comparison] if self._comparison else []
        tasks += [task for coalescer in self.coalescers for task in coalescer.tasks]
        for task in tasks:
            task.cancel()
        # The sockets close in the loop's next turn.
        await asyncio.gather(asyncio.sleep(0), *tasks, return_exceptions=True)
