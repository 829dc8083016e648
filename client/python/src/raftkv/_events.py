"""The server-sent events of a node, whose lines end with LF or CRLF."""

from typing import NamedTuple, Self

from ._http import Connection


class ServerEvent(NamedTuple):
    event: str
    data: str
    id: str


class Events:
    """Owns a connection whose response has begun. It reads only while a caller waits."""

    def __init__(self, connection: Connection, silence: float) -> None:
        self._connection, self._silence = connection, silence
        self._id = ""
        self.is_closed = False
        connection.pause()

    def close(self) -> None:
        self.is_closed = True
        self._connection.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ServerEvent:
        event, data = "", list[str]()
        while (line := await self._line()) or not data:
            name, _, value = line.partition(":")
            value = value.removeprefix(" ")
            if name == "data":
                data.append(value)
            elif name == "id":
                self._id = value
            elif name == "event" or not line:
                event = value
        return ServerEvent(event, "\n".join(data), self._id)

    async def _line(self) -> str:
        connection, response, searched = self._connection, self._connection.response, 0
        while (end := response.body.find(b"\n", searched)) < 0:
            if response.is_complete:
                raise StopAsyncIteration
            searched = len(response.body)
            connection.resume()
            await connection.receive(self._silence)
            connection.pause()
        line = response.body[:end].decode().removesuffix("\r")
        del response.body[: end + 1]
        return line
