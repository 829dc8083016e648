"""Runs a handler for the messages of a queue.

Invariants:
- Each delivery counts towards the queue's limit. So a consumer receives only for idle handlers,
  and a stop handles the messages of a receive that is under way.
- A message is acknowledged or given back only after its handler has ended.
"""

import asyncio
import inspect
import math
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Any, Self

from ._errors import AnswerNotKept, Error, MessageLost, PluginError
from ._lock import RENEWED_AFTER
from ._message import MAX_RECEIVED, AsyncMessage, spread
from ._outage import Outage, is_fault, log, may_pass, pauses
from ._values import seconds

if TYPE_CHECKING:
    from ._queue import AsyncQueue

# The consumer whose handler or `on_error` is running.
_inside: ContextVar[object] = ContextVar("consumer", default=None)


@dataclass(frozen=True)
class Settings:
    handler: Callable[[AsyncMessage], object]
    on_error: Callable[[BaseException, AsyncMessage | None], object] | None
    concurrency: int
    visibility: float
    backoff: float
    max_backoff: float


class AsyncConsumer:
    """A running consumer. It lasts through outages, until it is stopped."""

    def __init__(self, queue: "AsyncQueue", settings: Settings) -> None:
        self._queue, self._settings = queue, settings
        self._stopping = asyncio.Event()
        self._jobs: set[asyncio.Task[None]] = set()
        self._is_abandoned = False
        self._failure: Exception | None = None
        self._running = asyncio.create_task(self._run())
        closers = queue._client._transport.closers
        closers.add(self._abandon)
        self._running.add_done_callback(lambda _: closers.discard(self._abandon))

    async def wait(self) -> None:
        """Waits until it has stopped. Raises the error that ended it, such as a missing role."""
        await asyncio.wait([self._running])
        if self._failure:
            raise self._failure

    async def stop(self, timeout: float | None = None) -> None:
        """Stops receiving, and waits for the handlers, unless one of them calls it.

        After `timeout` seconds they lose their messages, and asyncio handlers are cancelled.
        """
        limit = None if timeout is None else seconds("timeout", timeout)
        self._stopping.set()
        if _inside.get() is not self:
            try:
                await asyncio.wait([self._running], timeout=limit)
            finally:
                await self._abandon()

    async def _abandon(self) -> None:
        self._stopping.set()
        self._is_abandoned = True
        tasks = [self._running, *self._jobs]
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    async def _run(self) -> None:
        _inside.set(self)
        try:
            await self._receive()
        except Exception as error:  # noqa: BLE001
            self._failure = error
            self._stopping.set()
            await self._report(error, None)
        if self._jobs:
            await asyncio.wait(self._jobs)

    async def _receive(self) -> None:
        settings, backoff = self._settings, spread()
        while not self._stopping.is_set():
            if not (idle := settings.concurrency - len(self._jobs)):
                await asyncio.wait(self._jobs, return_when=asyncio.FIRST_COMPLETED)
                continue
            try:
                messages = await self._queue._take(min(idle, MAX_RECEIVED), settings.visibility)
                if not messages:
                    await _race(self._rest(next(backoff)), self._stopping.wait())
            except Error as error:
                if not (may_pass(error) or isinstance(error, AnswerNotKept | PluginError)):
                    raise
                await self._report(error, None)
                await _race(asyncio.sleep(next(backoff)), self._stopping.wait())
                continue
            for message in messages:
                backoff = spread()
                await self._start(message)

    async def _rest(self, pause: float) -> None:
        await asyncio.sleep(pause)
        await self._queue._until_ready(math.inf)

    async def _start(self, message: AsyncMessage) -> None:
        # A last redelivery runs alone, so that a message which kills the process takes no other
        # to the dead letters. The waits are bounded, so that a hung handler holds up no other.
        is_alone = message.last and message.delivery > 1
        job = asyncio.create_task(self._work(message, set(self._jobs) if is_alone else set()))
        self._jobs.add(job)
        job.add_done_callback(self._jobs.discard)
        if is_alone:
            await asyncio.wait([job], timeout=2 * self._settings.visibility)

    async def _work(self, message: AsyncMessage, earlier: set[asyncio.Task[None]]) -> None:
        settings = self._settings
        try:
            if self._until_extension(message) <= 0:
                # The receive was slow, so the handler begins after an extension.
                await self._persist(lambda: message.extend(settings.visibility))
            failure = await self._handle(message, earlier)
            if failure is not None:
                await self._report(failure, message)
            # An abandoned handler may have caught its cancellation.
            if message._is_settled or self._is_abandoned:
                return
            if settlement := message._settlement:
                await self._persist(lambda: message._settle(*settlement))
            elif failure is None:
                await self._persist(message.ack)
            else:
                doubled = settings.backoff * 2 ** min(message.delivery - 1, 64)
                delay = 0 if message.last else min(doubled, settings.max_backoff)
                await self._persist(lambda: message.release(delay))
        except Error as error:
            await self._report(error, message)

    async def _handle(
        self, message: AsyncMessage, earlier: set[asyncio.Task[None]]
    ) -> BaseException | None:
        message._keeping = asyncio.create_task(self._keep(message))
        try:
            if earlier:
                await asyncio.wait(earlier, timeout=self._settings.visibility)
            if not message.held:
                return MessageLost(f"{message} was lost before its handler began")
            await _finish(self._settings.handler(message))
            if message._is_loss_seen and not message._settlement:
                return MessageLost(f"{message} was lost, so its handler may have stopped early")
            return None
        except (Exception, asyncio.CancelledError) as error:
            # Only a cancellation of this task is not the handler's own failure.
            task = asyncio.current_task()
            if isinstance(error, asyncio.CancelledError) and task and task.cancelling():
                raise
            return error
        finally:
            message._ended.set()
            await asyncio.wait([message._keeping])

    def _until_extension(self, message: AsyncMessage) -> float:
        return message._hidden_at + self._settings.visibility * RENEWED_AFTER - monotonic()

    async def _keep(self, message: AsyncMessage) -> None:
        await _race(self._extend(message), message._until_lost(math.inf))
        message._ended.set()

    async def _extend(self, message: AsyncMessage) -> None:
        visibility, backoff = self._settings.visibility, pauses()
        while message._is_held():
            await asyncio.sleep(
                max(self._until_extension(message), min(next(backoff), visibility / 10))
            )
            with suppress(Error):
                await message._extend(visibility, visibility / 2)

    async def _persist(self, command: Callable[[], Awaitable[None]]) -> None:
        """Repeats a command through an outage, until the consumer stops."""
        outage = Outage(f"a command of the queue {self._queue.name!r}")
        for pause in spread():
            try:
                return await command()
            except Error as error:
                # A fault may be this message's own, and would hold its handler's place for ever.
                if not may_pass(error) or is_fault(error) or self._stopping.is_set():
                    raise
                outage.report(error)
            await asyncio.sleep(pause)

    async def _report(self, error: BaseException, message: AsyncMessage | None) -> None:
        if on_error := self._settings.on_error:
            try:
                return await _finish(on_error(error, message))
            except Exception:  # noqa: BLE001
                log.exception("on_error failed")
        subject = message or f"receiving from the queue {self._queue.name!r}"
        log.error("%s failed: %s", subject, error, exc_info=error if message else None)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()


async def _finish(result: object) -> None:
    if inspect.isawaitable(result):
        await result


async def _race(*work: Coroutine[Any, Any, object]) -> None:
    """Ends as the first to end does, and cancels the others."""
    tasks = [asyncio.create_task(one) for one in work]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
