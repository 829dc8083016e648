"""One run of a scenario: its folder, its ports, and the loop of interleaved rounds."""

import os
import shutil
import socket
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from itertools import count, cycle, islice
from pathlib import Path
from typing import Self, TypeVar

from errors import PeerMissing, RunError, UsageError
from options import Options
from processes import say, stop_all
from results import Case, Figures, Results

T = TypeVar("T")
Measure = Callable[[], Figures]
PORTS = 500


class Bench:
    """On leaving its `with` block, all processes are stopped and all data is removed."""

    def __init__(self, options: Options, file: Path) -> None:
        self.options, self.results, self._file = options, Results(options), file
        self._ports = cycle(range(options.port, options.port + PORTS))
        self._numbers = count(1)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        stop_all()
        if "_work" in vars(self):
            shutil.rmtree(self._work, ignore_errors=True)

    @cached_property
    def _work(self) -> Path:
        work = Path(tempfile.mkdtemp(prefix="driver.", dir=self.options.dir or self.options.programs))
        work.chmod(0o711)  # PostgreSQL may run as another user.
        return work

    def folder(self, name: str) -> Path:
        folder = self._work / f"{name}-{next(self._numbers)}"
        folder.mkdir()
        return folder

    def port(self) -> int:
        """A port that nothing listens on, so that no load reaches another program's server."""
        for port in islice(self._ports, PORTS):
            with socket.socket() as probe, suppress(OSError):
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(("127.0.0.1", port))
                return port
        raise RunError(f"the {PORTS} ports from {self.options.port} on are taken: choose others with --port")

    def require_disk(self, needed_bytes: float) -> None:
        needed, free = needed_bytes / 1e9, shutil.disk_usage(self._work).free / 1e9
        text = f"the run needs about {needed:.0f} GB of disk, and {self._work.parent} has {free:.0f} GB free"
        if free < needed:
            raise UsageError(f"{text}: free some, choose another --dir, or lower --records")
        say(text)

    def note(self, text: str) -> None:
        if text not in self.results.notes:
            self.results.notes.append(text)

    def optional(self, name: str, start: Callable[["Bench"], T]) -> T | None:
        """Starts a system, or notes why it is left out."""
        try:
            return start(self)
        except PeerMissing as reason:
            say(f"{name} is not measured, because {reason}")
            self.note(f"**{name}**: not measured, because {reason}.")
            return None

    def record(self, case: Case, figures: Figures) -> None:
        """Adds a sample and saves all, so that a later failure loses none."""
        self.results.samples.append({"work": case[0], "system": case[1], **figures})
        self.results.save(self._file)
        shown = ", ".join(f"{name} {value:.6g}" for name, value in figures.items() if value is not None)
        say(f"{case[0]}; {case[1]}: {shown}")

    def interleave(self, works: Mapping[str, Mapping[str, Measure]]) -> None:
        """Measures each work on its systems in turn. Each round begins with the next, so noise disturbs all alike."""
        for number in range(self.options.rounds):
            say(f"round {number + 1} of {self.options.rounds}")
            for work, measures in works.items():
                systems = list(measures)
                for system in islice(cycle(systems), number, number + len(systems)):
                    began, cpu = time.monotonic(), _load_programs_cpu()
                    figures = measures[system]()
                    self.record(
                        (work, system),
                        {**figures, "load_cores": (_load_programs_cpu() - cpu) / (time.monotonic() - began)},
                    )


def _load_programs_cpu() -> float:
    times = os.times()
    return times.children_user + times.children_system
