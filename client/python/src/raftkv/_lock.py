"""Locks, on a keyspace that runs the plugin `lock`.

Invariants:
- A lease counts from when its command was sent, so it ends here before it does in the cluster.
- A lock that counts as lost stays lost, whatever a late renewal answers.
- It is released only when its holder lets go, who may need time to stop after a loss.
"""

import asyncio
import json
import os
import threading
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, Self

from ._errors import (
    MALFORMED,
    Closed,
    Error,
    InvalidArgument,
    LockHeld,
    NotFound,
    PluginError,
    Unavailable,
)
from ._http import Response
from ._outage import Outage, is_fault
from ._values import seconds, to_bytes

if TYPE_CHECKING:
    from ._client import AsyncClient

# The plugin's failure codes, and its limits.
HELD, NOT_HELD = 1, 2
MAX_NAME_BYTES = 1024
MAX_TTL_S = 86_400
# Shares of the TTL. A shard's time may run a tenth fast, and the holder gets a tenth to stop.
RENEWED_AFTER, LOST_AFTER = 1 / 3, 0.8
# Bounds the time for which a hung node delays a waiter.
LONGEST_WAIT_S = 15
# The answer to `holder` for a free lock. A node gives it to one waiter at a time.
FREE = '{"holder":null}'


class Remote:
    """One lock in the cluster. Its name is its routing key."""

    def __init__(self, client: "AsyncClient", name: str, *, owner: str, ttl: float) -> None:
        for label, text in ("name", name), ("owner", owner):
            if not isinstance(text, str) or not 0 < len(to_bytes(label, text)) <= MAX_NAME_BYTES:
                raise InvalidArgument(f"{label} must be a str of 1 to {MAX_NAME_BYTES} bytes")
        self._client, self.transport = client, client._transport
        self.name, self.owner, self.ttl = name, owner, seconds("ttl", ttl, 1, MAX_TTL_S)
        self.ttl_ms = round(ttl * 1000)

    async def apply(self, op: str, **fields: object) -> Any:
        command = json.dumps({"op": op, "lock": self.name, **fields})
        request = self._client._write("POST", "/apply/", self.name, command.encode())
        request.urgency = self.ttl / 2 if op == "renew" else self.transport.timeout
        request.lane = "lease" if "token" in fields else ""

        def decode(got: Response) -> Any:
            lease = got.json()
            # Any other 200, such as a proxy's, must not count as a renewal.
            if op != "release" and lease["token"] != fields.get("token", int(lease["token"])):
                raise ValueError("not this lease")
            return lease

        return await self.transport.call(request, decode)

    async def holder(self, index: int = 0, wait: float = 0) -> tuple[str | None, int]:
        """Returns the owner and an index, at this waiter's turn or after `wait`."""
        query = json.dumps({"op": "holder", "lock": self.name})
        try:
            response, index = await self._client._wait(self.name, query, index, wait, FREE)
            lease = json.loads(response)["holder"]
            return lease and lease["owner"], index
        except InvalidArgument:
            if not index:
                raise
            # A shard that was rebuilt from an old replica may not have reached the index.
            return await self.holder()
        except (PluginError, *MALFORMED) as error:
            if index and isinstance(error, Error) and is_fault(error):
                raise
            raise Error(
                "the keyspace does not run the plugin lock: select one that does, or create one "
                "with `raft-kv-client keyspace create locks --plugin lock`",
                "other_plugin",
            ) from None

    async def lock(self, wait: float) -> "AsyncLock":
        deadline, outage = monotonic() + wait, Outage(f"the wait for the lock {self.name!r}")
        # A query comes first, so that no command reaches another plugin.
        owner, index = await self.holder()
        while True:
            try:
                if owner is None:
                    if lock := await AsyncLock._try(self):
                        return lock
                elif monotonic() >= deadline:
                    raise LockHeld(f"{owner} holds the lock {self.name!r}")
                left = max(0, deadline - monotonic())
                owner, index = await self.holder(index if left else 0, min(left, LONGEST_WAIT_S))
                outage.end()
            except Error as error:
                if monotonic() >= deadline:
                    raise
                await outage.outlast(error)


