"""Queues, on a keyspace that runs the plugin `queue`."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Any

from ._consumer import AsyncConsumer, Settings
from ._errors import MALFORMED, Error, InvalidArgument, PluginError
from ._http import Response
from ._message import MAX_HIDDEN_S, MAX_RECEIVED, AsyncMessage, milliseconds, spread
from ._outage import Outage
from ._values import U64, integer, seconds, to_bytes

if TYPE_CHECKING:
    from ._client import AsyncClient

UNKNOWN_REQUEST = 1_000_001
MAX_CONCURRENCY = 256
# Bounds the time for which a hung node delays a waiter.
LONGEST_WAIT_S = 15
# A receive may only move dead letters. So it goes on this long after its wait, if more are visible.
GRACE_S = 1
# A member of each answer, so that no other 200, such as a proxy's, counts as one.
ANSWERS = {"send": "id", "receive": "messages", "extend": "deadline_ms", "ack": "id"}


@dataclass(frozen=True)
class QueueStatus:
    """`messages` counts hidden ones, but no dead letters. `max_deliveries` is 0 for no limit."""

    messages: int
    dead: int
    max_deliveries: int
    # The seconds until a message is visible; None if there is no message.
    next_in: float | None


@dataclass(frozen=True)
class DeadLetter:
    """A message that was not acknowledged within the limit of deliveries."""

    id: int
    deliveries: int
    body: str


class AsyncQueue:
    """One queue. Its name is its routing key."""

    def __init__(self, client: "AsyncClient", name: str) -> None:
        if not isinstance(name, str) or not to_bytes("name", name):
            raise InvalidArgument("a queue's name must be a str that is not empty")
        self._client, self.name = client, name
        self._is_checked = False

    async def send(self, body: str, *, delay: float = 0) -> int:
        """Adds a message, which is hidden for `delay` seconds. Returns its id."""
        if not isinstance(body, str):
            raise InvalidArgument(f"body must be str, such as JSON, not {type(body).__name__}")
        to_bytes("body", body)
        sent = await self._apply("send", body=body, delay_ms=milliseconds("delay", delay))
        return int(sent["id"])

    async def receive(
        self, *, max: int = 1, visibility: float = 30, wait: float = 0
    ) -> list[AsyncMessage]:
        """Takes up to `max` messages, and hides them. Returns none after `wait` seconds.

        The wait goes on through outages.
        """
        integer("max", max, range(1, MAX_RECEIVED + 1))
        seconds("visibility", visibility, 0.001, MAX_HIDDEN_S)
        deadline, backoff = monotonic() + seconds("wait", wait), spread()
        messages = await self._take(max, visibility)
        outage = Outage(f"the wait for the queue {self.name!r}")
        while not messages:
            await asyncio.sleep(min(next(backoff), deadline - monotonic()))
            try:
                if monotonic() > deadline + GRACE_S or not await self._until_ready(deadline):
                    break
                messages = await self._take(max, visibility)
                outage.end()
            except Error as error:
                if monotonic() >= deadline:
                    raise
                await outage.outlast(error)
        return messages

    async def consume(
        self,
        handler: Callable[[AsyncMessage], Awaitable[object]],
        *,
        concurrency: int = 1,
        visibility: float = 30,
        backoff: float = 1,
        max_backoff: float = 300,
        on_error: Callable[[BaseException, AsyncMessage | None], object] | None = None,
    ) -> AsyncConsumer:
        """Starts to call `handler` for each message, which stays hidden while the handler runs.

        A return acknowledges the message. An exception gives it back for `backoff` seconds, and
        twice as long with each delivery. Errors go to `on_error`, or to the logger `raftkv`.
        """
        if not callable(handler) or not (on_error is None or callable(on_error)):
            raise InvalidArgument("handler and on_error must be functions")
        settings = Settings(
            handler=handler,
            on_error=on_error,
            concurrency=integer("concurrency", concurrency, range(1, MAX_CONCURRENCY + 1)),
            visibility=seconds("visibility", visibility, 1, MAX_HIDDEN_S),
            backoff=seconds("backoff", backoff, 0, MAX_HIDDEN_S),
            max_backoff=seconds("max_backoff", max_backoff, backoff, MAX_HIDDEN_S),
        )
        await self.status()
        return AsyncConsumer(self, settings)

    async def status(self) -> QueueStatus:
        """Counts the messages and the dead letters."""
        return (await self._look(0, 0))[0]

    async def configure(self, *, max_deliveries: int) -> None:
        """Sets the deliveries after which a message becomes a dead letter; 0 for no limit."""
        limit = integer("max_deliveries", max_deliveries, range(2**32))
        await self._apply("configure", max_deliveries=limit)

    async def dead_letters(self) -> AsyncIterator[DeadLetter]:
        """Yields the dead letters, page by page."""
        cursor: dict[str, int] | None = {}
        while cursor is not None:
            letters, cursor = await self._dead_page(cursor)
            for letter in letters:
                yield letter

    async def redrive(self, id: int | None = None) -> int:
        """Sends one dead letter again, or all, each with a new id. Returns their number."""
        return await self._sweep("redrive", "redriven", id)

    async def drop_dead(self, id: int | None = None) -> int:
        """Removes one dead letter, or all. Returns their number."""
        return await self._sweep("drop_dead", "removed", id)

    async def purge(self) -> int:
        """Removes all messages, hidden ones too, but no dead letters. Returns their number."""
        return await self._sweep("purge", "removed", None)

    async def _sweep(self, op: str, counted: str, id: int | None) -> int:
        if id is not None:
            return int((await self._apply(op, id=integer("id", id, U64)))[counted])
        answer = await self._apply(op)
        # The first count bounds the work, however fast others add more.
        done, total = int(answer[counted]), answer[counted] + answer["remaining"]
        while answer["remaining"] and done < total:
            answer = await self._apply(op)
            done += answer[counted]
        return done

    async def _dead_page(
        self, cursor: dict[str, int]
    ) -> tuple[list[DeadLetter], dict[str, int] | None]:
        query = json.dumps({"op": "dead", "max": MAX_RECEIVED, **cursor})
        page = json.loads(await self._checked("dead", lambda: self._client.query(self.name, query)))
        letters = [DeadLetter(one["id"], one["deliveries"], one["body"]) for one in page["dead"]]
        return letters, None if page["after"] is None else {"after": page["after"]}

    async def _take(self, count: int, visibility: float) -> list[AsyncMessage]:
        sent, visibility_ms = monotonic(), milliseconds("visibility", visibility)
        try:
            answer = await self._apply("receive", max=count, visibility_ms=visibility_ms)
        except PluginError as error:
            if count == 1 or error.plugin_code is not None:
                raise
            # Before version 0.1.3, the plugin runs out of fuel for many long messages.
            return await self._take(count // 2, visibility)
        return [AsyncMessage(self, fields, sent, visibility) for fields in answer["messages"]]

    async def _until_ready(self, deadline: float) -> bool:
        """Returns whether a message is visible by the deadline."""
        status, index = await self._look(0, 0)
        while status.next_in != 0 and (left := deadline - monotonic()) > 0:
            status, index = await self._look(index, min(left, LONGEST_WAIT_S))
        return status.next_in == 0

    async def _look(self, index: int, wait: float) -> tuple[QueueStatus, int]:
        try:
            answer, index = await self._client.wait(self.name, '{"op":"status"}', index, wait=wait)
            got = {"dead": 0, "max_deliveries": 0} | json.loads(answer)
            next_ms = got["next_ms"]
            next_in = None if next_ms is None else max(0, next_ms - got["now_ms"]) / 1000
            status = QueueStatus(got["messages"], got["dead"], got["max_deliveries"], next_in)
        except InvalidArgument:
            if not index:
                raise
            # A shard that was rebuilt from an old replica may not have reached the index.
            return await self._look(0, 0)
        except (PluginError, *MALFORMED) as error:
            if isinstance(error, PluginError) and error.plugin_code is None:
                raise
            raise Error(
                "the keyspace does not run the plugin queue: select one that does, or create one "
                "with `raft-kv-client keyspace create jobs --plugin queue`",
                "other_plugin",
            ) from None
        self._is_checked = True
        return status, index

    async def _apply(self, op: str, urgency: float | None = None, **fields: object) -> Any:
        command = json.dumps({"op": op, **fields}, ensure_ascii=False).encode()
        request = self._client._write("POST", "/apply/", self.name, command)
        request.urgency = urgency
        # Only the extensions of one message need an order.
        if op in ("receive", "ack", "extend"):
            request.lane = f"extend {fields['id']}" if op == "extend" else op

        def decode(got: Response) -> Any:
            answer = got.json()
            if op in ANSWERS and ANSWERS[op] not in dict(answer):
                raise ValueError("not the plugin's answer")
            return answer

        return await self._checked(op, lambda: self._client._transport.call(request, decode))

    async def _checked(self, op: str, call: Callable[[], Awaitable[Any]]) -> Any:
        # A query comes first, so that no command reaches another plugin.
        if not self._is_checked:
            await self.status()
        try:
            return await call()
        except PluginError as error:
            if error.plugin_code != UNKNOWN_REQUEST:
                raise
            raise Error(
                f"the keyspace's plugin does not know `{op}`: activate queue 0.1.3 or later with "
                "`raft-kv-client plugin activate`",
                "other_plugin",
            ) from error
