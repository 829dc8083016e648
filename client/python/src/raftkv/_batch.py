"""Atomic batches: their JSON, and their results."""

import copy
import json
from collections.abc import Callable
from typing import Self

from ._errors import ConditionFailed
from ._values import (
    I64,
    U64,
    Data,
    Entry,
    Json,
    bytes_field,
    integer,
    keeps_ttl,
    read_entry,
    to_bytes,
    ttl_field,
)

Result = Entry | int | bool | None


class Batch:
    """Conditions and operations for `atomic`, on any keys of a keyspace. Methods chain."""

    def __init__(self) -> None:
        self._compares: list[Json] = []
        self._operations: list[Json] = []
        self._key = b""
        self._readers: list[Callable[[Json], Result]] = []

    def if_version(self, key: Data, version: int) -> Self:
        """Requires the key to have this version."""
        self._compares.append(
            bytes_field("key", key) | {"version": integer("version", version, U64)}
        )
        return self

    def if_absent(self, key: Data) -> Self:
        """Requires the key not to exist."""
        return self.if_version(key, 0)

    def if_exists(self, key: Data) -> Self:
        """Requires the key to exist."""
        self._compares.append(bytes_field("key", key) | {"exists": True})
        return self

    def get(self, key: Data) -> Self:
        """Adds a read, whose result is an `Entry` or None."""
        raw = to_bytes("key", key)
        return self._add("get", raw, {}, lambda got: read_entry(raw, got) if got["found"] else None)

    def put(
        self, key: Data, value: Data, *, ttl: float | None = None, keep_ttl: bool = False
    ) -> Self:
        """Adds a put, whose result is the new version."""
        fields = bytes_field("value", value) | ttl_field(ttl)
        if keeps_ttl(keep_ttl, ttl):
            fields["keep_ttl"] = True
        return self._add("put", key, fields, lambda got: int(got["version"]))

    def delete(self, key: Data) -> Self:
        """Adds a delete, whose result is whether the key existed."""
        return self._add("delete", key, {}, lambda got: bool(got["existed"]))

    def increment(self, key: Data, by: int = 1, *, ttl: float | None = None) -> Self:
        """Adds an increment, whose result is the new number. `ttl` is for a key that it creates."""
        fields = {"by": integer("by", by, I64), **ttl_field(ttl)}
        return self._add("increment", key, fields, lambda got: int(got["value"]))

    def _add(self, kind: str, key: Data, fields: Json, read: Callable[[Json], Result]) -> Self:
        self._operations.append({kind: bytes_field("key", key) | fields})
        self._readers.append(read)
        self._key = self._key or to_bytes("key", key)
        return self

    def _with_conditions_of(self, other: "Batch") -> Self:
        both = copy.copy(self)
        both._compares = self._compares + other._compares
        return both

    def _encode(self) -> bytes:
        return json.dumps({"compares": self._compares, "operations": self._operations}).encode()

    def _decode(self, answer: Json) -> list[Result]:
        if answer["held"]:
            return [self._readers[index](got) for index, got in enumerate(answer["results"])]
        failed = answer["failed"]
        error = ConditionFailed(f"condition {failed['compare']} does not hold; nothing was written")
        error.index, error.version = failed["compare"], int(failed["version"])
        raise error