class AsyncLock:
    """A held lock. A task renews its lease until it is released or lost."""

    def __init__(self, remote: Remote) -> None:
        self._remote = remote
        self._token = 0
        self._pid = os.getpid()
        self._held_until = 0.0
        # The blocking client reads `held` from other threads.
        self._guard = threading.RLock()
        self._acquiring = asyncio.create_task(self._acquire())
        self._keeping = asyncio.create_task(self._keep())
        self._releasing: asyncio.Task[None] | None = None
        remote.transport.closers.add(self.release)

    @classmethod
    async def _try(cls, remote: Remote) -> Self | None:
        lock = cls(remote)
        try:
            await asyncio.wait([lock._acquiring])
            lock._acquiring.result()
            if not lock.held:
                raise Unavailable("taking the lock took most of its TTL")
        except BaseException as error:
            lock._let_go()
            if isinstance(error, PluginError) and error.plugin_code in (HELD, NOT_HELD):
                return None
            raise
        return lock

    @property
    def token(self) -> int:
        """The fencing token: higher than that of every earlier holder."""
        return self._token

    @property
    def held(self) -> bool:
        """Whether the lease still holds, by this machine's monotonic clock."""
        with self._guard:
            return not self._releasing and monotonic() < self._held_until

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock is lost or released. Returns False if `timeout` is over first."""
        limit = None if timeout is None else seconds("timeout", timeout)
        await asyncio.wait([self._keeping], timeout=limit)
        return not self.held

    async def release(self) -> None:
        """Releases the lock, even if cancelled. After an error it is free when its TTL is over."""
        if self._pid != os.getpid():
            raise Closed("the lock was taken before a fork: only that process can release it")
        await asyncio.shield(self._let_go())

    async def _acquire(self) -> float:
        remote, sent = self._remote, monotonic()
        lease = await remote.apply("acquire", owner=remote.owner, ttl_ms=remote.ttl_ms)
        self._token = lease["token"]
        if monotonic() > sent + remote.ttl * RENEWED_AFTER:
            # Little of the lease is left, so the holder begins after a renewal.
            sent = monotonic()
            await remote.apply("renew", token=self._token, ttl_ms=remote.ttl_ms)
        self._held_until = sent + remote.ttl * LOST_AFTER
        return sent

    async def _keep(self) -> None:
        ttl = self._remote.ttl
        try:
            with suppress(Error, TimeoutError):
                sent = await asyncio.shield(self._acquiring)
                while self.held:
                    async with asyncio.timeout(self._held_until - monotonic()):
                        await asyncio.sleep(sent + ttl * RENEWED_AFTER - monotonic())
                        sent = await self._renew()
                    with self._guard:
                        if self.held:
                            self._held_until = sent + ttl * LOST_AFTER
        finally:
            self._held_until = 0

    async def _renew(self) -> float:
        """Returns the time at which the renewal that succeeded was sent."""
        outage = Outage(f"the renewal of the lock {self._remote.name!r}")
        while True:
            sent = monotonic()
            try:
                await self._remote.apply("renew", token=self._token, ttl_ms=self._remote.ttl_ms)
                return sent
            except Error as error:
                if isinstance(error, PluginError | NotFound | Closed) and not is_fault(error):
                    raise
                outage.report(error)
                await outage.pause()

    def _let_go(self) -> asyncio.Task[None]:
        if not self._releasing:
            self._keeping.cancel()
            self._releasing = asyncio.create_task(self._release())
            # Nobody may be left to await it, and asyncio would log its error.
            self._releasing.add_done_callback(lambda task: task.cancelled() or task.exception())
        return self._releasing

    async def _release(self) -> None:
        try:
            with suppress(Error):
                await self._acquiring
            if self._token:
                await self._remote.apply("release", token=self._token)
        except PluginError as error:
            if error.plugin_code != NOT_HELD:
                raise
        finally:
            self._remote.transport.closers.discard(self.release)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.release()
