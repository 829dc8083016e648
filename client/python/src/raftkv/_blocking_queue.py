"""The queues of the blocking client. Handlers get threads, so they cannot hold up extensions."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future

from ._blocking import _blocking, _Facade, _wrapping
from ._consumer import AsyncConsumer
from ._errors import InvalidArgument
from ._message import AsyncMessage
from ._queue import AsyncQueue, DeadLetter

_NOT_PLAIN = "handler and on_error must be plain functions: for async ones, use AsyncClient"


class Message(_Facade[AsyncMessage]):
    """A received message. `delivery` counts from 1; after the `last` one it is a dead letter."""

    def __init__(self, inner: AsyncMessage) -> None:
        super().__init__(inner)
        self.id, self.body = inner.id, inner.body
        self.delivery, self.last = inner.delivery, inner.last

    ack = _blocking(AsyncMessage.ack)
    release = _blocking(AsyncMessage.release)
    extend = _blocking(AsyncMessage.extend)
    wait_lost = _blocking(AsyncMessage.wait_lost)

    @property
    def held(self) -> bool:
        """Whether it is still hidden from other receivers, by this machine's monotonic clock."""
        return self._inner.held

    def __repr__(self) -> str:
        return repr(self._inner)


class Consumer(_Facade[AsyncConsumer]):
    """A running consumer. It lasts through outages, until it is stopped or the program ends."""

    wait = _blocking(AsyncConsumer.wait)
    stop = _blocking(AsyncConsumer.stop)

    def __exit__(self, *_: object) -> None:
        self._end(self._inner.stop())


class Queue(_Facade[AsyncQueue]):
    """One queue. Its calls are those of `AsyncQueue`."""

    send = _blocking(AsyncQueue.send)
    receive = _wrapping(AsyncQueue.receive, lambda messages: [Message(one) for one in messages])
    status = _blocking(AsyncQueue.status)
    configure = _blocking(AsyncQueue.configure)
    redrive = _blocking(AsyncQueue.redrive)
    drop_dead = _blocking(AsyncQueue.drop_dead)
    purge = _blocking(AsyncQueue.purge)

    def dead_letters(self) -> Iterator[DeadLetter]:
        """Yields the dead letters, page by page."""
        cursor: dict[str, int] | None = {}
        while cursor is not None:
            letters, cursor = self._run(self._inner._dead_page(cursor))
            yield from letters

    def consume(
        self,
        handler: Callable[[Message], object],
        *,
        concurrency: int = 1,
        visibility: float = 30,
        backoff: float = 1,
        max_backoff: float = 300,
        on_error: Callable[[BaseException, Message | None], object] | None = None,
    ) -> Consumer:
        """Like `AsyncQueue.consume`. Each call of `handler` and `on_error` gets a thread."""
        for function in handler, on_error or handler:
            if not callable(function) or inspect.iscoroutinefunction(function):
                raise InvalidArgument(_NOT_PLAIN)
        starting = self._inner.consume(
            lambda message: _in_thread(handler, Message(message)),
            concurrency=concurrency,
            visibility=visibility,
            backoff=backoff,
            max_backoff=max_backoff,
            on_error=None
            if on_error is None
            else lambda error, message: _in_thread(on_error, error, message and Message(message)),
        )
        return Consumer(self._run(starting))


async def _in_thread(function: Callable[..., object], *arguments: object) -> None:
    """Unlike an executor's, this thread does not hold up the exit once it is abandoned."""
    outcome: Future[BaseException | None] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            is_done = not inspect.isawaitable(function(*arguments))
            outcome.set_result(None if is_done else InvalidArgument(_NOT_PLAIN))
        except BaseException as error:  # noqa: BLE001
            outcome.set_result(error)

    context = contextvars.copy_context()
    threading.Thread(target=context.run, args=[run], name="raftkv handler", daemon=True).start()
    error = await asyncio.wrap_future(outcome)
    if isinstance(error, Exception):
        raise error
    if error is not None:
        # A SystemExit would end the event loop of all clients.
        raise RuntimeError(f"the handler raised {error!r}") from error
