"""Written by `raft-kv-plugin generate`. Generate it again instead of editing it."""

# ruff: noqa
from __future__ import annotations

import builtins as _builtins
import datetime as _datetime
import enum as _enum
import typing as _t
import uuid as _uuid

import raftkv as _raftkv

_ABSENT: _t.Any = ...
"""The default of an optional argument, which is then left out. `None` is sent as null."""


def _given(arguments: dict[str, _t.Any]) -> dict[str, _t.Any]:
    return {name: value for name, value in arguments.items() if value is not _ABSENT}


class AdjacentNew(_t.TypedDict):
    c: _uuid.UUID
    t: _t.Literal["New"]


class AdjacentPair(_t.TypedDict):
    c: tuple[int, bool]
    t: _t.Literal["Pair"]


class AdjacentUnit(_t.TypedDict):
    t: _t.Literal["Unit"]


Error = _t.TypedDict("Error", {
    "__proto__": "str",
    "a-b": "int",
    "a_b": "tuple[int]",
    "fn": _t.NotRequired["bool"],
    #: type: ignore
    #: A keyword.
    "from": "_uuid.UUID",
    "list": "_builtins.list[int]",
    "self_": "int",
})
"""Collides with a name of the stubs."""


ExternalAgain = _t.TypedDict("ExternalAgain", {
    "Again": "External",
})


ExternalFields = _t.TypedDict("ExternalFields", {
    "Fields": "ExternalFieldsValue",
})


class ExternalFieldsValue(_t.TypedDict):
    at: _datetime.datetime


ExternalNew = _t.TypedDict("ExternalNew", {
    "New": "_uuid.UUID",
})


ExternalPair = _t.TypedDict("ExternalPair", {
    "Pair": "tuple[int, str]",
})


class FlatNew(_t.TypedDict):
    c: _uuid.UUID
    id: int
    t: _t.Literal["New"]


class FlatPair(_t.TypedDict):
    c: tuple[int, bool]
    id: int
    t: _t.Literal["Pair"]


class FlatUnit(_t.TypedDict):
    id: int
    t: _t.Literal["Unit"]


GrößeU6f22 = _t.TypedDict("GrößeU6f22", {
    "": _t.NotRequired["bool"],
    "größe": _t.NotRequired["float"],
    "漢": _t.NotRequired["_t.Any"],
})


class InlineValue(_t.TypedDict):
    circle: _t.NotRequired[Circle]
    kind: _t.NotRequired[_t.Literal["a", "b"] | None]


InternalFields = _t.TypedDict("InternalFields", {
    "type": "_t.Literal[\"Fields\"]",
    "type_": "int",
})


class InternalNew(_t.TypedDict):
    id: _t.NotRequired[_uuid.UUID | None]
    type: _t.Literal["New"]
    x: float


class InternalUnit(_t.TypedDict):
    type: _t.Literal["Unit"]


class Patch(_t.TypedDict):
    amount: _t.NotRequired[int | float]
    extra: _t.NotRequired[_t.Any]
    note: _t.NotRequired[str | None]


class Point(_t.TypedDict):
    id: _t.NotRequired[_uuid.UUID | None]
    x: float


class Promise(_t.TypedDict):
    any: _t.Any
    by_colour: PromiseByColour
    by_number: dict[str, _uuid.UUID]
    fixed: _builtins.list[float]
    unit: None


PromiseByColour = _t.TypedDict("PromiseByColour", {
    "1 \"st\"": _t.NotRequired["int"],
    "Self": _t.NotRequired["int"],
    "dark-red": _t.NotRequired["int"],
})


ResultOfUint8OrStringErr = _t.TypedDict("ResultOfUint8OrStringErr", {
    "Err": "str",
})


ResultOfUint8OrStringOk = _t.TypedDict("ResultOfUint8OrStringOk", {
    "Ok": "int",
})


class TagOrPairA(_t.TypedDict):
    t: _t.Literal["a"]


class Tree(_t.TypedDict):
    at: _t.NotRequired[_datetime.datetime | None]
    children: _builtins.list[Tree]
    next: _t.NotRequired[Tree | None]
    """Ends */ with a \"quote\""""


