"""The blocking client: the asyncio client, run on one background thread for each process."""

import asyncio
import copy
import functools
import os
import ssl
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from ._client import AsyncClient
from ._config import Tls
from ._errors import Closed
from ._lock import AsyncLock
from ._values import Data, Entry, Event
from ._watch import AsyncWatch

P = ParamSpec("P")
Inner = TypeVar("Inner")
T = TypeVar("T")
U = TypeVar("U")

# By process id, because a thread does not survive a fork.
_loops: dict[int, asyncio.AbstractEventLoop] = {}


def _loop(pid: int) -> asyncio.AbstractEventLoop:
    if pid not in _loops:
        loop = asyncio.new_event_loop()
        if _loops.setdefault(pid, loop) is loop:
            threading.Thread(target=loop.run_forever, name="raftkv", daemon=True).start()
        else:
            loop.close()
    return _loops[pid]


class _Facade(Generic[Inner]):
    def __init__(self, inner: Inner) -> None:
        self._inner, self._pid = inner, os.getpid()

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        if self._pid != os.getpid():
            work.close()
            raise Closed("the client was made before a fork: make one in each process")
        future = asyncio.run_coroutine_threadsafe(work, _loop(self._pid))
        try:
            return future.result()
        finally:
            # Stops the call after a KeyboardInterrupt.
            future.cancel()

    def __enter__(self) -> Self:
        return self


def _wrapping(
    method: Callable[Concatenate[Inner, P], Coroutine[Any, Any, T]], wrap: Callable[[T], U]
) -> Callable[Concatenate[_Facade[Inner], P], U]:
    """Makes a blocking method with the parameters and the docstring of an async one."""

    @functools.wraps(method)
    def call(self: _Facade[Inner], /, *args: P.args, **kwargs: P.kwargs) -> U:
        return wrap(self._run(method(self._inner, *args, **kwargs)))

    return call


def _blocking(
    method: Callable[Concatenate[Inner, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[_Facade[Inner], P], T]:
    return _wrapping(method, lambda result: result)


class Watch(_Facade[AsyncWatch]):
    """An iterator over batches of events, for one reader. Any thread may close it."""

    next = _blocking(AsyncWatch.next)
    close = _blocking(AsyncWatch.close)

    @property
    def token(self) -> str:
        """The position after the batches that were handed out, for `resume`."""
        return self._inner.token

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> list[Event]:
        try:
            return self._run(anext(self._inner))
        except StopAsyncIteration:
            raise StopIteration from None

    def __exit__(self, *_: object) -> None:
        self.close()


class Lock(_Facade[AsyncLock]):
    """A held lock. The background thread renews its lease until it is released or lost."""

    wait_lost = _blocking(AsyncLock.wait_lost)
    release = _blocking(AsyncLock.release)

    @property
    def token(self) -> int:
        """The fencing token: higher than that of every earlier holder."""
        return self._inner.token

    @property
    def held(self) -> bool:
        """Whether the lease still holds, by this machine's monotonic clock."""
        return self._inner.held

    def __exit__(self, *_: object) -> None:
        self.release()


class Client(_Facade[AsyncClient]):
    """A blocking client that threads can share. Its arguments and calls are `AsyncClient`'s."""

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        timeout: float = 10,
        token: str | None = None,
        tls: Tls | ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(AsyncClient(endpoints, timeout=timeout, token=token, tls=tls))

    get = _blocking(AsyncClient.get)
    get_entry = _blocking(AsyncClient.get_entry)
    put = _blocking(AsyncClient.put)
    delete = _blocking(AsyncClient.delete)
    increment = _blocking(AsyncClient.increment)
    atomic = _blocking(AsyncClient.atomic)
    apply = _blocking(AsyncClient.apply)
    query = _blocking(AsyncClient.query)
    wait = _blocking(AsyncClient.wait)
    watch = _wrapping(AsyncClient.watch, Watch)
    list_and_watch = _wrapping(AsyncClient.list_and_watch, lambda both: (both[0], Watch(both[1])))
    lock = _wrapping(AsyncClient.lock, Lock)
    close = _blocking(AsyncClient.close)

    def keyspace(self, name: str) -> Self:
        """Returns a client of another keyspace. It shares the connections, and so `close`."""
        other = copy.copy(self)
        other._inner = self._inner.keyspace(name)
        return other

    def scan(
        self, prefix: Data = b"", *, page_size: int = 1000, stale: bool = False
    ) -> Iterator[Entry]:
        """Yields the entries with a prefix in key order. Each page is a snapshot per shard."""
        cursor: str | None = ""
        while cursor is not None:
            entries, cursor = self._run(self._inner._page(prefix, cursor, page_size, stale))
            yield from entries

    def __exit__(self, *_: object) -> None:
        self.close()
