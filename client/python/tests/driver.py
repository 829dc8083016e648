"""Runs the commands of the relay table (`tests/clients/relay`), one from each line of stdin."""

import asyncio
import inspect
import os
import signal
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import raftkv

IS_ASYNC = sys.argv[1] == "async"


async def done(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


def batches(watch: raftkv.Watch) -> Iterator[list[raftkv.Event]]:
    """Stays half read, so that the interpreter closes the watch while it ends."""
    with watch:
        while True:
            yield watch.next()


class Driver:
    async def connect(self, endpoints: str, timeout: str, *files: str) -> None:
        paths = dict(zip(("ca", "cert", "key"), files, strict=False))
        tls = raftkv.Tls(**paths) if paths else None
        kind = raftkv.AsyncClient if IS_ASYNC else raftkv.Client
        self.db: Any = kind(endpoints, timeout=float(timeout), tls=tls)

    async def get(self, key: str) -> int:
        return len(await done(self.db.get(key)) or b"")

    async def scan(self, key: str) -> int:
        entries = self.db.scan(key)
        return len((await anext(entries) if IS_ASYNC else next(entries)).value)

    async def increment(self, key: str) -> int:
        return int(await done(self.db.increment(key)))

    async def put(self, key: str, size: str) -> None:
        await done(self.db.put(key, b"x" * int(size)))

    async def atomic(self, key: str, size: str) -> None:
        await done(self.db.atomic(raftkv.Batch().put(key, b"x" * int(size))))

    async def burst(self, key: str) -> None:
        with ThreadPoolExecutor(20) as threads:
            await asyncio.gather(*map(done, threads.map(self.db.get, [key] * 20)))

    async def begin(self, key: str, size: str) -> None:
        self.write = asyncio.create_task(self._interruptible_put(key, size))

    async def _interruptible_put(self, key: str, size: str) -> None:
        with suppress(KeyboardInterrupt):
            await self.put(key, size)

    async def replace(self, key: str, size: str) -> None:
        self.write.cancel()
        await self.put(key, size)

    async def lock(self, name: str, ttl: str) -> None:
        self.taken = await done(self.db.keyspace("locks").lock(name, ttl=float(ttl)))

    async def held(self, _: str) -> str:
        return str(self.taken.held).lower()

    async def watch(self, key: str) -> None:
        watch = await done(self.db.watch(key=key, progress=0.5))
        self.events: Any = watch if IS_ASYNC else batches(watch)

    async def next(self, _: str) -> int:
        return len((await anext(self.events) if IS_ASYNC else next(self.events))[0].value)

    async def answer(self, name: str, *words: str) -> None:
        try:
            result = await getattr(self, name)(*words)
        except raftkv.OutcomeUnknown as error:
            result = f"unknown: {error}"
        except raftkv.Error as error:
            result = f"refused: {error}"
        print("=", "ok" if result is None else result, flush=True)

    async def serve(self) -> list[str]:
        """Returns the first command that has to run outside the loop."""
        while words := (await asyncio.to_thread(sys.stdin.readline)).split():
            if words[0] in ("fork", "fork-with-loop", "new-loop"):
                break
            if words[0] == "thread":
                await asyncio.to_thread(asyncio.run, self.answer(*words[1:]))
            else:
                await self.answer(*words)
        return words


def main() -> None:
    signal.signal(signal.SIGINT, lambda *_: signal.default_int_handler(signal.SIGINT, None))
    runner = asyncio.Runner()
    try:
        while words := runner.run(driver.serve()):
            if words[0] == "new-loop":
                runner.close()
                runner = asyncio.Runner()
                runner.run(driver.answer(*words[1:]))
            elif os.fork():
                os.wait()
            else:
                try:
                    (asyncio.run if words[0] == "fork" else runner.run)(driver.answer(*words[1:]))
                finally:
                    os._exit(0)
    finally:
        runner.close()
        signal.signal(signal.SIGINT, signal.SIG_DFL)


driver = Driver()
main()
