"""The runs of workflows: listing, showing, awaiting, cancelling and retrying them."""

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
    """One thing that a run awaits. Times are seconds since 1970.

    `attempts` and `last_error` are set once an attempt has failed. `child` marks a child run.
    """

    kind: Literal["call", "http", "sleep", "signal", "patch"]
    target: str
    method: str
    status: Literal["waiting", "done", "refused", "unknown", "cancelled"]
    started: float
    ended: float | None
    due: float | None
    outcome: Any
    attempts: int | None = None
    last_error: str | None = None
    child: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """A run. `error` has a `name` and a `message`. A list leaves out the fields after it.

    `steps` follow the run's `first_step` earlier ones. `step_count` is set if there may be others.
    """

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
    first_step: int = 0
    step_count: int | None = None

    @property
    def held(self) -> bool:
        """Whether it is running and cannot go on. `error` then has the cause."""
        return self.status == "running" and (self.error or {}).get("name") == "held"


def _members(kind: type[Run | Step], fields: Json) -> Json:
    times = {name[:-3]: ms / 1000 for name, ms in fields.items() if name.endswith("_ms") and ms}
    return {name: times.get(name, fields.get(name)) for name in kind.__annotations__}


def _run(fields: Json) -> Run:
    if "status" not in fields:
        raise ValueError("not a run")
    steps = [Step(**_members(Step, {"child": False} | step)) for step in fields.get("steps", [])]
    return Run(**_members(Run, {"first_step": 0} | fields | {"steps": steps}))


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
        status: RunStatus | Literal["held"] | None = None,
        page_size: int = 1000,
    ) -> AsyncIterator[Run]:
        """Yields the runs of the objects with a prefix, page by page."""
        cursor: str | None = ""
        while cursor is not None:
            runs, cursor = await self._page(prefix, cursor, page_size, type=type, status=status)
            for run in runs:
                yield run

    async def show(
        self, key: str, name: str, *, type: str | None = None, first_step: int | None = None
    ) -> Run | None:
        """Returns a run with up to 200 steps, by default its last. None if it does not exist."""
        request = self._request(key, name, type)
        if first_step is not None:
            request.query["from"] = str(integer("first_step", first_step, range(2**32)))
        try:
            return await self._read(request)
        except ObjectError as error:
            if error.name == "unknown_run":
                return None
            raise

    async def wait(
        self, key: str, name: str, *, type: str | None = None, wait: float | None = None
    ) -> Run:
        """Returns the run once it has ended in any way, or as it is after `wait` seconds.

        The wait goes on through outages, and while the run is `held`.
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

    async def retry(self, key: str, name: str, *, type: str | None = None) -> bool:
        """Retries a held run, or resumes a failed one. False if it is done or cancelled."""
        request = self._request(key, name, type)
        request = replace(request, method="POST", path=f"{request.path}/retry")
        return await self._transport.call(request, lambda got: bool(got.json()["retried"]))

    async def retry_held(self, prefix: str = "", *, type: str | None = None) -> int:
        """Retries the held runs of the objects with a prefix, and returns their number."""

        def decode(got: Response) -> tuple[int, str | None]:
            page = got.json()
            return page["retried"], page["cursor"]

        total = 0
        cursor: str | None = ""
        while cursor is not None:
            headers = {"raftkv-prefix": escaped("prefix", prefix), "raftkv-cursor": cursor}
            request = Request("POST", f"{self._root}/workflows/retry", _given(type=type), headers)
            retried, cursor = await self._transport.call(request, decode)
            total += retried
        return total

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
