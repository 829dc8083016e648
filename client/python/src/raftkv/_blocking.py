"""The blocking client: the asyncio client, run on one background thread for each process."""

import asyncio
import copy
import functools
import os
import ssl
import sys
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import CancelledError
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Generic,
    Literal,
    ParamSpec,
    Self,
    TypeVar,
    cast,
    overload,
)

from ._batch import Batch, Result
from ._client import AsyncClient
from ._config import Tls
from ._errors import Closed
from ._live import AsyncSubscription, Query
from ._lock import AsyncLock
from ._objects import AsyncObjects, AsyncObjectWatch, Handle, ObjectEvent, Proxy
from ._transaction import Draft, Transaction
from ._update import ATTEMPTS, Update
from ._values import Data, Entry, Event, Json
from ._watch import AsyncWatch
from ._workflows import AsyncWorkflows, Run, RunStatus

if TYPE_CHECKING:
    from ._blocking_queue import Queue

P = ParamSpec("P")
Inner = TypeVar("Inner")
Source = TypeVar("Source", bound=AsyncWatch | AsyncObjectWatch[Any] | AsyncSubscription[Any])
T = TypeVar("T")
U = TypeVar("U")
H = TypeVar("H", bound=Handle)
S = TypeVar("S", bound=Handle)
E = TypeVar("E")
Calls = TypeVar("Calls", bound=Sequence[Any])

# By process id, because a thread does not survive a fork.
_loops: dict[int, asyncio.AbstractEventLoop] = {}


class _LoopThread(threading.Thread):
    pass


def _can_wait() -> bool:
    """False in a finalizer that runs after the loop's thread has stopped, or on that thread."""
    return not sys.is_finalizing() and not isinstance(threading.current_thread(), _LoopThread)


def _loop(pid: int) -> asyncio.AbstractEventLoop:
    if pid not in _loops:
        loop = asyncio.new_event_loop()
        if _loops.setdefault(pid, loop) is loop:
            _LoopThread(target=loop.run_forever, name="raftkv", daemon=True).start()
        else:
            loop.close()
    return _loops[pid]


class _Job(Generic[T]):
    """Runs a coroutine on the loop's thread, for less CPU than `run_coroutine_threadsafe`."""

    def __init__(self, work: Coroutine[Any, Any, T], loop: asyncio.AbstractEventLoop) -> None:
        self._work, self._loop = work, loop
        self._running = threading.Lock()
        self._task: asyncio.Task[None] | None = None
        self._errors: list[BaseException] = []

    def run(self) -> T:
        self._running.acquire()
        try:
            self._loop.call_soon_threadsafe(self._start)
            self._running.acquire()
        except BaseException:
            # Stops the call after a KeyboardInterrupt.
            self._loop.call_soon_threadsafe(self._cancel)
            raise
        if self._errors:
            raise self._errors.pop()
        return self._result

    def _start(self) -> None:
        self._task = self._loop.create_task(self._main())

    async def _main(self) -> None:
        try:
            self._result: T = await self._work
        except asyncio.CancelledError:
            self._errors.append(CancelledError())
        except BaseException as error:  # noqa: BLE001 (the caller's thread raises it)
            self._errors.append(error)
        self._running.release()

    def _cancel(self) -> None:
        if self._task:
            self._task.cancel()
            self._task.add_done_callback(lambda _: self._work.close())


