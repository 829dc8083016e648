"""One delivery of a queue's message.

Invariant: its visibility timeout counts from when the command was sent, so it ends here before it
does in the cluster.
"""

import asyncio
import math
import random
from collections.abc import Iterator
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any

from ._errors import MessageLost, PluginError
from ._lock import LOST_AFTER
from ._values import seconds

if TYPE_CHECKING:
    from ._queue import AsyncQueue

# The plugin's failure codes, and its limits.
NO_MESSAGE, OTHER_DELIVERY = 1, 2
MAX_HIDDEN_S = 7 * 86_400
MAX_RECEIVED = 32


def milliseconds(name: str, time: float) -> int:
    return math.ceil(seconds(name, time, 0, MAX_HIDDEN_S) * 1000)


def spread() -> Iterator[float]:
    """Yields random pauses in a growing window, so that few receivers race for each message."""
    window = 0.01
    while True:
        yield random.uniform(0, window)
        window = min(2 * window, 2)


class AsyncMessage:
    """A received message. `delivery` counts from 1; after the `last` one it is a dead letter."""

    def __init__(
        self, queue: "AsyncQueue", fields: dict[str, Any], sent: float, visibility: float
    ) -> None:
        self.id: int = fields["id"]
        self.delivery: int = fields["delivery"]
        self.last: bool = fields.get("last", False)
        self.body: str = fields["body"]
        self._queue, self._hidden_at, self._visibility = queue, sent, visibility
        self._ended = asyncio.Event()
        self._is_settled = self._is_loss_seen = False
        # The latest `ack` or `release` that was asked for, as its op and fields.
        self._settlement: tuple[str, dict[str, int]] | None = None
        # The consumer's task that extends it.
        self._keeping: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"message {self.id} of the queue {self._queue.name!r} (delivery {self.delivery})"

    @property
    def held(self) -> bool:
        """Whether it is still hidden from other receivers, by this machine's monotonic clock."""
        is_held = self._is_held()
        self._is_loss_seen |= not is_held
        return is_held

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until it is no longer held. Returns False if `timeout` is over first."""
        end = math.inf if timeout is None else monotonic() + seconds("timeout", timeout)
        await self._until_lost(end)
        return not self.held

    async def ack(self) -> None:
        """Removes the message. Raises MessageLost if it was delivered again or removed."""
        await self._settle("ack", {})

    async def release(self, delay: float = 0) -> None:
        """Gives the message back, to be delivered again after `delay` seconds."""
        await self._settle("extend", {"visibility_ms": milliseconds("delay", delay)})

    async def extend(self, visibility: float) -> None:
        """Hides the message for `visibility` seconds from now. A consumer does so by itself."""
        await self._extend(visibility, None)

    def _is_held(self) -> bool:
        return not self._ended.is_set() and self._left() > 0

    async def _until_lost(self, end: float) -> None:
        while self._is_held() and monotonic() < end:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(self._left(), end - monotonic())):
                    await self._ended.wait()

    def _left(self) -> float:
        return self._hidden_at + self._visibility * LOST_AFTER - monotonic()

    async def _extend(self, visibility: float, urgency: float | None) -> None:
        sent = monotonic()
        await self._apply("extend", urgency, visibility_ms=milliseconds("visibility", visibility))
        self._hidden_at, self._visibility = sent, visibility

    async def _settle(self, op: str, fields: dict[str, int]) -> None:
        self._settlement = op, fields
        self._ended.set()
        if self._keeping:
            # An extension that is under way must be abandoned first, or it could land later.
            await asyncio.wait([self._keeping])
        await self._apply(op, None, **fields)
        self._is_settled = True

    async def _apply(self, op: str, urgency: float | None, **fields: object) -> None:
        if self._keeping and not urgency:
            # A consumer's message must not expire behind the client's other calls.
            urgency = self._queue._client._transport.timeout
        try:
            await self._queue._apply(op, urgency, id=self.id, delivery=self.delivery, **fields)
        except PluginError as error:
            if error.plugin_code not in (NO_MESSAGE, OTHER_DELIVERY):
                raise
            self._ended.set()
            raise MessageLost(f"{self} was delivered again or removed") from error
