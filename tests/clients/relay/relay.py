"""A TCP relay that delays, slows and loses bytes. It knows neither HTTP/1 nor HTTP/2."""

import asyncio
from asyncio import StreamReader, StreamWriter
from collections.abc import Callable
from contextlib import suppress


class Link:
    """One connection. While it is held, its bytes wait in the relay."""

    def __init__(self) -> None:
        self.passes = asyncio.Event()
        self.passes.set()
        self.is_held = self.loses_answer = False


class Relay:
    def __init__(self, target: int) -> None:
        self.target = target
        self.bytes_per_s = float("inf")
        # Sees each piece from a client, and gives the piece for the node.
        self.on_request: Callable[[Link, bytes], bytes] = lambda _, data: data
        self.on_answer: Callable[[Link, bytes], bytes] = lambda _, data: data
        self.links: list[Link] = []
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        def accept(reader: StreamReader, writer: StreamWriter) -> None:
            self._tasks.append(asyncio.create_task(self._serve(reader, writer)))

        self._server = await asyncio.start_server(accept, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    def stop(self) -> None:
        self._server.close()
        self.cut()

    def silence(self) -> None:
        """Holds the open connections. New ones work."""
        for link in self.links:
            link.passes.clear()

    def hold(self, *markers: bytes) -> asyncio.Event:
        """Holds each connection that sends a marker. Of its later bytes, none arrives."""
        seen = asyncio.Event()

        def look(link: Link, data: bytes) -> bytes:
            if any(marker in data for marker in markers):
                link.is_held = True
                link.passes.clear()
                seen.set()
            return data

        self.on_request = look
        return seen

    def lose_answer(self, marker: bytes) -> asyncio.Event:
        """Drops the answers on the first connection that sends the marker."""
        seen = asyncio.Event()

        def look(link: Link, data: bytes) -> bytes:
            if marker in data and not seen.is_set():
                link.loses_answer = True
                seen.set()
            return data

        self.on_request = look
        return seen

    def release(self) -> None:
        for link in self.links:
            link.passes.set()

    def cut(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _serve(self, reader: StreamReader, writer: StreamWriter) -> None:
        link = Link()
        self.links.append(link)
        answers, requests = await asyncio.open_connection("127.0.0.1", self.target)
        try:
            await asyncio.gather(
                self._copy(link, reader, requests, is_request=True),
                self._copy(link, answers, writer, is_request=False),
            )
        finally:
            writer.close()
            requests.close()

    async def _copy(
        self, link: Link, reader: StreamReader, writer: StreamWriter, *, is_request: bool
    ) -> None:
        clock, due = asyncio.get_running_loop().time, 0.0
        with suppress(OSError):
            while data := await reader.read(32 << 10):
                data = (self.on_request if is_request else self.on_answer)(link, data)
                await link.passes.wait()
                if is_request or not link.loses_answer:
                    writer.write(data)
                    await writer.drain()
                if link.is_held:
                    return await asyncio.Future()
                due = max(due, clock() - 0.2) + len(data) / self.bytes_per_s
                await asyncio.sleep(due - clock())
        await link.passes.wait()
        writer.close()
