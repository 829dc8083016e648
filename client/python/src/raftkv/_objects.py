"""Objects: calls of their methods, their keys, their state and their events.

Invariant: a handle has no public attribute of its own, and a method takes no option beside its
arguments. So a plugin may use any name for either.
"""

import copy
import functools
import inspect
import json
import re
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Self, TypeVar, overload

from ._errors import Closed, Error, InvalidArgument, ObjectError
from ._http import Response
from ._json import Types, encode, hints
from ._live import AsyncSubscription, Described, Query
from ._transport import Request
from ._values import Event, Json, escaped, integer
from ._watch import AsyncWatch, Stream

if TYPE_CHECKING:
    from ._client import AsyncClient

T = TypeVar("T")
E = TypeVar("E")
H = TypeVar("H", bound="Handle")
S = TypeVar("S", bound="Handle")

PAGE_SIZES = range(1, 10_001)


class Handle:
    """Stands for one object, which need not exist."""

    def __init__(self, key: str, call: Callable[[str, str, Json], Any]) -> None:
        self.__key, self.__call = key, call

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.__key!r}>"

    def _send(self, method: str, arguments: Json) -> Any:
        return self.__call(self.__key, method, arguments)

    def _restore(self, typed: Any, result: Any) -> Any:
        if isinstance(result, Described):
            return replace(result, restore=functools.partial(self._restore, typed))
        return Types(typed.__func__).restore(hints(typed.__func__)["return"], result)


class Proxy(Handle, Generic[T]):
    def __getattr__(self, method: str) -> Callable[..., T]:
        # Python's protocols and notebooks probe for such names.
        if method.startswith("_"):
            raise AttributeError(f"call a method named {method} with objects.call(key, name)")

        def call(*positional: object, **arguments: object) -> T:
            if positional:
                raise TypeError(f"pass the arguments by name, as in {method}(name=value)")
            result: T = self._send(method, arguments)
            return result

        return call


class AsyncObject(Proxy[Awaitable[Any]]):
    """An object, each of whose attributes is a method that takes its arguments by name."""


class AsyncStub(Handle):
    """The base of a generated class."""

    async def _call(self, typed: Callable[..., Awaitable[T]], method: str, arguments: Json) -> T:
        result: T = self._restore(typed, await self._send(method, arguments))
        return result


class ObjectEvent(NamedTuple, Generic[E]):
    """An event, and the key of the object that emitted it."""

    key: str
    data: E


class AsyncObjectWatch(Stream[ObjectEvent[E]]):
    """An iterator over the events of objects, for one reader."""

    def __init__(self, watch: AsyncWatch, restore: Callable[[Any], E]) -> None:
        self._watch, self._restore = watch, restore
        self._unread: deque[Event] = deque()
        self._before = watch.token

    @property
    def token(self) -> str:
        """A position for `resume`. It may be before the last events, but skips none."""
        return self._before if self._unread else self._watch.token

    async def next(self, timeout: float | None = None) -> ObjectEvent[E]:
        """Waits for an event. Raises TimeoutError after `timeout` seconds, and loses nothing."""
        if self._watch._is_closed:
            raise Closed("the watch is closed")
        if not self._unread:
            self._before = self._watch.token
            self._unread.extend(await self._watch.next(timeout))
        event = self._unread.popleft()
        try:
            key, data = event.key.decode(), json.loads(event.value)
        except ValueError:
            raise Error("the event is not that of an object", "other_plugin") from None
        return ObjectEvent(key, self._restore(data))

    async def close(self) -> None:
        """Frees the connection, and ends an iteration that is waiting."""
        await self._watch.close()


