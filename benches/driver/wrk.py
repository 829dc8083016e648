"""Calls methods of objects over HTTP/1.1 with wrk, and counts the servers' fsyncs with perf."""

import json
import os
import shutil
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from cluster import Cluster
from errors import RunError, UsageError
from options import Options
from processes import Command, run, succeeds
from results import Figures

SYNCS = "syscalls:sys_enter_fsync,syscalls:sys_enter_fdatasync"
PERF = ("perf", "stat", "--field-separator", ",", "--log-fd", 1, "--event", SYNCS)
# wrk abandons its last calls, which must not run in the next system's turn.
DRAIN_SECONDS = 0.2
WARM_UP_TRIES = 5


def check(options: Options) -> None:
    if options.duration % 1:
        raise UsageError("objects and cores require a --duration of whole seconds")
    if not shutil.which("wrk"):
        raise UsageError("objects and cores require the load program wrk: install it")


def can_count_fsyncs() -> bool:
    return bool(shutil.which("perf")) and succeeds([*PERF, "true"])


@dataclass(frozen=True)
class Call:
    method: str
    arguments: Mapping[str, int]
    keys: Sequence[str]
    callers: int
    is_command: bool = False
    # The result, if all calls have the same.
    answer: int | None = None


@dataclass
class Target:
    """The objects of one type in a cluster."""

    cluster: Cluster
    path: str
    # The callers are spread over this many of the cluster's first nodes.
    nodes: int = 1
    # Whether a query's arguments are a body, like a command's.
    posts_queries: bool = False
    # The commands that have succeeded, and a bound on those with an unknown outcome.
    acknowledged: int = 0
    unknown: int = 0

    def warm_up(self, call: Call, seconds: float) -> None:
        """Also checks each answer."""
        if not any(self._run(call, seconds, answer=call.answer)["rate"] for _ in range(WARM_UP_TRIES)):
            raise RunError(f"{call.method} at {self.path} of {self.cluster.folder.name} gives no answer")

    def measure(self, call: Call, seconds: float) -> Figures:
        return self._run(call, seconds)

    def count_fsyncs(self, call: Call) -> Figures:
        """This is a run of its own, because tracepoints slow all system calls down."""
        perf = [*PERF, "--pid", ",".join(map(str, self.cluster.pids())), "--"]
        return {"fsyncs": self._run(call, 1, wrapper=perf)["fsyncs"]}

    def _run(self, call: Call, seconds: float, answer: int | None = None, wrapper: Command = ()) -> Figures:
        posts = call.is_command or (self.posts_queries and call.arguments)
        query = f"?{urlencode(call.arguments)}" if call.arguments and not posts else ""
        variables = {
            "CALL_PORTS": " ".join(str(node.port) for node in self.cluster.nodes[: self.nodes]),
            "CALL_PATHS": " ".join(f"{self.path}/{key}/{call.method}{query}" for key in call.keys),
            "CALL_BODY": json.dumps(call.arguments) if posts else "",
            "CALL_ANSWER": "" if answer is None else str(answer),
        }
        flags = ["-t", self.nodes, "-c", call.callers, "-d", int(seconds), "--timeout", 60]
        script, url = Path(__file__).with_suffix(".lua"), f"http://127.0.0.1:{self.cluster.nodes[0].port}"
        cpu = self.cluster.cpu_seconds()
        output = run([*wrapper, "wrk", *flags, "-s", script, url], env={**os.environ, **variables})
        time.sleep(DRAIN_SECONDS)
        self.cluster.check_alive()
        subject = f"{call.method} at {self.path} of {self.cluster.folder.name}"
        if "\nwrong: " in output:
            raise RunError(f"{subject} should answer {answer}, not {output.partition('wrong: ')[2][:300]!r}")
        if "\nreport: " not in output:
            raise RunError(f"wrk gave no report of {subject}: {output[-300:]!r}")
        report = json.loads(output.partition("report: ")[2].splitlines()[0])
        done, errors = report["answers"] - report["refused"], report["refused"] + report["lost"]
        if errors > done:
            raise RunError(f"{subject} failed {errors} times, and succeeded {done} times")
        if call.is_command:
            self.acknowledged += done
            self.unknown += errors + call.callers
        counts = [line.split(",")[0] for line in output.splitlines() if ",syscalls:" in line]
        return {
            "rate": done * 1e6 / report["micros"],
            "p99": report["p99"] / 1000 if done else None,
            "cpu": (self.cluster.cpu_seconds() - cpu) * 1e6 / done if done else None,
            "errors": errors,
            "fsyncs": sum(map(int, counts)) / done if done and "".join(counts).isdigit() else None,
        }