class UntaggedV(_t.TypedDict):
    v: _uuid.UUID


class UntaggedV_(_t.TypedDict):
    v: int


Adjacent: _t.TypeAlias = AdjacentUnit | AdjacentNew | AdjacentPair


Alias: _t.TypeAlias = _t.Union["Untagged"]


AsyncWatch: _t.TypeAlias = str


Circle: _t.TypeAlias = _t.Any


Colour: _t.TypeAlias = _t.Literal["dark-red", "Self", "1 \"st\""]


ErrorName_: _t.TypeAlias = int


External: _t.TypeAlias = _t.Literal["Unit"] | ExternalNew | ExternalPair | ExternalFields | ExternalAgain


Flat: _t.TypeAlias = FlatUnit | FlatNew | FlatPair


Forest: _t.TypeAlias = _builtins.list["Forest"]


Internal: _t.TypeAlias = InternalUnit | InternalFields | InternalNew


Mixed: _t.TypeAlias = _t.Literal["Known"] | int


None_: _t.TypeAlias = _t.Union[None]


Objects: _t.TypeAlias = str | None


Open: _t.TypeAlias = dict[str, _t.Any]


ResultOfUint8OrString: _t.TypeAlias = ResultOfUint8OrStringOk | ResultOfUint8OrStringErr


TagOrPair: _t.TypeAlias = TagOrPairA | tuple[_t.Any, _t.Any]


Unknown: _t.TypeAlias = _t.Any


Untagged: _t.TypeAlias = None | int | UntaggedV | UntaggedV_ | _builtins.list["Untagged"]


Self: _t.TypeAlias = _builtins.list["Alias"]


class ErrorName(_enum.StrEnum):
    """The values of `raftkv.ObjectError.name` that the methods declare."""

    TAKEN = "Taken"
    """*/ \"\"\""""
    CONFLICT = "conflict"
    """Something exists already, or is taken."""
    EXHAUSTED = "exhausted"
    """A bound is reached for now."""
    FORBIDDEN = "forbidden"
    """The caller may not do this."""
    INTERNAL = "internal"
    """The plugin or its data has a fault."""
    INVALID = "invalid"
    """The method refuses an argument."""
    INVALID_ARGUMENT = "invalid_argument"
    """An argument is wrong, missing or unknown."""
    NAME = "name"
    """*/ \"\"\""""
    NOT_FOUND = "not_found"
    """The call names something that does not exist."""
    PRECONDITION = "precondition"
    """The object is not in the state that the call requires."""
    SELF = "self"
    """*/ \"\"\""""
    TAKEN_ = "taken"
    """*/ \"\"\""""
    UNKNOWN_METHOD = "unknown_method"
    """The running version has no such method."""


