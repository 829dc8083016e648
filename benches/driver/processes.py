"""Child processes, and what /proc says about them. All are started here, so that `stop_all` misses none."""

import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from errors import RunError

Command = Sequence[object]
_running: set["Process"] = set()


def say(text: str) -> None:
    print(f"driver: {text}", file=sys.stderr, flush=True)


class Process:
    def __init__(self, command: Command, stop_signal: int = signal.SIGKILL, **popen: Any) -> None:
        self.command = [str(word) for word in command]
        self._stop_signal = stop_signal
        # Files and not pipes, since nothing reads a server's log while it runs.
        self._stdout, self._stderr = tempfile.TemporaryFile(), tempfile.TemporaryFile()  # noqa: SIM115
        try:
            self._child = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=self._stdout, stderr=self._stderr, **popen
            )
        except OSError as error:
            raise RunError(f"cannot start {self.command[0]}: {error.strerror}") from None
        _running.add(self)
        self.pid = self._child.pid

    @property
    def exit_code(self) -> int | None:
        return self._child.poll()

    def ends_within(self, seconds: float | None) -> bool:
        with suppress(subprocess.TimeoutExpired):
            self._child.wait(seconds)
        if self.exit_code is not None:
            _running.discard(self)
        return self.exit_code is not None

    def stdout(self) -> str:
        return _read(self._stdout.fileno())

    def last_words(self) -> str:
        return "\n".join((self.stdout() + _read(self._stderr.fileno())).splitlines()[-8:])

    def failure(self) -> RunError:
        return RunError(f"{shlex.join(self.command)} ended with code {self.exit_code}:\n{self.last_words()}")

    def output(self) -> str:
        """Waits for the process, which has to succeed."""
        self.ends_within(None)
        if self.exit_code != 0:
            raise self.failure()
        return self.stdout()

    def stop(self, how: int | None = None) -> None:
        """Signals the process and its children, and kills them if it still runs a minute later."""
        for number in how or self._stop_signal, signal.SIGKILL:
            for pid in family(self.pid) if self.exit_code is None else []:
                with suppress(ProcessLookupError):
                    os.kill(pid, number)
            if self.ends_within(60):
                return


def _read(descriptor: int) -> str:
    return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")


def run(command: Command, **popen: Any) -> str:
    return Process(command, **popen).output()


def succeeds(command: Command, **popen: Any) -> bool:
    process = Process(command, **popen)
    return process.ends_within(None) and process.exit_code == 0


def stop_all() -> None:
    for process in list(_running):
        process.stop()


def wait_for(condition: Callable[[], object], what: str, seconds: float = 120) -> None:
    began = time.monotonic()
    while not condition():
        waited = time.monotonic() - began
        if waited > seconds:
            raise RunError(f"waited {seconds:.0f} s in vain for {what}")
        # Some waits are measurements: short ones stay precise, and long ones cheap.
        time.sleep(min(0.005 + waited / 20, 0.1))


def _stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat from the third on; none if the process is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return []


def family(pid: int) -> list[int]:
    others = (int(name) for name in os.listdir("/proc") if name.isdigit())
    return [pid, *(other for other in others if _stat(other)[1:2] == [str(pid)])]


def cpu_seconds(pids: Iterable[int]) -> float:
    """Includes the children that the processes have waited for."""
    return sum(int(ticks) for pid in pids for ticks in _stat(pid)[11:15]) / os.sysconf("SC_CLK_TCK")


def precise_cpu_seconds(pid: int) -> float:
    """To the nanosecond, without children. The clock's number is that of Linux's `clock_getcpuclockid`."""
    return time.clock_gettime((~pid << 3) | 2)


def counter(pid: int | str, file: str, name: str) -> int:
    """The number after `name:` in a file of /proc/PID, or 0 if the process has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        for line in Path(f"/proc/{pid}/{file}").read_text().splitlines():
            key, _, value = line.partition(":")
            if key.strip() == name:
                return int(value.split()[0])
    return 0
