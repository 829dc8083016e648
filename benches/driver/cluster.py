"""The servers of one system on 127.0.0.1: their life, their HTTP port and the resources that they use."""

import json
import os
import shutil
import ssl
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Self

from errors import RunError
from processes import Command, Process, counter, cpu_seconds, family, say, wait_for

MIB = 1 << 20


class Node:
    def __init__(self, folder: Path, port: int, command: Command, **launch: Any) -> None:
        self.name, self.folder, self.port = folder.name, folder, port
        self._command, self._launch = command, launch
        self.start()

    def start(self) -> None:
        self.process = Process(self._command, **self._launch)

    def disk_mib(self) -> float:
        """A file with several hard links counts once."""
        blocks: dict[int, int] = {}
        for folder, _, files in os.walk(self.folder):
            for name in files:
                with suppress(FileNotFoundError):
                    status = os.stat(os.path.join(folder, name))
                    blocks[status.st_ino] = status.st_blocks
        return sum(blocks.values()) * 512 / MIB


@dataclass(frozen=True)
class Credentials:
    ca: Path | None = None
    token: str | None = None

    def flags(self) -> Command:
        return [*(["--cacert", self.ca] if self.ca else []), *(["--token", self.token] if self.token else [])]


@dataclass
class Cluster:
    folder: Path
    nodes: list[Node] = field(default_factory=list)
    # The load generator with the flags that choose this system.
    generator: Command = ()
    credentials: Credentials = Credentials()
    # Whether the servers work in child processes: PostgreSQL does, and so does a server behind a wrapper.
    forks: bool = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.process.stop()
        shutil.rmtree(self.folder, ignore_errors=True)

    def kill(self, node: Node) -> None:
        node.process.stop()
        self.nodes.remove(node)

    def check_alive(self) -> None:
        for node in self.nodes:
            if node.process.exit_code is not None:
                raise node.process.failure()

    def wait_for(self, condition: Callable[[], object], what: str, seconds: float = 120) -> None:
        def holds() -> object:
            self.check_alive()
            return condition()

        wait_for(holds, f"{what} ({self.folder.name})", seconds)

    def connection_flags(self) -> Command:
        scheme = "https" if self.credentials.ca else "http"
        return [
            "--endpoints",
            ",".join(f"{scheme}://127.0.0.1:{node.port}" for node in self.nodes),
            *self.credentials.flags(),
        ]

    def get(self, path: str, port: int | None = None) -> str:
        """The body of a successful answer, or else an empty string. The default port is the first node's."""
        port, ca, token = port or self.nodes[0].port, self.credentials.ca, self.credentials.token
        connection = HTTPConnection("127.0.0.1", port, timeout=30)
        if ca:
            connection = HTTPSConnection("127.0.0.1", port, timeout=30, context=ssl.create_default_context(cafile=ca))
        try:
            connection.request("GET", path, headers={"authorization": f"Bearer {token}"} if token else {})
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else ""
        except (OSError, HTTPException):
            return ""
        finally:
            connection.close()

    def post_json(self, path: str, body: object) -> Any:
        """For a cluster without TLS and users."""
        with closing(HTTPConnection("127.0.0.1", self.nodes[0].port, timeout=30)) as connection:
            try:
                connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
                response = connection.getresponse()
                answer = response.read().decode()
            except (OSError, HTTPException) as error:
                raise RunError(f"{self.folder.name} does not answer POST {path}: {error!r}") from None
        if response.status != 200:
            raise RunError(f"{self.folder.name} answers POST {path} with {response.status}: {answer}")
        return json.loads(answer)

    def get_json(self, path: str) -> Any:
        body = self.get(path)
        if not body:
            raise RunError(f"{self.folder.name} does not answer GET {path}:\n{self.nodes[0].process.last_words()}")
        return json.loads(body)

    def pids(self) -> list[int]:
        pids = [node.process.pid for node in self.nodes]
        return [member for pid in pids for member in family(pid)] if self.forks else pids

    def cpu_seconds(self) -> float:
        # A child that ends during a reading is counted twice or not at all, so two readings have to agree.
        last = cpu_seconds(self.pids())
        for _ in range(10 if self.forks else 0):
            previous, last = last, cpu_seconds(self.pids())
            if last == previous:
                break
        return last

    def written_bytes(self) -> float:
        """The mean of the nodes."""
        return sum(counter(pid, "io", "write_bytes") for pid in self.pids()) / len(self.nodes)

    def read_bytes(self) -> float:
        """From the disk, by all nodes."""
        return sum(counter(pid, "io", "read_bytes") for pid in self.pids())

    def warm_page_cache(self) -> None:
        """Reads RocksDB's tables and blobs, and etcd's database, since the kernel may have evicted idle pages."""
        for pattern in "*.sst", "*.blob", "snap/db":
            for path in self.folder.rglob(pattern):
                with suppress(FileNotFoundError), path.open("rb") as file:
                    while file.read(MIB):
                        pass

    def memory_mib(self, kind: str) -> list[float]:
        """For each node. `kind` is VmRSS for resident memory, VmHWM for its peak, or RssAnon for the heap."""
        return [counter(node.process.pid, "status", kind) / 1024 for node in self.nodes]

    def disk_mib(self) -> float:
        """Of the largest node."""
        return max(node.disk_mib() for node in self.nodes)


def settle(clusters: Sequence[Cluster], seconds: float) -> bool:
    """Waits for a second in which no cluster compacts, and says whether that came in time."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        before = [(cluster.cpu_seconds(), cluster.written_bytes()) for cluster in clusters]
        time.sleep(1)
        # An idle cluster takes about 0.03 cores.
        if all(
            one.cpu_seconds() - cpu < 0.12 and one.written_bytes() - written < MIB
            for one, (cpu, written) in zip(clusters, before)
        ):
            return True
    say(f"the servers are still busy after {seconds:g} s; --settle sets a longer wait")
    return False
