"""The asyncio client: each call as an HTTP request, and the decoding of its answer."""

import copy
import inspect
import math
import os
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, Self, TypeVar, cast, overload

from ._batch import Batch, Result
from ._config import Tls, keyspace_path
from ._errors import InvalidArgument, NotFound
from ._http import Response
from ._lock import AsyncLock, Remote
from ._objects import AsyncObject, AsyncObjects
from ._queue import AsyncQueue
from ._transaction import AsyncTransaction, Draft
from ._transport import Request, Transport
from ._update import ATTEMPTS, Update
from ._values import (
    I64,
    U64,
    Data,
    Entry,
    Kind,
    Waited,
    duration,
    escaped,
    integer,
    keeps_ttl,
    read_bytes,
    read_entry,
    seconds,
    to_bytes,
    to_keys,
    ttl_field,
)
from ._watch import AsyncWatch
from ._workflows import AsyncWorkflows

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")

SILENT_INTERVALS = 3


class AsyncClient:
    """A client for one event loop at a time. It connects at its first call.

    `endpoints` is a list of `HOST:PORT` or URLs, or one string with commas. `timeout` bounds each
    call with all its retries. All times are in seconds, and a `str` stands for its UTF-8 bytes.
    With `coalesce`, concurrent calls share requests; each keeps its own result and retries.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        timeout: float = 10,
        token: str | None = None,
        tls: Tls | ssl.SSLContext | None = None,
        coalesce: bool = True,
    ) -> None:
        self._transport = Transport(endpoints, timeout, token, tls, coalesces=coalesce)
        self._root = ""

    def keyspace(self, name: str) -> Self:
        """Returns a client of another keyspace. It shares the connections, and so `close`."""
        other = copy.copy(self)
        other._root = keyspace_path(name)
        return other

    def objects(self, keyspace: str | None = None) -> AsyncObjects[AsyncObject, Any]:
        """Returns the objects of a keyspace, by default of this client's."""
        return AsyncObjects(self if keyspace is None else self.keyspace(keyspace), AsyncObject)

    def workflows(self, keyspace: str | None = None) -> AsyncWorkflows:
        """Returns the runs of a keyspace's workflows, by default of this client's."""
        return AsyncWorkflows(
            self._transport, self._root if keyspace is None else keyspace_path(keyspace)
        )

    def queue(self, name: str) -> AsyncQueue:
        """Returns a queue. The keyspace must run the plugin `queue`."""
        return AsyncQueue(self, name)

    async def get(self, key: Data, *, stale: bool = False) -> bytes | None:
        """Returns the value, or None. With `stale`, a replica may answer with an earlier state."""
        entry = await self.get_entry(key, stale=stale)
        return entry.value if entry else None

    async def get_entry(self, key: Data, *, stale: bool = False) -> Entry | None:
        """Like `get`, with the version and the remaining TTL."""

        def decode(got: Response) -> Entry:
            version, ttl_ms = int(got.headers["raftkv-version"]), got.headers.get("raftkv-ttl-ms")
            ttl = None if ttl_ms is None else int(ttl_ms) / 1000
            return Entry(to_bytes("key", key), got.content, version, ttl)

        request = Request("GET", f"{self._root}/kv/", _freshness(stale), _key_header(key))
        try:
            return await self._transport.call(request, decode)
        except NotFound as error:
            if error.code == "not_found":
                return None
            raise

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: float | None = None,
        keep_ttl: bool = False,
        if_version: int | None = None,
        if_absent: bool = False,
        if_exists: bool = False,
    ) -> int:
        """Returns the new version. Raises VersionMismatch unless the condition holds.

        A put removes the key's TTL, unless it sets one or has `keep_ttl`.
        """
        if (if_version is not None) + bool(if_absent) + bool(if_exists) > 1:
            raise InvalidArgument("a put takes only one of if_version, if_absent and if_exists")
        request = self._write("PUT", "/kv/", key, to_bytes("value", value))
        request.query = ttl_field(ttl) | _condition(0 if if_absent else if_version)
        if keeps_ttl(keep_ttl, ttl):
            request.query["keep_ttl"] = "true"
        if if_exists:
            request.headers["if-match"] = "*"
        return await self._transport.call(request, lambda got: int(got.json()["version"]))

    async def delete(self, key: Data, *, if_version: int | None = None) -> bool:
        """Returns whether the key existed. Raises VersionMismatch unless the condition holds."""
        request = self._write("DELETE", "/kv/", key)
        request.query = _condition(if_version)
        return await self._transport.call(request, lambda got: bool(got.json()["existed"]))

    async def increment(self, key: Data, by: int = 1, *, ttl: float | None = None) -> int:
        """Adds to a signed 64-bit decimal number, and returns it. A missing key counts as 0.

        `ttl` applies only if this call creates the key; a live key keeps its deadline.
        """
        request = self._write("POST", "/kv/increment", key)
        request.query = {"by": str(integer("by", by, I64))} | ttl_field(ttl)
        return await self._transport.call(request, lambda got: int(got.json()["value"]))

    async def atomic(self, batch: Batch) -> list[Result]:
        """Runs all operations and returns their results, or raises ConditionFailed."""
        if not isinstance(batch, Batch):
            raise InvalidArgument(f"batch must be a raftkv.Batch, not {type(batch).__name__}")
        request = Request("POST", f"{self._root}/kv-atomic", body=batch._encode(), is_write=True)
        request.key = batch._key
        return await self._transport.call(request, lambda got: batch._decode(got.json()))

    async def read_many(self, keys: Iterable[Data]) -> list[Entry | None]:
        """Returns the entry of each key, or None, as they all were at one moment."""
        batch = Batch()
        for key in to_keys(keys):
            batch.get(key)
        if not batch._operations:
            return []
        request = Request("POST", f"{self._root}/kv-atomic", body=batch._encode())
        entries = await self._transport.call(request, lambda got: batch._decode(got.json()))
        return cast("list[Entry | None]", entries)

    async def update(
        self,
        keys: Iterable[Data],
        change: Callable[[list[Entry | None]], Batch | Awaitable[Batch]],
        *,
        attempts: int = ATTEMPTS,
    ) -> list[Result]:
        """Reads the keys, and runs the batch that `change` makes of their entries.

        If one of the keys has changed meanwhile, it starts again, so `change` may run several
        times. Raises VersionMismatch after `attempts`.
        """
        update, results = Update(self, keys, attempts), None
        while results is None:
            batch = change(await update.read())
            results = await update.write(await batch if inspect.isawaitable(batch) else batch)
        return results

    @overload
    async def transact(
        self, build: Callable[[AsyncTransaction], tuple[Awaitable[A], Awaitable[B]]]
    ) -> tuple[A, B]: ...

    @overload
    async def transact(
        self, build: Callable[[AsyncTransaction], tuple[Awaitable[A], Awaitable[B], Awaitable[C]]]
    ) -> tuple[A, B, C]: ...

    @overload
    async def transact(
        self, build: Callable[[AsyncTransaction], list[Awaitable[A]]]
    ) -> list[A]: ...

    async def transact(self, build: Callable[[AsyncTransaction], object]) -> Any:
        """Runs the calls that `build` returns, all or none, and returns their results.

        They must be in one keyspace. The error of a failed call has its position in `call`.
        """
        draft = Draft(self)
        with draft.describing(build):
            calls = build(AsyncTransaction(draft))
        return await draft.commit(calls)

    async def scan(
        self, prefix: Data = b"", *, page_size: int = 1000, stale: bool = False
    ) -> AsyncIterator[Entry]:
        """Yields the entries with a prefix in key order. A page has only whole transactions."""
        cursor: str | None = ""
        while cursor is not None:
            entries, cursor = await self._page(prefix, cursor, page_size, stale)
            for entry in entries:
                yield entry

    async def _page(
        self, prefix: Data, cursor: str, size: int, stale: bool
    ) -> tuple[list[Entry], str | None]:
        def decode(got: Response) -> tuple[list[Entry], str | None]:
            page = got.json()
            entries = [read_entry(read_bytes(pair, "key"), pair) for pair in page["pairs"]]
            return entries, page.get("cursor")

        query = {"limit": str(integer("page_size", size, range(1, 10_001)))} | _freshness(stale)
        headers = {"raftkv-prefix": escaped("prefix", prefix), "raftkv-cursor": cursor}
        request = Request("GET", f"{self._root}/kv", query, headers)
        return await self._transport.call(request, decode)

    async def apply(self, key: Data, command: Data) -> bytes:
        """Runs a command of the keyspace's plugin. A refusal raises PluginError."""
        request = self._write("POST", "/apply/", key, to_bytes("command", command))
        return await self._transport.call(request, lambda got: got.content)

    async def query(self, key: Data, query: Data, *, stale: bool = False) -> bytes:
        """Runs a query of the keyspace's plugin. A refusal raises PluginError."""
        request = self._query(key, query, _freshness(stale))
        return await self._transport.call(request, lambda got: got.content)

    async def wait(
        self, key: Data, query: Data, after_index: int = 0, *, wait: float = 30
    ) -> Waited:
        """Runs a query once the key's slot has changed after the index, or after `wait` seconds.

        Index 0 answers at once. The response may be unchanged, so call this in a loop.
        """
        return await self._wait(key, query, after_index, wait)

    async def _wait(
        self, key: Data, query: Data, after_index: int, wait: float, awaited: str | None = None
    ) -> Waited:
        index = integer("after_index", after_index, U64)
        seconds("wait", wait, 0, 300)
        request = self._query(key, query, {"after_index": str(index)})
        request.wait = wait if index else 0
        if awaited:
            request.headers["raftkv-await"] = awaited
        return await self._transport.call(
            request, lambda got: Waited(got.content, int(got.headers["raftkv-index"]))
        )

    async def watch(
        self,
        *,
        key: Data | None = None,
        prefix: Data | None = None,
        topic: Data | None = None,
        topic_prefix: Data | None = None,
        object_type: str | None = None,
        routing_key: Data | None = None,
        resume: str | None = None,
        keys_only: bool = False,
        kinds: Iterable[Kind] = (),
        progress: float = 5,
    ) -> AsyncWatch:
        """Watches one of `key`, `prefix`, `topic` and `topic_prefix`.

        The watch sees every write that begins after this returns, or all after the token `resume`.
        `routing_key` limits topics to one slot. `progress` is the time between progress
        notifications.
        `object_type` selects the topics of a type other than the plugin's main one.
        """
        fields = {"key": key, "prefix": prefix, "topic": topic, "topic_prefix": topic_prefix}
        if sum(value is not None for value in fields.values()) != 1:
            raise InvalidArgument("a watch takes exactly one of key, prefix, topic, topic_prefix")
        if isinstance(kinds, str):
            raise InvalidArgument(f"kinds must be a list, such as [{kinds!r}]")
        fields |= {
            "type": object_type,
            "routing_key": routing_key,
            "token": resume,
            "keys_only": "true" if keys_only else None,
            "kinds": ",".join(kinds) or None,
            "progress": duration(seconds("progress", progress, 0.1, 60)),
        }
        query = {name: escaped(name, value) for name, value in fields.items() if value is not None}
        request = Request("GET", f"{self._root}/watch", query, silence=SILENT_INTERVALS * progress)
        return await AsyncWatch._open(self._transport, request)

    async def list_and_watch(
        self, prefix: Data, *, keys_only: bool = False, progress: float = 5
    ) -> tuple[list[Entry], AsyncWatch]:
        """Returns the entries with a prefix, and a watch that misses no change after them."""
        # The watch comes first, so that its position is before every snapshot of the list.
        watch = await self.watch(prefix=prefix, keys_only=keys_only, progress=progress)
        try:
            entries = [entry async for entry in self.scan(prefix)]
        except BaseException:
            await watch.close()
            raise
        watch._listed = {entry.key: entry.version for entry in entries}
        return entries, watch

    async def lock(
        self, name: str, *, ttl: float = 15, wait: float | None = None, owner: str | None = None
    ) -> AsyncLock:
        """Waits until a lock is free, and takes it. Raises LockHeld after `wait` seconds.

        The lock outlives a crashed holder by `ttl`. One granted to a cancelled call is released.
        """
        owner = f"process {os.getpid()}" if owner is None else owner
        limit = math.inf if wait is None else seconds("wait", wait)
        return await Remote(self, name, owner=owner, ttl=ttl).lock(limit)

    async def close(self) -> None:
        """Releases the locks, ends the watches and closes the connections, in all keyspaces."""
        await self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _write(self, method: str, path: str, key: Data, body: bytes = b"") -> Request:
        return Request(method, self._root + path, {}, _key_header(key), body, is_write=True)

    def _query(self, key: Data, query: Data, options: dict[str, str]) -> Request:
        body = to_bytes("query", query)
        return Request("POST", f"{self._root}/query/", options, _key_header(key), body)


def _key_header(key: Data) -> dict[str, str]:
    # Unlike a path, the header carries every key: also "..", and those beyond a URL's length.
    return {"raftkv-key": escaped("key", key)}


def _freshness(stale: bool) -> dict[str, str]:
    return {"stale": "true"} if stale else {}


def _condition(version: int | None) -> dict[str, str]:
    return {} if version is None else {"if_version": str(integer("if_version", version, U64))}
