"""Sends the calls that begin in one turn of the event loop as one `POST /batch`.

Invariants:
- A call gets the response that it would get alone, as soon as its record arrives.
- No call waits for a timer, or for another batch.
- A call whose caller has left is not sent, and a batch without callers frees its connection.
"""

import asyncio
import re
from dataclasses import dataclass
from time import monotonic

from ._errors import parse_error
from ._http import ProtocolError, Response
from ._pool import Endpoint, Pool

MAX_CALL_BYTES = 16 << 10
# The slowest steady transfer sends this within half of an attempt's time.
MAX_BATCH_BYTES = 32 << 10
REFUSED_FOR_S = 60

_TARGET = re.compile(r"(/ks/[^/]+|)(/(?:kv/|kv-atomic|apply/|query/|objects/-/|transact)[^/]*)")
_CONTENT_TYPE = "application/vnd.raftkv.batch"


@dataclass(slots=True)
class Member:
    """A call in a batch. An answer of None means that it did not run, and must be sent alone."""

    record: bytes
    answer: asyncio.Future[Response | OSError | None]
    may_have_run: bool = False


def to_record(
    method: str, target: str, headers: dict[str, str], body: bytes
) -> tuple[str, bytes] | None:
    """Returns the path of the call's keyspace and its record, if a batch can carry it."""
    if not (match := _TARGET.fullmatch(target)):
        return None
    head = f"{method} {match[2]} {len(body)}"
    for name, value in headers.items():
        head += f"\t{name}:{value}"
    if len(head) + len(body) > MAX_CALL_BYTES:
        return None
    return match[1], f"{head}\n".encode() + body


class Coalescer:
    """The batches for one endpoint."""

    def __init__(self, pool: Pool, endpoint: Endpoint) -> None:
        self.pool, self.endpoint = pool, endpoint
        self.loop = asyncio.get_running_loop()
        self.gathering: dict[str, _Batch] = {}
        self.tasks: set[asyncio.Task[None]] = set()
        self._most_calls, self._refused_until = 0, 0.0

    @property
    def is_useful(self) -> bool:
        """Whether the node takes batches, and other calls are under way."""
        return bool(self._most_calls and (self.pool.busy or self.gathering))

    def note_offer(self, response: Response) -> None:
        if not self._most_calls and monotonic() > self._refused_until:
            offer = response.headers.get("raftkv-batch", "")
            self._most_calls = int(offer) if offer.isdecimal() else 0

    def note_refusal(self) -> None:
        """The endpoint may be a proxy without the route."""
        self._most_calls, self._refused_until = 0, monotonic() + REFUSED_FOR_S

    async def send(self, root: str, member: Member, patience: float) -> Response | None:
        batch, size = self.gathering.get(root), len(member.record)
        if not batch or batch.callers >= self._most_calls or batch.size + size > MAX_BATCH_BYTES:
            batch = self.gathering[root] = _Batch(self, root, patience)
        batch.members.append(member)
        batch.size += size
        batch.callers += 1
        try:
            answer = await member.answer
        finally:
            batch.leave()
        if isinstance(answer, OSError):
            raise answer
        return answer


class _Batch:
    def __init__(self, owner: Coalescer, root: str, patience: float) -> None:
        self._owner, self._root, self._patience = owner, root, patience
        self.members: list[Member] = []
        self.size = self.callers = 0
        self._unanswered: dict[int, Member] = {}
        self._outer: Response | None = None
        self._task: asyncio.Task[None] | None = None
        owner.loop.call_soon(self._start)

    def leave(self) -> None:
        self.callers -= 1
        if self.callers or not self._task or self._owner.loop.is_closed():
            return
        if any(member.answer.cancelled() for member in self.members):
            self._task.cancel()

    def _start(self) -> None:
        owner = self._owner
        if owner.gathering.get(self._root) is self:
            del owner.gathering[self._root]
        if self.callers < 2 or owner.pool.is_closed:
            self._answer_rest(None)
        else:
            self._task = owner.loop.create_task(self._exchange())
            owner.tasks.add(self._task)
            self._task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[None]) -> None:
        self._owner.tasks.remove(task)
        error = None if task.cancelled() else task.exception()
        # Some proxies refuse a path by closing the connection.
        is_cut = isinstance(error, ConnectionError) and self._outer and not self._outer.status
        if is_cut or isinstance(error, ValueError | LookupError):
            self._owner.note_refusal()
        self._answer_rest(
            error if isinstance(error, OSError) else ProtocolError("the batch lacks an answer")
        )

    def _answer_rest(self, answer: Response | OSError | None) -> None:
        for member in self.members:
            if not member.answer.done():
                member.answer.set_result(answer)

    async def _exchange(self) -> None:
        pool, endpoint = self._owner.pool, self._owner.endpoint
        connection = await pool.take(endpoint, self._patience)
        try:
            if not (sent := [member for member in self.members if not member.answer.done()]):
                return
            body = b"".join([member.record for member in sent])
            headers = {"content-type": _CONTENT_TYPE}
            outer = connection.send(endpoint.encode("POST", f"{self._root}/batch", headers, body))
            for member in sent:
                member.may_have_run = True
            self._outer, self._unanswered = outer, dict(enumerate(sent))
            while not outer.is_complete:
                await connection.receive(self._patience)
                if outer.status == 200:
                    self._deliver(outer)
        finally:
            pool.give_back(endpoint, connection)
        if outer.status >= 500 and parse_error(outer.content, outer.status).code == "bad_response":
            self._owner.note_refusal()
        if outer.status >= 500 or outer.status == 429:
            self._answer_rest(outer)
        elif outer.status != 200:
            self._owner.note_refusal()
            if outer.status >= 400:
                for member in sent:
                    member.may_have_run = False
            self._answer_rest(None)

    def _deliver(self, outer: Response) -> None:
        """Hands out the complete records, and removes them from the body."""
        if outer.headers["content-type"] != _CONTENT_TYPE:
            raise ValueError("not the answer to a batch")
        body = outer.body
        while start := body.find(b"\n") + 1:
            numbers, *fields = body[: start - 1].decode("latin-1").split("\t")
            index, status, size = map(int, numbers.split(" "))
            if size < 0:
                raise ValueError("not a length")
            if len(body) < start + size:
                return
            response = Response()
            response.status, response.body = status, body[start : start + size]
            del body[: start + size]
            for field in fields:
                name, _, value = field.partition(":")
                response.headers[name] = value
            if not (answer := self._unanswered.pop(index).answer).done():
                answer.set_result(response)