class AsyncObjects(Generic[H, E]):
    """The objects of a keyspace: `await objects[key].method(name=value)` calls one."""

    def __init__(self, client: "AsyncClient", stub: type[H], events: object = Any) -> None:
        self._client, self._stub, self._events = client, stub, events
        self._freshness: dict[str, str] = {}
        self._type: str | None = None

    def __getitem__(self, key: str) -> H:
        return self._handle(key, self.call)

    def __aiter__(self) -> AsyncIterator[str]:
        return self.keys()

    def stale(self) -> Self:
        """Returns a view for queries, which any replica may answer with an earlier state."""
        other = copy.copy(self)
        other._freshness = {"stale": "true"}
        return other

    def of_type(self, name: str) -> "AsyncObjects[AsyncObject, Any]":
        """Returns the objects of another of the plugin's types."""
        if not isinstance(name, str) or not re.fullmatch(r"\w+", name):
            raise InvalidArgument("type must be a name of letters, digits and _")
        other = self.typed(AsyncObject)
        other._type = name
        return other

    def typed(self, stub: type[S], events: object = Any) -> "AsyncObjects[S, Any]":
        """Returns a view with the types of a generated module."""
        other: AsyncObjects[S, Any] = AsyncObjects(self._client, stub, events)
        other._freshness, other._type = self._freshness, self._type
        return other

    async def call(
        self, key: str, method: str, arguments: Mapping[str, object] | None = None
    ) -> Any:
        """Calls a method by name, and returns its JSON result. A refusal raises ObjectError."""
        path = f"{self._client._root}/objects/-/{escaped('method', self._qualified(method))}"
        body = encode({} if arguments is None else arguments)
        # Only the node knows whether the method writes.
        request = Request("POST", path, self._freshness, _key_header(key), body, is_write=True)
        return await self._client._transport.call(request, lambda got: got.json())

    @overload
    async def subscribe(
        self, key: str, query: Callable[[H], Awaitable[T]]
    ) -> AsyncSubscription[T]: ...

    @overload
    async def subscribe(
        self, key: str, query: str, arguments: Mapping[str, object] | None = None
    ) -> AsyncSubscription[Any]: ...

    async def subscribe(
        self, key: str, query: Any, arguments: Any = None
    ) -> AsyncSubscription[Any]:
        """Follows a query, given by its name or as in `lambda show: show.guest(seat="A7")`."""

        async def describe(key: str, method: str, arguments: Json) -> Query:
            return Query(key, method, arguments)

        if callable(query):
            query = query(self._handle(key, describe))
        return await self._subscribe(
            key, await query if inspect.isawaitable(query) else query, arguments
        )

    async def keys(self, prefix: str = "", *, page_size: int = 10_000) -> AsyncIterator[str]:
        """Yields the keys with a prefix in order, page by page."""
        cursor: str | None = ""
        while cursor is not None:
            keys, cursor = await self._page(prefix, cursor, page_size)
            for key in keys:
                yield key

    async def show(
        self,
        key: str,
        *,
        table: str | None = None,
        cursor: str | None = None,
        limit: int | None = None,
    ) -> Json | None:
        """Returns an object's fields and a page of each table, or None if it does not exist."""
        query = {} if table is None else {"table": escaped("table", table)}
        if limit is not None:
            query["limit"] = str(integer("limit", limit, PAGE_SIZES))
        headers = _key_header(key) | {"raftkv-cursor": escaped("cursor", cursor or "")}
        request = Request("GET", f"{self._client._root}/objects/-", self._with_type(query), headers)
        try:
            return await self._client._transport.call(request, lambda got: dict(got.json()))
        except ObjectError as error:
            if error.name == "not_found":
                return None
            raise

    async def watch(
        self, key: str | None = None, *, prefix: str | None = None, resume: str | None = None
    ) -> AsyncObjectWatch[E]:
        """Watches the events of one object, of those with a prefix, or of all."""
        begin = functools.partial(self._client.watch, object_type=self._type, resume=resume)
        if key is None:
            watch = await begin(topic_prefix=prefix or "")
        elif prefix is None:
            watch = await begin(topic=_checked(key), routing_key=key)
        else:
            raise InvalidArgument("a watch takes only one of key and prefix")
        return AsyncObjectWatch(watch, functools.partial(Types(self._stub).restore, self._events))

    async def _subscribe(
        self, key: str, query: object, arguments: object
    ) -> AsyncSubscription[Any]:
        if isinstance(query, str):
            query = Query(_checked(key), query, {} if arguments is None else arguments)
        elif not isinstance(query, Query) or arguments is not None:
            raise InvalidArgument("query must be a name, or a function that returns one call")
        query = replace(query, method=self._qualified(query.method))
        return await AsyncSubscription[Any](
            self._client._transport, self._client._root, query
        )._open()

    def _qualified(self, method: str) -> str:
        if not isinstance(method, str) or not re.fullmatch(r"(\w+\.)?\w+", method):
            raise InvalidArgument("method must be a name of letters, digits and _, or Type.name")
        return method if self._type is None else f"{self._type}.{method}"

    def _with_type(self, query: dict[str, str]) -> dict[str, str]:
        return query if self._type is None else query | {"type": escaped("type", self._type)}

    def _handle(self, key: str, call: Callable[[str, str, Json], Any]) -> H:
        return self._stub(_checked(key), call)

    async def _page(self, prefix: str, cursor: str, size: int) -> tuple[list[str], str | None]:
        def decode(got: Response) -> tuple[list[str], str | None]:
            page = got.json()
            return page["keys"], page["cursor"]

        query = {"limit": str(integer("page_size", size, PAGE_SIZES))}
        headers = {"raftkv-prefix": escaped("prefix", prefix), "raftkv-cursor": cursor}
        request = Request("GET", f"{self._client._root}/objects", self._with_type(query), headers)
        return await self._client._transport.call(request, decode)


def _checked(key: str) -> str:
    if not isinstance(key, str) or not key:
        raise InvalidArgument("an object's key must be a str that is not empty")
    return key


def _key_header(key: str) -> dict[str, str]:
    return {"raftkv-key": escaped("key", _checked(key))}
