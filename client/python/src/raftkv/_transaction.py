"""Transactions: the description of their calls, and their JSON.

Invariant: no request starts while calls are being described, since it would run outside the
transaction.
"""

import json
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar, cast

from ._errors import InvalidArgument
from ._http import Response
from ._json import encode
from ._live import Described
from ._objects import AsyncObjects, Handle
from ._transport import Request, is_describing
from ._values import Data, Json, bytes_field, read_bytes, to_bytes

if TYPE_CHECKING:
    from ._blocking import Objects
    from ._client import AsyncClient

H = TypeVar("H", bound=Handle)


class _Absent(bytes):
    """No condition. Neither `b""` nor `None` can stand for that, since a read may give them."""


_ANY = _Absent()


@dataclass(eq=False)
class _Pending(Described):
    """Stands for a result. A stub copies it with a `restore` of its own."""

    draft: "Draft"
    number: int

    def _refuse(self, *_: object) -> NoReturn:
        raise InvalidArgument("a call has no result until the transaction ends: read first")

    __bool__ = __eq__ = __str__ = _refuse


@dataclass
class _Description:
    client: "AsyncClient"
    key: bytes
    fields: Json


class Draft:
    """The calls that have been described for one transaction."""

    def __init__(self, client: "AsyncClient") -> None:
        self._client = client
        self._described: list[_Description] = []

    @contextmanager
    def describing(self, build: object) -> Iterator[None]:
        if not callable(build):
            raise InvalidArgument("transact takes a function, as in lambda tx: [tx.apply(k, c)]")
        token = is_describing.set(True)
        try:
            yield
        finally:
            is_describing.reset(token)

    def handle(self, objects: AsyncObjects[H, Any], key: str, wrap: Callable[[Any], Any]) -> H:
        if not isinstance(objects, AsyncObjects):
            raise InvalidArgument("tx.object takes objects of the same client, and a key")

        def describe(key: str, method: str, arguments: Json) -> Any:
            copied = json.loads(encode(arguments))
            fields = {"method": objects._qualified(method), "arguments": copied}
            return wrap(self._add(objects._client, key, fields))

        return objects._handle(key, describe)

    def opaque(self, kind: str, key: Data, payload: Data, conditions: Json) -> _Pending:
        fields = bytes_field(kind, payload) | conditions
        pending = self._add(self._client, key, fields)
        pending.restore = lambda result: read_bytes(result, "response")
        return pending

    async def commit(self, returned: object) -> Any:
        """Gives a tuple of results for a tuple of calls, and a list for a list."""
        pending = self._checked(returned)
        calls = [self._described[one.number] for one in pending]
        first = _keyspace(calls[0].client)
        for position, call in enumerate(calls):
            if call.client._transport is not self._client._transport:
                raise _refusal(position, "is for the objects of another client")
            if (own := _keyspace(call.client)) != first:
                problem = f"is for the keyspace {own}, and call 0 for {first}"
                raise _refusal(position, f"{problem}: a transaction has one")

        def decode(got: Response) -> list[Any]:
            pairs = zip(pending, got.json()["results"], strict=True)
            return [one.restore(result) for one, result in pairs]

        body = encode({"calls": [bytes_field("key", call.key) | call.fields for call in calls]})
        path = f"{calls[0].client._root}/transact"
        request = Request("POST", path, body=body, is_write=True, key=calls[0].key)
        results = await self._client._transport.call(request, decode)
        return tuple(results) if isinstance(returned, tuple) else results

    def _checked(self, returned: object) -> list[_Pending]:
        if not isinstance(returned, list | tuple) or not all(
            isinstance(one, _Pending) and one.draft is self for one in returned
        ):
            raise InvalidArgument(
                "the function must not be async, and must return a list or tuple of tx.object, "
                "tx.apply or tx.query calls"
            )
        if len({one.number for one in returned}) < len(self._described):
            raise InvalidArgument("the function must return every call that it describes")
        if not returned:
            raise InvalidArgument("a transaction needs at least one call")
        return list(returned)

    def _add(self, client: "AsyncClient", key: Data, fields: Json) -> _Pending:
        if not is_describing.get():
            raise InvalidArgument("tx describes calls only while the function of transact runs")
        self._described.append(_Description(client, to_bytes("key", key), fields))
        return _Pending(draft=self, number=len(self._described) - 1)