class Watch(_raftkv.Stub):
    """Ends */ comments, \"\"\"strings\"\"\" and ''' lines    \\N
    @ts-expect-error

    ```
    not code
    ```

        indented \"\\
    """

    def colour(self, *, value: Colour) -> Colour:
        return self._call(self.colour, "colour", {"value": value})

    def external(self, *, value: External) -> External:
        return self._call(self.external, "external", {"value": value})

    def internal(self, *, value: Internal) -> Internal:
        return self._call(self.internal, "internal", {"value": value})

    def adjacent(self, *, value: Adjacent) -> Adjacent:
        return self._call(self.adjacent, "adjacent", {"value": value})

    def untagged(self, *, value: Untagged) -> Untagged:
        return self._call(self.untagged, "untagged", {"value": value})

    def mixed(self, *, value: Mixed) -> Mixed:
        return self._call(self.mixed, "mixed", {"value": value})

    def tree(self, *, value: Tree) -> Tree:
        return self._call(self.tree, "tree", {"value": value})

    def forest(self, *, value: Forest) -> Forest:
        return self._call(self.forest, "forest", {"value": value})

    def flat(self, *, value: Flat) -> Flat:
        return self._call(self.flat, "flat", {"value": value})

    def open(self, *, value: Open) -> Open:
        return self._call(self.open, "open", {"value": value})

    def error(self, *, value: Error) -> Error:
        return self._call(self.error, "error", {"value": value})

    def promise(self, *, value: Promise) -> Promise:
        return self._call(self.promise, "promise", {"value": value})

    def objects(self, *, value: Objects) -> Objects:
        return self._call(self.objects, "objects", {"value": value})

    def list(self, *, value: _builtins.list[tuple[_uuid.UUID, ResultOfUint8OrString | None]]) -> _builtins.list[tuple[_uuid.UUID, ResultOfUint8OrString | None]]:
        return self._call(self.list, "list", {"value": value})

    def then(self, *, self_: str, stale: str, from_: str, type: str, call: None_ | None = _ABSENT, str: _datetime.datetime | None = _ABSENT) -> _t.Any:
        """Ends */ comments, \"\"\"strings\"\"\" and ''' lines    \\N
        @ts-expect-error

        ```
        not code
        ```

            indented \"\\

        Errors: `self`, `name`, `taken`, `Taken`.
        """
        return self._call(self.then, "then", _given({"self": self_, "stale": stale, "from": from_, "type": type, "_call": call, "str": str}))

    def call(self) -> None:
        return self._call(self.call, "call", {})

    def key(self) -> None:
        return self._call(self.key, "key", {})

    def show(self) -> None:
        return self._call(self.show, "show", {})

    def watch(self) -> None:
        return self._call(self.watch, "watch", {})

    def delete(self) -> None:
        return self._call(self.delete, "delete", {})

    def new(self) -> None:
        return self._call(self.new, "new", {})

    def import_(self) -> None:
        return self._call(self.import_, "import", {})

    def clone(self) -> None:
        return self._call(self.clone, "clone", {})

    def init(self) -> None:
        return self._call(self.init, "__init__", {})

    def to_json(self) -> None:
        return self._call(self.to_json, "toJSON", {})

    def inline(self, *, value: InlineValue | None = _ABSENT) -> _builtins.list[int | str]:
        return self._call(self.inline, "inline", _given({"value": value}))

    def edit(self, *, coupon: str | None = _ABSENT, extra: _t.Any = _ABSENT, count: int) -> int:
        return self._call(self.edit, "edit", _given({"coupon": coupon, "extra": extra, "count": count}))

    def patch(self, *, value: Patch) -> Patch:
        return self._call(self.patch, "patch", {"value": value})


class AsyncWatch_(_raftkv.AsyncStub):
    """Ends */ comments, \"\"\"strings\"\"\" and ''' lines    \\N
    @ts-expect-error

    ```
    not code
    ```

        indented \"\\
    """

    async def colour(self, *, value: Colour) -> Colour:
        return await self._call(self.colour, "colour", {"value": value})

    async def external(self, *, value: External) -> External:
        return await self._call(self.external, "external", {"value": value})

    async def internal(self, *, value: Internal) -> Internal:
        return await self._call(self.internal, "internal", {"value": value})

    async def adjacent(self, *, value: Adjacent) -> Adjacent:
        return await self._call(self.adjacent, "adjacent", {"value": value})

    async def untagged(self, *, value: Untagged) -> Untagged:
        return await self._call(self.untagged, "untagged", {"value": value})

    async def mixed(self, *, value: Mixed) -> Mixed:
        return await self._call(self.mixed, "mixed", {"value": value})

    async def tree(self, *, value: Tree) -> Tree:
        return await self._call(self.tree, "tree", {"value": value})

    async def forest(self, *, value: Forest) -> Forest:
        return await self._call(self.forest, "forest", {"value": value})

    async def flat(self, *, value: Flat) -> Flat:
        return await self._call(self.flat, "flat", {"value": value})

    async def open(self, *, value: Open) -> Open:
        return await self._call(self.open, "open", {"value": value})

    async def error(self, *, value: Error) -> Error:
        return await self._call(self.error, "error", {"value": value})

    async def promise(self, *, value: Promise) -> Promise:
        return await self._call(self.promise, "promise", {"value": value})

    async def objects(self, *, value: Objects) -> Objects:
        return await self._call(self.objects, "objects", {"value": value})

    async def list(self, *, value: _builtins.list[tuple[_uuid.UUID, ResultOfUint8OrString | None]]) -> _builtins.list[tuple[_uuid.UUID, ResultOfUint8OrString | None]]:
        return await self._call(self.list, "list", {"value": value})

    async def then(self, *, self_: str, stale: str, from_: str, type: str, call: None_ | None = _ABSENT, str: _datetime.datetime | None = _ABSENT) -> _t.Any:
        """Ends */ comments, \"\"\"strings\"\"\" and ''' lines    \\N
        @ts-expect-error

        ```
        not code
        ```

            indented \"\\

        Errors: `self`, `name`, `taken`, `Taken`.
        """
        return await self._call(self.then, "then", _given({"self": self_, "stale": stale, "from": from_, "type": type, "_call": call, "str": str}))

    async def call(self) -> None:
        return await self._call(self.call, "call", {})

    async def key(self) -> None:
        return await self._call(self.key, "key", {})

    async def show(self) -> None:
        return await self._call(self.show, "show", {})

    async def watch(self) -> None:
        return await self._call(self.watch, "watch", {})

    async def delete(self) -> None:
        return await self._call(self.delete, "delete", {})

    async def new(self) -> None:
        return await self._call(self.new, "new", {})

    async def import_(self) -> None:
        return await self._call(self.import_, "import", {})

    async def clone(self) -> None:
        return await self._call(self.clone, "clone", {})

    async def init(self) -> None:
        return await self._call(self.init, "__init__", {})

    async def to_json(self) -> None:
        return await self._call(self.to_json, "toJSON", {})

    async def inline(self, *, value: InlineValue | None = _ABSENT) -> _builtins.list[int | str]:
        return await self._call(self.inline, "inline", _given({"value": value}))

    async def edit(self, *, coupon: str | None = _ABSENT, extra: _t.Any = _ABSENT, count: int) -> int:
        return await self._call(self.edit, "edit", _given({"coupon": coupon, "extra": extra, "count": count}))

    async def patch(self, *, value: Patch) -> Patch:
        return await self._call(self.patch, "patch", {"value": value})


