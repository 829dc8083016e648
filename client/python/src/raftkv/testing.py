"""A throwaway node for tests: the real program, on a free port and in a temporary folder."""

import http.client
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from contextlib import ExitStack, closing
from typing import Self

from ._blocking import Client
from ._errors import Error, InvalidArgument

__all__ = ["Node", "NodeError", "start_node"]

_Path = str | os.PathLike[str]
_LOG_BYTES = 65536
# Runs the node until it exits, or until stdin has a line or ends, and then removes the folder $0.
# The kernel closes stdin however the test's process dies. The shell leads its own process group.
_SUPERVISOR = """
trap : HUP INT TERM
exec 3<&0
"$@" 2>&1 3<&- & node=$!
{ read -r _ <&3; kill -s KILL $node; } &
wait $node; code=$?
trap '' TERM; kill -s TERM -- -$$; wait
command -p rm -rf -- "$0"
exit $code
"""
# The collector would close that pipe of a node whose caller has kept only the client.
_running: set["Node"] = set()


class NodeError(Error):
    """A throwaway node did not start, or a plugin was not deployed."""

    code = "node_error"


class Node:
    """A node from `start_node`. It ends with `stop()`, a `with` block, or this process."""

    endpoint: str
    """Its address, as `127.0.0.1:PORT`."""
    client: Client
    """A client of the keyspace `default`, which `stop()` closes."""

    def __init__(self, flags: tuple[_Path, ...], programs: _Path | None, timeout: float) -> None:
        self._programs, self._owner, self._last_log = programs, os.getpid(), ""
        program = _find("raft-kv", programs)
        with ExitStack() as stack:
            self._output = stack.enter_context(tempfile.TemporaryFile())
            folder = tempfile.mkdtemp(prefix="raftkv-")
            stack.callback(shutil.rmtree, folder, ignore_errors=True)
            fixed = ["--data-dir", folder, "--log", "info,plugin=debug"]
            self._supervisor = subprocess.Popen(
                ["/bin/sh", "-c", _SUPERVISOR, folder, program, *fixed, *flags],
                env=_environment() | {"RAFT_KV_PORT": "0"},
                stdin=subprocess.PIPE,
                stdout=self._output,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            stack.callback(self._end)
            self.endpoint = self._wait_until_ready(timeout)
            self.client = stack.enter_context(Client(self.endpoint))
            self._cleanup = stack.pop_all()
        _running.add(self)

    def _wait_until_ready(self, timeout: float) -> str:
        deadline, found = time.monotonic() + timeout, None
        while (code := self._supervisor.poll()) is None:
            if (left := deadline - time.monotonic()) <= 0:
                raise NodeError(f"the node was not ready within {timeout} s:\n{self.log()}")
            found = found or re.search(r'serves gRPC and HTTP on (\S+?:\d+)["\s]', self.log())
            if found and _is_ready(found[1], left):
                return found[1]
            time.sleep(0.02)
        raise NodeError(f"the node exited with code {code}:\n{self.log()}")

    def _end(self) -> None:
        # A line, because a forked process may keep the pipe open.
        self._supervisor.communicate(b"\n")
        self._last_log = self.log()

    def deploy(self, source: _Path, *flags: _Path) -> None:
        """Runs `raft-kv-plugin deploy`, without a canary, on a project's folder or a module."""
        if self._supervisor.poll() is not None:
            raise NodeError(f"the node has stopped:\n{self.log()}")
        tool = _find("raft-kv-plugin", self._programs)
        ran = subprocess.run(
            [tool, "deploy", "--no-canary", "--endpoints", self.endpoint, *flags, "--", source],
            env=_environment(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        if ran.returncode:
            raise NodeError(f"cannot deploy {source}:\n{ran.stdout.decode(errors='replace')}")

    def log(self) -> str:
        """The last 64 KiB of the node's log, with the lines of its plugins."""
        if self._output.closed:
            return self._last_log
        file = self._output.fileno()
        start = max(0, os.fstat(file).st_size - _LOG_BYTES)
        return os.pread(file, _LOG_BYTES, start).decode(errors="replace")

    def stop(self) -> None:
        """Ends the node and deletes its data. In a forked process it does nothing."""
        if os.getpid() == self._owner:
            _running.discard(self)
            self._cleanup.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()


def start_node(*flags: _Path, programs: _Path | None = None, timeout: float = 60) -> Node:
    """Starts `raft-kv` with further `flags`, and waits up to `timeout` seconds until it is ready.

    `programs` is the folder of the programs. By default they come from the wheel `raft-kv` in this
    environment, or else from the PATH.
    """
    if not 0 < timeout <= 3600:
        raise InvalidArgument("timeout must be above 0 and at most 3600 seconds")
    return Node(flags, programs, timeout)


def _find(name: str, programs: _Path | None) -> str:
    if sys.platform != "linux":
        raise NodeError("RaftKV's node requires Linux: use a container or a virtual machine")
    usual = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    if found := shutil.which(name, path=programs or usual):
        return os.path.abspath(found)
    if programs:
        raise NodeError(f"the folder {programs} has no program {name}")
    raise NodeError(
        f"cannot find the program {name}: install the file raft_kv_programs-*.whl that RaftKV's "
        "`make dist` writes to dist/python, or put the program on the PATH"
    )


def _environment() -> dict[str, str]:
    """Leaves out the settings and credentials of the user's real cluster."""
    return {name: text for name, text in os.environ.items() if not name.startswith("RAFT_KV_")}


def _is_ready(endpoint: str, timeout: float) -> bool:
    try:
        with closing(http.client.HTTPConnection(endpoint, timeout=timeout)) as connection:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
