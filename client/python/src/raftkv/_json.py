"""The JSON of objects' arguments and results, and its conversion to the types of a stub."""

import functools
import json
import sys
from collections.abc import Mapping
from contextlib import suppress
from datetime import date, datetime, time
from types import UnionType
from typing import (
    Any,
    ForwardRef,
    Literal,
    NotRequired,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)
from uuid import UUID

from ._errors import InvalidArgument

_ENCODER = json.JSONEncoder(allow_nan=False, separators=(",", ":"))


def encode(arguments: Mapping[str, object]) -> bytes:
    if not isinstance(arguments, Mapping):
        raise InvalidArgument("arguments must be a mapping of names to values")
    try:
        return _ENCODER.encode(_plain(arguments)).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"the arguments cannot be sent as JSON: {error}") from None


def _plain(value: object) -> object:
    # Unlike the `default` of `json.dumps`, this also reaches the keys of maps.
    match value:
        case str() | int() | float() | None:
            return value
        case UUID():
            return str(value)
        case date() | time():
            return value.isoformat()
        case Mapping():
            return {_plain(key): _plain(item) for key, item in value.items()}
        case list() | tuple() | set() | frozenset() | bytes() | bytearray():
            return [_plain(item) for item in value]
    return value


@functools.cache
def hints(owner: Any) -> dict[str, Any]:
    # With locals of its own, a forward reference is not answered from another module's cache.
    return get_type_hints(owner, vars(sys.modules[owner.__module__]), {}, include_extras=True)


class Types:
    """Makes the UUIDs, datetimes and tuples that the hints of a stub's module promise.

    A value that does not fit its hint stays as it is: the plugin may be newer than the stub.
    """

    def __init__(self, stub: object) -> None:
        self._names = vars(sys.modules[stub.__module__])

    def restore(self, hint: Any, value: Any) -> Any:
        # Two levels tell the variants of an enum apart, also of an untagged one.
        cases = [case for case in self._cases(hint) if self._fits(case, value, 0)]
        for depth in 1, 2:
            if len(cases) > 1:
                cases = [case for case in cases if self._fits(case, value, depth)]
        hint = cases[0] if cases else Any
        # JSON may write a large float as an integer, whose digits are not its exact value.
        if hint is float and int not in cases and 2**53 <= abs(value) <= sys.float_info.max:
            return float(value)
        if hint is UUID:
            return UUID(value)
        if hint is datetime:
            return datetime.fromisoformat(value)
        parts = _parts(hint, value)
        if parts is None:
            return value
        items = [self.restore(*part) for part in parts]
        if isinstance(value, dict):
            return dict(zip(value, items, strict=True))
        return tuple(items) if get_origin(hint) is tuple else items

    def _cases(self, hint: Any) -> list[Any]:
        if isinstance(hint, ForwardRef):
            hint = hint.__forward_arg__
        if isinstance(hint, str):
            return self._cases(self._names[hint])
        if get_origin(hint) in (Union, UnionType, NotRequired):
            return [case for part in get_args(hint) for case in self._cases(part)]
        return [type(None) if hint is None else hint]

    def _fits(self, hint: Any, value: Any, depth: int) -> bool:
        if hint is Any:
            return True
        if get_origin(hint) is Literal:
            return value in get_args(hint)
        if hint in (UUID, datetime):
            with suppress(ValueError, TypeError, AttributeError):
                return bool(UUID(value) if hint is UUID else datetime.fromisoformat(value))
            return False
        parts = _parts(hint, value)
        if parts is None:
            return type(value) is hint or (hint is float and type(value) is int)
        return depth == 0 or all(
            any(self._fits(case, item, depth - 1) for case in self._cases(part))
            for part, item in parts
        )


def _parts(hint: Any, value: Any) -> list[tuple[Any, Any]] | None:
    """Pairs each item of a container with its hint; None if the container has another shape."""
    origin, inner = get_origin(hint), get_args(hint)
    if isinstance(value, list) and origin is list:
        return [(inner[0], item) for item in value]
    if isinstance(value, list) and origin is tuple and len(value) == len(inner):
        return list(zip(inner, value, strict=True))
    if isinstance(value, dict) and origin is dict:
        return [(inner[1], item) for item in value.values()]
    if isinstance(value, dict) and is_typeddict(hint):
        fields = hints(hint)
        if all(name in value or get_origin(field) is NotRequired for name, field in fields.items()):
            return [(fields.get(name, Any), item) for name, item in value.items()]
    return None
