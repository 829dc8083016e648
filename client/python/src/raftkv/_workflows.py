"""The runs of workflows: listing, showing, awaiting and cancelling them."""

import builtins
import math
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from time import monotonic
from typing import Any, Literal

from ._errors import Error, InvalidArgument, ObjectError
from ._http import Response
from ._objects import PAGE_SIZES, _key_header
from ._outage import Outage
from ._transport import Request, Transport
from ._values import Json, escaped, integer, seconds

RunStatus = Literal["running", "done", "failed", "cancelled"]

POLL_S = 30


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One thing that a run awaits. Times are seconds since 1970."""

    kind: Literal["call", "http", "sleep", "signal", "patch"]
    target: str
    method: str
    status: Literal["waiting", "done", "refused", "unknown", "cancelled"]
    started: float
    ended: float | None
    due: float | None
    outcome: Any


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """A run. `error` has a `name` and a `message`. A list leaves out the last three fields."""

    type: str
    key: str
    name: str
    workflow: str
    status: RunStatus
    cancelling: bool
    started: float
    ended: float | None
    error: dict[str, str] | None
    arguments: Any
    result: Any
    steps: list[Step]


def _members(kind: type[Run | Step], fields: Json) -> Json:
    times = {name[:-3]: ms / 1000 for name, ms in fields.items() if name.endswith("_ms") and ms}
    return {name: times.get(name, fields.get(name)) for name in kind.__annotations__}


def _run(fields: Json) -> Run:
    if "status" not in fields:
        raise ValueError("not a run")
    steps = [Step(**_members(Step, step)) for step in fields.get("steps", [])]
    return Run(**_members(Run, fields | {"steps": steps}))


def _given(**texts: str | None) -> dict[str, str]:
    return {name: escaped(name, text) for name, text in texts.items() if text is not None}


class AsyncWorkflows:
    """The runs of a keyspace. An object's key and the name that its method chose identify one.

    `type` is the object's type, if several types have workflows.
    """

    def __init__(self, transport: Transport, root: str) -> None:
        self._transport, self._root = transport, root

    async def list(
        self,
        prefix: str = "",
        *,
        type: str | None = None,
        status: RunStatus | None = None,
        page_size: int = 1000,
    ) -> AsyncIterator[Run]:
        """Yields the runs of the objects with a prefix, page by page."""
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = await self._page(prefix, cursor, page_size, type=type, status=status)
            for run in runs:
                yield run

    async def show(self, key: str, name: str, *, type: str | None = None) -> Run | None:
        """Returns a run with its steps, or None if it does not exist."""
        try:
            return await self._read(self._request(key, name, type))
        except ObjectError as error:
            if error.name == "unknown_run":
                return None
            raise

    async def wait(
        self, key: str, name: str, *, type: str | None = None, wait: float | None = None
    ) -> Run:
        """Returns the run once it has ended in any way, or as it is after `wait` seconds.

        The wait goes on through outages.
        """
        end = math.inf if wait is None else monotonic() + seconds("wait", wait)
        request = self._request(key, name, type)
        run, outage = await self._read(request), Outage(f"the wait for the run {name!r}")
        while run.status == "running" and (left := end - monotonic()) > 0:
            try:
                run = await self._read(replace(request, wait=min(POLL_S, left)))
                outage.end()
            except Error as error:
                if monotonic() < end:
                    await outage.outlast(error)
                if monotonic() >= end:
                    raise
        return run

    async def cancel(
        self, key: str, name: str, *, type: str | None = None, force: bool = False
    ) -> None:
        """Asks a run to stop, so that it can compensate. `force` ends it without running code."""
        if not isinstance(force, bool):
            raise InvalidArgument("force must be a bool")
        request = replace(self._request(key, name, type), method="DELETE", is_write=True)
        request.query["force"] = str(force).lower()
        await self._transport.call(request, lambda got: got.json())

    def _request(self, key: str, name: str, type: str | None) -> Request:
        if not isinstance(name, str) or not name:
            raise InvalidArgument("a run's name must be a str that is not empty")
        path = f"{self._root}/objects/-/workflows/-"
        return Request("GET", path, _given(name=name, type=type), _key_header(key))

    async def _read(self, request: Request) -> Run:
        return await self._transport.call(request, lambda got: _run(got.json()))

    async def _page(
        self, prefix: str, cursor: str, size: int, **filters: str | None
    ) -> tuple[builtins.list[Run], str | None]:
        def decode(got: Response) -> tuple[list[Run], str | None]:
            page = got.json()
            return [_run(fields) for fields in page["runs"]], page["cursor"]

        query = _given(**filters, limit=str(integer("page_size", size, PAGE_SIZES)))
        headers = {"raftkv-prefix": escaped("prefix", prefix), "raftkv-cursor": cursor}
        return await self._transport.call(
            Request("GET", f"{self._root}/workflows", query, headers), decode
        )