class Transaction:
    """Describes calls for `Client.transact`. Each gives a placeholder with its result's type."""

    def __init__(self, draft: Draft) -> None:
        self._draft = draft

    def object(self, objects: "Objects[H, Any]", key: str) -> H:
        """Returns one of these objects: `tx.object(accounts, "ada").withdraw(sum=5)`."""
        inner = cast("AsyncObjects[H, Any]", getattr(objects, "_inner", None))
        return self._draft.handle(inner, key, lambda pending: pending)

    def apply(
        self, key: Data, command: Data, *, expect: Data = _ANY, expect_exact: Data = _ANY
    ) -> bytes:
        """Describes a command in the client's keyspace.

        Its response must begin with `expect`, and equal `expect_exact`, if they are given.
        """
        conditions = _conditions(expect, expect_exact)
        return cast("bytes", self._draft.opaque("command", key, command, conditions))

    def query(
        self, key: Data, query: Data, *, expect: Data = _ANY, expect_exact: Data = _ANY
    ) -> bytes:
        """Like `apply`, for a query. It sees the earlier commands of its key."""
        conditions = _conditions(expect, expect_exact)
        return cast("bytes", self._draft.opaque("query", key, query, conditions))


class _Eager:
    """Runs the coroutines of a handle at once, so that the draft knows of a forgotten one too."""

    def __init__(self, handle: Handle) -> None:
        self.__handle = handle

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method = getattr(self.__handle, name)

        def describe(*positional: object, **arguments: object) -> Any:
            try:
                method(*positional, **arguments).send(None)
            except StopIteration as done:
                return done.value
            raise InvalidArgument(f"{name} must only describe a call")

        return describe


class AsyncTransaction:
    """Describes calls for `AsyncClient.transact`. Return them without `await`."""

    def __init__(self, draft: Draft) -> None:
        self._draft = draft

    def object(self, objects: AsyncObjects[H, Any], key: str) -> H:
        """Returns one of these objects: `tx.object(accounts, "ada").withdraw(sum=5)`."""
        return cast("H", _Eager(self._draft.handle(objects, key, _ready)))

    def apply(
        self, key: Data, command: Data, *, expect: Data = _ANY, expect_exact: Data = _ANY
    ) -> Awaitable[bytes]:
        """Describes a command in the client's keyspace.

        Its response must begin with `expect`, and equal `expect_exact`, if they are given.
        """
        conditions = _conditions(expect, expect_exact)
        return cast("Awaitable[bytes]", self._draft.opaque("command", key, command, conditions))

    def query(
        self, key: Data, query: Data, *, expect: Data = _ANY, expect_exact: Data = _ANY
    ) -> Awaitable[bytes]:
        """Like `apply`, for a query. It sees the earlier commands of its key."""
        conditions = _conditions(expect, expect_exact)
        return cast("Awaitable[bytes]", self._draft.opaque("query", key, query, conditions))


def _conditions(prefix: Data, exact: Data) -> Json:
    fields = {} if prefix is _ANY else bytes_field("expect", prefix)
    return fields if exact is _ANY else fields | bytes_field("expect_exact", exact)


async def _ready(pending: _Pending) -> Any:
    return pending


def _keyspace(client: "AsyncClient") -> str:
    return client._root.removeprefix("/ks/") or "default"


def _refusal(position: int, problem: str) -> InvalidArgument:
    error = InvalidArgument(f"call {position} {problem}")
    error.call = position
    return error
