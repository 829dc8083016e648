"""The steps of a read-modify-write. Its caller runs the user's function between them."""

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING

from ._batch import Batch, Result
from ._errors import ConditionFailed, InvalidArgument, VersionMismatch
from ._outage import pauses
from ._values import Data, Entry, integer, to_keys

if TYPE_CHECKING:
    from ._client import AsyncClient

ATTEMPTS = 32


class Update:
    def __init__(self, client: "AsyncClient", keys: Iterable[Data], attempts: int) -> None:
        self._client, self._keys = client, to_keys(keys)
        if len(set(self._keys)) < len(self._keys):
            raise InvalidArgument("keys has a key twice: give each key once")
        self._attempts = self._left = integer("attempts", attempts, range(1, 1001))
        self._pauses = pauses()
        self._guarded = Batch()

    async def read(self) -> list[Entry | None]:
        entries = await self._client.read_many(self._keys)
        self._guarded = Batch()
        for key, entry in zip(self._keys, entries, strict=True):
            self._guarded.if_version(key, entry.version if entry else 0)
        return entries

    async def write(self, batch: object) -> list[Result] | None:
        """Returns None, after a pause, if a key has changed since `read`."""
        if not isinstance(batch, Batch):
            kind = type(batch).__name__
            raise InvalidArgument(f"the function must return a raftkv.Batch, not {kind}")
        if not batch._operations and not batch._compares:
            return []
        try:
            return await self._client.atomic(batch._with_conditions_of(self._guarded))
        except ConditionFailed as error:
            changed = error.index - len(batch._compares)
            if changed < 0:
                raise
        self._left -= 1
        if not self._left:
            conflict = f"another write came first in each of {self._attempts} attempts"
            message = f"{conflict}, last to key {changed}; nothing was written"
            raise VersionMismatch(message, "version_mismatch")
        await asyncio.sleep(next(self._pauses))
        return None
