"""One server of PostgreSQL with the transfer of ledger.sql, measured with pgbench."""

import math
import os
import pwd
import re
import shutil
import signal
from pathlib import Path
from typing import Any

from bench import Bench
from cluster import Cluster, Node
from errors import PeerMissing, RunError
from options import Options
from processes import Command, run, succeeds
from results import Figures

TRANSFER = r"""
\set one {account}
\set other {account}
\set other case when :other = :one then (:one + 1) % {accounts} else :other end
\set amount random(1, 100)
\set id random(0, 9000000000000000000)
select {call};
"""
RECORDED = "transfer(:id, :one, :other, :amount)"
UNRECORDED = "pay(:one, :other, :amount)"


def _program(name: str) -> str:
    # Debian keeps the server's programs off the PATH.
    debian = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda folder: -float(folder.parent.name))
    found = shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), *map(str, debian)]))
    if not found:
        raise PeerMissing(f"{name} was not installed")
    return found


def _connect(program: str, cluster: Cluster, *flags: object) -> Command:
    return [_program(program), "-h", "127.0.0.1", "-p", cluster.nodes[0].port, "-U", "compare", *flags, "postgres"]


def _sql(cluster: Cluster, *flags: object) -> Command:
    return _connect("psql", cluster, "-XqAt", "-v", "ON_ERROR_STOP=1", *flags)


def _owner(folder: Path) -> dict[str, Any]:
    """Popen's arguments for the server, which refuses to run as root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    os.chown(folder, nobody.pw_uid, nobody.pw_gid)
    owner: dict[str, Any] = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": [], "cwd": "/"}
    if not succeeds(["test", "-w", folder], **owner):
        raise PeerMissing("it does not run as root, and the user nobody could not reach the folder of `--dir`")
    return owner


def start(bench: Bench) -> Cluster:
    server, initdb, _, _ = map(_program, ["postgres", "initdb", "psql", "pgbench"])
    folder, port = bench.folder("postgres"), bench.port()
    data, owner = folder / "data", _owner(folder)
    run([initdb, "--pgdata", data, "--username", "compare", "--auth", "trust", "--no-sync"], **owner)
    command = [
        server,
        "-D",
        data,
        "-h",
        "127.0.0.1",
        "-p",
        port,
        "-k",
        "",
        "-c",
        f"max_connections={bench.options.transfer_callers + 10}",
    ]
    # A killed server would leave its shared memory behind.
    cluster = Cluster(folder, [Node(data, port, command, stop_signal=signal.SIGQUIT, **owner)], forks=True)
    cluster.wait_for(lambda: succeeds(_sql(cluster, "-c", "select 1")), "an answer")
    run(_sql(cluster, "-v", f"accounts={bench.options.accounts}", "-f", Path(__file__).with_name("ledger.sql")))
    bench.note(
        f"**PostgreSQL** {run([server, '--version']).split()[2]}: one server, **not replicated**, "
        "with default settings "
        "(synchronous commit). A transfer is one call of a stored function. It is measured with its own load program, "
        "`pgbench`, with prepared statements and without warm-up."
    )
    return cluster


def measure(options: Options, cluster: Cluster, zipf_exponent: float | None, call: str = RECORDED) -> Figures:
    last = options.accounts - 1
    account = f"random_zipfian(0, {last}, {zipf_exponent})" if zipf_exponent else f"random(0, {last})"
    script = cluster.folder / "transfer.sql"
    script.write_text(TRANSFER.format(account=account, accounts=options.accounts, call=call))
    flags = [
        *(
            "--no-vacuum",
            "--protocol",
            "prepared",
            "--client",
            options.transfer_callers,
            "--jobs",
            len(os.sched_getaffinity(0)),
        ),
        *(
            "--time",
            math.ceil(options.duration),
            "--file",
            script,
            "--log",
            "--log-prefix",
            cluster.folder / "latencies",
        ),
    ]
    before = cluster.cpu_seconds()
    report = run(_connect("pgbench", cluster, *flags))
    cpu = cluster.cpu_seconds() - before
    if run(_sql(cluster, "-c", "select sum(balance) = count(*) * 10000000000 from accounts")).strip() != "t":
        raise RunError("money is not conserved in PostgreSQL")
    # The third field of the log is a transaction's latency in microseconds, or a word if it failed.
    outcomes = []
    for log in cluster.folder.glob("latencies.*"):
        outcomes += [line.split()[2] for line in log.read_text().splitlines()]
        log.unlink()
    millis = sorted(int(outcome) / 1000 for outcome in outcomes if outcome.isdigit())
    if not millis:
        raise RunError(f"no transfer succeeded in PostgreSQL:\n{report}")
    return {
        "rate": float(re.findall(r"^tps = ([0-9.]+)", report, re.MULTILINE)[-1]),
        **{
            name: millis[int(share * (len(millis) - 1))]
            for name, share in [("p50", 0.5), ("p99", 0.99), ("p99_9", 0.999)]
        },
        "cpu": cpu * 1e6 / len(outcomes),
        "errors": len(outcomes) - len(millis),
    }