class _Facade(Generic[Inner]):
    def __init__(self, inner: Inner) -> None:
        self._inner, self._pid = inner, os.getpid()

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        if self._pid != os.getpid():
            work.close()
            raise Closed("the client was made before a fork: make one in each process")
        if not _can_wait():
            work.close()
            raise Closed("the client cannot be called from this finalizer: use `with` or atexit")
        return _Job(work, _loop(self._pid)).run()

    def _end(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs a clean-up, which a finalizer may ask for."""
        if _can_wait():
            self._run(work)
        elif sys.is_finalizing() or self._pid != os.getpid():
            work.close()
        else:
            asyncio.run_coroutine_threadsafe(work, _loop(self._pid))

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


def _ending(
    method: Callable[[Inner], Coroutine[Any, Any, None]],
) -> Callable[[_Facade[Inner]], None]:
    @functools.wraps(method)
    def call(self: _Facade[Inner], /) -> None:
        self._end(method(self._inner))

    return call


class _Stream(_Facade[Source], Generic[Source, T]):
    def close(self) -> None:
        """Frees the connection, and ends an iteration that is waiting."""
        self._end(self._inner.close())

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            return cast("T", self._run(self._inner.__anext__()))
        except StopAsyncIteration:
            raise StopIteration from None

    def __exit__(self, *_: object) -> None:
        self.close()


class Watch(_Stream[AsyncWatch, list[Event]]):
    """An iterator over batches of events, for one reader. Any thread may close it."""

    next = _blocking(AsyncWatch.next)

    @property
    def token(self) -> str:
        """The position after the batches that were handed out, for `resume`."""
        return self._inner.token


class Lock(_Facade[AsyncLock]):
    """A held lock. The background thread renews its lease until it is released or lost."""

    wait_lost = _blocking(AsyncLock.wait_lost)
    release = _ending(AsyncLock.release)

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


class Object(Proxy[Any]):
    """An object, each of whose attributes is a method that takes its arguments by name."""


class Stub(Handle):
    """The base of a generated class."""

    def _call(self, typed: Callable[..., T], method: str, arguments: Json) -> T:
        result: T = self._restore(typed, self._send(method, arguments))
        return result


class ObjectWatch(_Stream[AsyncObjectWatch[E], ObjectEvent[E]]):
    """An iterator over the events of objects, for one reader. Any thread may close it."""

    def next(self, timeout: float | None = None) -> ObjectEvent[E]:
        """Waits for an event. Raises TimeoutError after `timeout` seconds, and loses nothing."""
        return self._run(self._inner.next(timeout))

    @property
    def token(self) -> str:
        """A position for `resume`. It may be before the last events, but skips none."""
        return self._inner.token


class Subscription(_Stream[AsyncSubscription[T], T]):
    """An iterator over the results of a query, for one reader. Any thread may close it."""

    def next(self, timeout: float | None = None) -> T:
        """Waits for a new result. Raises the query's error, or TimeoutError after `timeout`."""
        return self._run(self._inner.next(timeout))

    @property
    def ended(self) -> bool:
        """Whether it is closed or has failed for good. After any other error, results go on."""
        return self._inner.ended

    def follow_restores(self) -> Self:
        """Makes it outlast a deleted keyspace, and go on with the next one of that name."""
        self._inner.follow_restores()
        return self


class Workflows(_Facade[AsyncWorkflows]):
    """The runs of a keyspace. Its calls are those of `AsyncWorkflows`."""

    show = _blocking(AsyncWorkflows.show)
    wait = _blocking(AsyncWorkflows.wait)
    cancel = _blocking(AsyncWorkflows.cancel)
    retry = _blocking(AsyncWorkflows.retry)
    retry_held = _blocking(AsyncWorkflows.retry_held)

    def list(
        self,
        prefix: str = "",
        *,
        type: str | None = None,
        status: RunStatus | Literal["held"] | None = None,
        page_size: int = 1000,
    ) -> Iterator[Run]:
        """Yields the runs of the objects with a prefix, page by page."""
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = self._run(
                self._inner._page(prefix, cursor, page_size, type=type, status=status)
            )
            yield from runs


class Objects(Generic[H, E]):
    """The objects of a keyspace. Its calls are those of `AsyncObjects`."""

    def __init__(self, client: _Facade[Any], inner: AsyncObjects[H, E]) -> None:
        self._client, self._inner = client, inner

    def __getitem__(self, key: str) -> H:
        return self._inner._handle(key, self.call)

    def __iter__(self) -> Iterator[str]:
        return self.keys()

    def __contains__(self, key: str) -> bool:
        return self.show(key, limit=1) is not None

    def stale(self) -> "Objects[H, E]":
        """Returns a view for queries, which any replica may answer with an earlier state."""
        return Objects(self._client, self._inner.stale())

    def of_type(self, name: str) -> "Objects[Object, Any]":
        """Returns the objects of another of the plugin's types."""
        return Objects(self._client, self._inner.of_type(name).typed(Object))

    def typed(self, stub: type[S], events: object = Any) -> "Objects[S, Any]":
        """Returns a view with the types of a generated module."""
        return Objects(self._client, self._inner.typed(stub, events))

    def call(self, key: str, method: str, arguments: Mapping[str, object] | None = None) -> Any:
        """Calls a method by name, and returns its JSON result. A refusal raises ObjectError."""
        return self._client._run(self._inner.call(key, method, arguments))

    @overload
    def subscribe(self, key: str, query: Callable[[H], T]) -> Subscription[T]: ...

    @overload
    def subscribe(
        self, key: str, query: str, arguments: Mapping[str, object] | None = None
    ) -> Subscription[Any]: ...

    def subscribe(self, key: str, query: Any, arguments: Any = None) -> Subscription[Any]:
        """Follows a query, given by its name or as in `lambda show: show.guest(seat="A7")`."""
        if callable(query):
            query = query(self._inner._handle(key, Query))
        return Subscription(self._client._run(self._inner._subscribe(key, query, arguments)))

    def keys(self, prefix: str = "", *, page_size: int = 10_000) -> Iterator[str]:
        """Yields the keys with a prefix in order, page by page."""
        cursor: str | None = ""
        while cursor is not None:
            keys, cursor = self._client._run(self._inner._page(prefix, cursor, page_size))
            yield from keys

    def show(
        self,
        key: str,
        *,
        table: str | None = None,
        cursor: str | None = None,
        limit: int | None = None,
    ) -> Json | None:
        """Returns an object's fields and a page of each table, or None if it does not exist."""
        return self._client._run(self._inner.show(key, table=table, cursor=cursor, limit=limit))

    def watch(
        self, key: str | None = None, *, prefix: str | None = None, resume: str | None = None
    ) -> ObjectWatch[E]:
        """Watches the events of one object, of those with a prefix, or of all."""
        return ObjectWatch(self._client._run(self._inner.watch(key, prefix=prefix, resume=resume)))


class Client(_Facade[AsyncClient]):
    """A blocking client that threads can share. Its arguments and calls are `AsyncClient`'s."""

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        timeout: float = 10,
        token: str | None = None,
        tls: Tls | ssl.SSLContext | None = None,
        coalesce: bool = True,
    ) -> None:
        super().__init__(
            AsyncClient(endpoints, timeout=timeout, token=token, tls=tls, coalesce=coalesce)
        )

    get = _blocking(AsyncClient.get)
    get_entry = _blocking(AsyncClient.get_entry)
    put = _blocking(AsyncClient.put)
    delete = _blocking(AsyncClient.delete)
    increment = _blocking(AsyncClient.increment)
    atomic = _blocking(AsyncClient.atomic)
    read_many = _blocking(AsyncClient.read_many)
    apply = _blocking(AsyncClient.apply)
    query = _blocking(AsyncClient.query)
    wait = _blocking(AsyncClient.wait)
    watch = _wrapping(AsyncClient.watch, Watch)
    list_and_watch = _wrapping(AsyncClient.list_and_watch, lambda both: (both[0], Watch(both[1])))
    lock = _wrapping(AsyncClient.lock, Lock)
    close = _ending(AsyncClient.close)

    def keyspace(self, name: str) -> Self:
        """Returns a client of another keyspace. It shares the connections, and so `close`."""
        other = copy.copy(self)
        other._inner = self._inner.keyspace(name)
        return other

    def objects(self, keyspace: str | None = None) -> Objects[Object, Any]:
        """Returns the objects of a keyspace, by default of this client's."""
        return Objects(self, self._inner.objects(keyspace).typed(Object))

    def workflows(self, keyspace: str | None = None) -> Workflows:
        """Returns the runs of a keyspace's workflows, by default of this client's."""
        return Workflows(self._inner.workflows(keyspace))

    def queue(self, name: str) -> "Queue":
        """Returns a queue. The keyspace must run the plugin `queue`."""
        from ._blocking_queue import Queue  # It builds on this module.

        return Queue(self._inner.queue(name))

    def update(
        self,
        keys: Iterable[Data],
        change: Callable[[list[Entry | None]], Batch],
        *,
        attempts: int = ATTEMPTS,
    ) -> list[Result]:
        """Like `AsyncClient.update`. `change` runs on the caller's thread."""
        update, results = Update(self._inner, keys, attempts), None
        while results is None:
            results = self._run(update.write(change(self._run(update.read()))))
        return results

    def transact(self, build: Callable[[Transaction], Calls]) -> Calls:
        """Runs the calls that `build` returns, all or none, and returns their results.

        They must be in one keyspace. The error of a failed call has its position in `call`.
        """
        draft = Draft(self._inner)
        with draft.describing(build):
            calls = build(Transaction(draft))
        results: Calls = self._run(draft.commit(calls))
        return results

    def scan(
        self, prefix: Data = b"", *, page_size: int = 1000, stale: bool = False
    ) -> Iterator[Entry]:
        """Yields the entries with a prefix in key order. A page has only whole transactions."""
        cursor: str | None = ""
        while cursor is not None:
            entries, cursor = self._run(self._inner._page(prefix, cursor, page_size, stale))
            yield from entries

    def __exit__(self, *_: object) -> None:
        self.close()
