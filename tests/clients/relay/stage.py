"""Real nodes, and one client's driver behind a relay."""

import asyncio
import os
import re
import signal
import socket
import subprocess
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory

from relay import Relay

ENVIRONMENT = {name: text for name, text in os.environ.items() if not name.startswith("RAFT_KV_")}


class Nodes(ExitStack):
    """A node without TLS whose keys share a slot, and one that requires a client certificate."""

    def start(self, programs: Path) -> None:
        self.programs = programs
        self.folder = Path(self.enter_context(TemporaryDirectory()))
        for folder in "certs", "other":
            for command in "init", "node node1 127.0.0.1", "client alice":
                self.cli(f"certs {command} --dir {folder}")
        (self.folder / "ca.crt").write_bytes((self.folder / "certs/ca.crt").read_bytes())
        self.cli("certs revoke certs/node1.crt")
        (self.folder / "certs/ca.crt").rename(self.folder / "revoking.crt")
        self.plain = self._launch("--slots 1")
        self.secure = self._launch(
            "--tls-cert certs/node1.crt --tls-key certs/node1.key --tls-client-ca ca.crt"
        )
        self.cli(
            f"--endpoints 127.0.0.1:{self.plain} --timeout 60s keyspace create locks --plugin lock"
        )

    def cli(self, arguments: str) -> None:
        command = [str(self.programs / "raft-kv-client"), *arguments.split()]
        ran = subprocess.run(
            command, cwd=self.folder, env=ENVIRONMENT, capture_output=True, check=False
        )
        assert ran.returncode == 0, ran.stderr

    def _launch(self, options: str) -> int:
        holder = self.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        port: int = holder.getsockname()[1]
        flags = f"--node-id node1 --data-dir {port} --cluster node1=127.0.0.1:{port} --shards 1"
        command = [str(self.programs / "raft-kv"), *flags.split(), *options.split()]
        log = self.folder / f"{port}.log"
        with log.open("w") as file:
            node = subprocess.Popen(
                command, cwd=self.folder, env=ENVIRONMENT, stdout=file, stderr=file
            )
        self.enter_context(node)
        self.callback(node.kill)
        deadline = time.monotonic() + 60
        while True:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) == 0:
                    return port
            assert node.poll() is None and time.monotonic() < deadline, log.read_text()
            time.sleep(0.05)


class Stage:
    """One row of the table for one client. In a command, KEY stands for a key of its own."""

    def __init__(self, nodes: Nodes, client: str, key: str) -> None:
        self.nodes, self.client, self.key = nodes, client, key
        self.relay = Relay(nodes.plain)

    async def start(self, command: list[str]) -> None:
        await self.relay.start()
        self.log = self.nodes.folder / f"{self.key}.log"
        with self.log.open("w") as log:
            self.driver = await asyncio.create_subprocess_exec(
                *command,
                cwd=self.nodes.folder,
                env=ENVIRONMENT | {"RAFTKV_TEST_DRIVER": "1"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        await self.connect()

    async def stop(self) -> None:
        self.relay.stop()
        if self.driver.returncode is None:
            self.driver.kill()
        await self.driver.wait()

    async def connect(self, timeout: float = 10) -> None:
        await self.do(f"connect {self.relay.address} {timeout}")

    async def ask(self, command: str) -> str:
        assert self.driver.stdin and self.driver.stdout
        if command.startswith("replace") and self.client == "blocking":
            self.driver.send_signal(signal.SIGINT)
        self.driver.stdin.write(command.replace("KEY", self.key).encode() + b"\n")
        async for line in self.driver.stdout:
            if line.startswith(b"= "):
                return line[2:].decode().strip()
        return f"ended: {self.log.read_text()[-400:]}"

    async def do(self, command: str, expected: object = "ok") -> None:
        answer = await self.ask(command)
        assert re.fullmatch(str(expected), answer, re.DOTALL), f"{command}: {answer}"

    async def directly(self, value: bytes | None = None) -> bytes:
        """Reads the key, or writes it, past the client and the relay."""

        def request() -> bytes:
            with closing(HTTPConnection("127.0.0.1", self.nodes.plain, timeout=60)) as node:
                node.request("PUT" if value else "GET", f"/kv/{self.key}", value)
                return node.getresponse().read()

        return await asyncio.to_thread(request)
