"""The Python load of the benchmark driver's scenario `clients`. It checks every result.

Usage: load.py HOST:PORT plain|blocking|asyncio get|put|object CALLERS SECONDS KEYSPACE

`plain` is `http.client`. KEYSPACE has counters with a method `add(amount)`.
"""

import asyncio
import json
import secrets
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from threading import Barrier
from typing import Any

import raftkv

ENDPOINT, CLIENT, WORK, CALLERS, SECONDS, KEYSPACE = sys.argv[1:]
VALUE = b"v" * 100
WARM_UP_S = 0.2
# The barrier makes the warm-up start all threads, and lets them begin together.
threads, start = ThreadPoolExecutor(int(CALLERS)), Barrier(int(CALLERS))


def plain_call(key: str) -> Callable[[], Any]:
    connection = HTTPConnection(ENDPOINT, timeout=10)

    def request(method: str, path: str, body: bytes | None = None) -> bytes:
        connection.request(method, path, body)
        return connection.getresponse().read()

    add = f"/ks/{KEYSPACE}/objects/{key}/add"
    return {
        "get": lambda: request("GET", f"/kv/{key}"),
        "put": lambda: int(json.loads(request("PUT", f"/kv/{key}", VALUE))["version"]),
        "object": lambda: json.loads(request("POST", add, json.dumps({"amount": 1}).encode())),
    }[WORK]


def library_call(db: raftkv.Client | raftkv.AsyncClient, key: str) -> Callable[[], Any]:
    counters = db.objects(KEYSPACE)
    return {
        "get": lambda: db.get(key),
        "put": lambda: db.put(key, VALUE),
        "object": lambda: counters[key].add(amount=1),
    }[WORK]


class Caller:
    def __init__(self, call: Callable[[], Any]) -> None:
        self._call, self._version, self.calls = call, 0, 0

    def run(self, until: float) -> None:
        start.wait()
        while time.monotonic() < until:
            self._check(self._call())

    async def run_async(self, until: float) -> None:
        while time.monotonic() < until:
            self._check(await self._call())

    def _check(self, result: Any) -> None:
        self.calls += 1
        if WORK == "put":
            assert result > self._version, result
            self._version = result
        else:
            assert result == (VALUE if WORK == "get" else self.calls), result


async def run(callers: list[Caller], seconds: float) -> int:
    """Returns the number of all calls so far."""
    until = time.monotonic() + seconds
    if CLIENT == "asyncio":
        await asyncio.gather(*(caller.run_async(until) for caller in callers))
    else:
        list(threads.map(lambda caller: caller.run(until), callers))
    return sum(caller.calls for caller in callers)


async def main() -> None:
    keys = [secrets.token_hex(8) for _ in range(int(CALLERS))]
    async with raftkv.AsyncClient(ENDPOINT) as db:
        await asyncio.gather(*(db.put(key, VALUE) for key in keys))
        shared = db if CLIENT == "asyncio" else raftkv.Client(ENDPOINT)
        calls = (
            plain_call(key) if CLIENT == "plain" else library_call(shared, key) for key in keys
        )
        callers = [Caller(call) for call in calls]
        warm = await run(callers, WARM_UP_S)
        began, cpu = time.monotonic(), time.process_time()
        count = await run(callers, float(SECONDS)) - warm
        seconds, cpu = time.monotonic() - began, time.process_time() - cpu
    print(json.dumps({"calls": count, "seconds": seconds, "cpu_seconds": cpu}))


asyncio.run(main())