def objects(
    client: _raftkv.Client, keyspace: str | None = None
) -> _raftkv.Objects[Watch, _builtins.list[External] | None]:
    """Returns the objects of a keyspace, by default of the client's."""
    return client.objects(keyspace).typed(Watch, _builtins.list[External] | None)


def async_objects(
    client: _raftkv.AsyncClient, keyspace: str | None = None
) -> _raftkv.AsyncObjects[AsyncWatch_, _builtins.list[External] | None]:
    """Returns the objects of a keyspace, by default of the client's."""
    return client.objects(keyspace).typed(AsyncWatch_, _builtins.list[External] | None)


class Async(_raftkv.Stub):
    """One object."""

    def paint(self, *, colour: Colour) -> _t.Any:
        return self._call(self.paint, "paint", {"colour": colour})


class AsyncAsync(_raftkv.AsyncStub):
    """One object."""

    async def paint(self, *, colour: Colour) -> _t.Any:
        return await self._call(self.paint, "paint", {"colour": colour})


def async_objects_(
    client: _raftkv.Client, keyspace: str | None = None
) -> _raftkv.Objects[Async, float]:
    """Returns the objects of a keyspace, by default of the client's."""
    return client.objects(keyspace).of_type("Async").typed(Async, float)


def async_async_objects(
    client: _raftkv.AsyncClient, keyspace: str | None = None
) -> _raftkv.AsyncObjects[AsyncAsync, float]:
    """Returns the objects of a keyspace, by default of the client's."""
    return client.objects(keyspace).of_type("Async").typed(AsyncAsync, float)


class Tree_(_raftkv.Stub):
    """One object."""


class AsyncTree_(_raftkv.AsyncStub):
    """One object."""


def tree_objects(
    client: _raftkv.Client, keyspace: str | None = None
) -> _raftkv.Objects[Tree_, _t.Any]:
    """Returns the objects of a keyspace, by default of the client's."""
    return client.objects(keyspace).of_type("Tree").typed(Tree_, _t.Any)


def async_tree_objects(
    client: _raftkv.AsyncClient, keyspace: str | None = None
) -> _raftkv.AsyncObjects[AsyncTree_, _t.Any]:
    """Returns the objects of a keyspace, by default of the client's."""
    return client.objects(keyspace).of_type("Tree").typed(AsyncTree_, _t.Any)
