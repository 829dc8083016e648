"""Results, and the checks and encodings of arguments."""

import base64
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple
from urllib.parse import quote

from ._errors import InvalidArgument

Data = str | bytes | bytearray | memoryview
Json = dict[str, Any]
Kind = Literal["put", "delete", "expire"]

U64 = range(2**64)
I64 = range(-(2**63), 2**63)


@dataclass(frozen=True, slots=True)
class Entry:
    """A stored pair. `ttl` is the seconds until it expires; scans do not report it."""

    key: bytes
    value: bytes
    version: int
    ttl: float | None = None


@dataclass(frozen=True, slots=True)
class Event:
    """A change of a key. For a plugin's event, `kind` is None and `key` is the topic."""

    kind: Kind | None
    key: bytes
    value: bytes
    version: int


class Waited(NamedTuple):
    """The response to a waiting query, and the `after_index` for the next one."""

    response: bytes
    after_index: int


def to_bytes(name: str, data: Data) -> bytes:
    if not isinstance(data, Data):
        raise InvalidArgument(f"{name} must be str or bytes, not {type(data).__name__}")
    try:
        return data.encode() if isinstance(data, str) else bytes(data)
    except UnicodeError:
        raise InvalidArgument(f"{name} has a lone surrogate: pass bytes instead") from None


def to_keys(keys: Iterable[Data]) -> list[bytes]:
    if isinstance(keys, Data) or not isinstance(keys, Iterable):
        raise InvalidArgument(f"keys must be a list of keys, not {type(keys).__name__}")
    return [to_bytes("key", key) for key in keys]


def escaped(name: str, data: Data) -> str:
    return quote(to_bytes(name, data), safe="")


def integer(name: str, value: int, allowed: range) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or int(value) not in allowed:
        raise InvalidArgument(f"{name} must be an integer from {allowed[0]} to {allowed[-1]}")
    return int(value)


def seconds(name: str, value: float, least: float = 0, most: float = 1e10) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value <= most:
        raise InvalidArgument(f"{name} must be a number of seconds from {least:g} to {most:g}")
    return value


def duration(value: float) -> str:
    return f"{round(value * 1000)}ms"


def ttl_field(ttl: float | None) -> dict[str, str]:
    return {} if ttl is None else {"ttl": duration(seconds("ttl", ttl, 0.001))}


def keeps_ttl(keep_ttl: bool, ttl: float | None) -> bool:
    if keep_ttl and ttl is not None:
        raise InvalidArgument("a put takes only one of ttl and keep_ttl")
    return keep_ttl


def bytes_field(name: str, data: Data) -> Json:
    return {f"{name}_base64": base64.b64encode(to_bytes(name, data)).decode()}


def read_bytes(fields: Json, name: str) -> bytes:
    text: str | None = fields.get(name)
    return base64.b64decode(fields.get(f"{name}_base64", "")) if text is None else text.encode()


def read_entry(key: bytes, fields: Json) -> Entry:
    ttl = fields["ttl_ms"] / 1000 if "ttl_ms" in fields else None
    return Entry(key, read_bytes(fields, "value"), int(fields["version"]), ttl)


def read_event(fields: Json) -> Event:
    kind = fields.get("kind")
    key, value = ("key", "value") if kind else ("topic", "data")
    return Event(kind, read_bytes(fields, key), read_bytes(fields, value), int(fields["version"]))
