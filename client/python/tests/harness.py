"""Real nodes, and a proxy that injects faults, on free ports of 127.0.0.1."""

import json
import os
import select
import socket
import socketserver
import subprocess
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

PROGRAMS = Path(os.environ["RAFTKV_PROGRAMS"])
ENVIRONMENT = {name: text for name, text in os.environ.items() if not name.startswith("RAFT_KV_")}
PATIENCE = 60


def cli(folder, arguments):
    command = [PROGRAMS / "raft-kv-client", *arguments.split()]
    return subprocess.check_output(command, cwd=folder, env=ENVIRONMENT, text=True)


def reserve(stack):
    """Returns an address that refuses connections, and stays ours, until a node listens on it."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{holder.getsockname()[1]}"


class Cluster(ExitStack):
    def __init__(self, folder, size):
        super().__init__()
        self.folder, self.processes = folder, {}
        self.addresses = {f"node{n + 1}": reserve(self) for n in range(size)}
        self.endpoints = list(self.addresses.values())

    def start(self, options=""):
        members = ",".join(f"{name}={address}" for name, address in self.addresses.items())
        for name in self.addresses.keys() - self.processes.keys():
            flags = f"--node-id {name} --data-dir {name} --cluster {members} --shards 1 {options}"
            command = [PROGRAMS / "raft-kv", *flags.split()]
            with (self.folder / f"{name}.log").open("a") as log:
                self.processes[name] = subprocess.Popen(
                    command, cwd=self.folder, env=ENVIRONMENT, stdout=log, stderr=log
                )
            self.callback(self.kill, name)

    def kill(self, name):
        if process := self.processes.pop(name, None):
            process.kill()
            process.wait()

    def admin(self, arguments):
        flags = f"--endpoints {','.join(self.endpoints)} --timeout {PATIENCE}s --output json"
        return json.loads(cli(self.folder, f"{flags} {arguments}"))


class Proxy(socketserver.ThreadingTCPServer):
    """Passes a node's bytes through `on_answer(request, data)`; None breaks the connection.

    The answers to probes pass unchanged.
    """

    daemon_threads = True

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), None)
        self.target = ("127.0.0.1", int(target.rpartition(":")[2]))
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.on_request = lambda data: None
        self.on_answer = lambda request, data: data
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def finish_request(self, client, _address):
        request = b""
        with suppress(OSError), socket.create_connection(self.target) as node:
            while True:
                source = select.select([client, node], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                if source is client:
                    request = data if b" HTTP/1.1\r\n" in data else request + data
                    self.on_request(data)
                    node.sendall(data)
                elif request.startswith(b"GET /healthz"):
                    client.sendall(data)
                elif (data := self.on_answer(request, data)) is None:
                    return
                else:
                    client.sendall(data)

    def sees(self, text):
        """Returns an event that is set once a request contains the text."""
        seen = threading.Event()
        self.on_request = lambda data: text in data and seen.set()
        return seen


def answer(status, body, kind="application/json"):
    head = f"HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {len(body)}"
    return f"{head}\r\ncontent-type: {kind}\r\n\r\n{body}".encode()


def refusal(status, code):
    body = json.dumps({"error": {"code": code, "message": "injected"}}) if code else "<html>"
    return answer(status, body)


def take(watch, count):
    events = []
    while len(events) < count:
        events += watch.next(PATIENCE)
    return events
