"""The CPU time that TLS and users cost.

Two equal clusters differ for as long as they live, so the rounds are repeated in trials with new clusters.
"""

import math
import os
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import geometric_mean, mean, stdev

import load
import raftkv
from bench import Bench
from cluster import Credentials
from processes import Command, run, say
from raftkv import Setup
from results import Case, Results
from scenario import WITH_CLIENT, Scenario, Section, method
from tables import ERRORS, Column, figure, grid, system, work

REPLICATED = "TLS and the cluster's users"


def setups(bench: Bench, folder: Path) -> dict[str, Setup]:
    client = bench.options.programs / "raft-kv-client"
    certs, users = folder / "certs", folder / "users.toml"
    run([client, "certs", "init"], cwd=folder)
    token = run([client, "user", "add", "load", "--admin"], env={**os.environ, "RAFT_KV_AUTH_FILE": str(users)}).strip()
    for name in "node0", "node1", "node2":
        run([client, "certs", "node", name], cwd=folder)
        (folder / f"{name}.toml").write_text(
            f'[peers]\nca = "{certs}/ca.crt"\ncert = "{certs}/{name}.crt"\nkey = "{certs}/{name}.key"\n'
        )

    def tls(name: str) -> Command:
        return [
            "--tls-cert",
            certs / f"{name}.crt",
            "--tls-key",
            certs / f"{name}.key",
            "--config",
            folder / f"{name}.toml",
        ]

    credentials = Credentials(certs / "ca.crt", token)
    with_file = Setup(flags=lambda name: [*tls(name), "--auth-file", users], credentials=credentials)
    kinds = {
        "plain": Setup(),
        "TLS": Setup(flags=tls, credentials=Credentials(certs / "ca.crt")),
        "TLS and users": with_file,
        REPLICATED: Setup(flags=tls, credentials=credentials),
    }
    if base := raftkv.base(bench):
        kinds["base, TLS and users"] = replace(with_file, programs=base)
    return kinds


def measure(bench: Bench) -> None:
    options, folder = bench.options, bench.folder("secrets")
    kinds = list(setups(bench, folder).items())
    flags = {
        operation: [*load.small(options, operation, max(options.callers)), *load.CLIENT] for operation in ("get", "put")
    }
    for trial in range(options.trials):
        say(f"trial {trial + 1} of {options.trials}")
        # Odd trials go backwards, so that a cluster's late flushes do not always disturb the same other one.
        first = trial % len(kinds)
        order = (kinds[first:] + kinds[:first])[:: -1 if trial % 2 else 1]
        with ExitStack() as stack:
            clusters = {name: stack.enter_context(raftkv.start(bench, setup)) for name, setup in order}
            run(raftkv.client(bench, clusters[REPLICATED], "user", "import", folder / "users.toml"))
            run(raftkv.client(bench, clusters[REPLICATED], "auth", "on"))
            for cluster in clusters.values():
                raftkv.balance(bench, cluster)
                load.fill(cluster, flags["get"])
            for operation, words in flags.items():
                bench.interleave(
                    {
                        operation: {
                            name: partial(load.measure, one, options.duration, words) for name, one in clusters.items()
                        }
                    }
                )


def log_ratios(results: Results, case: Case) -> list[float]:
    """For each trial, the logarithm of the CPU time's ratio to plain text."""
    ratios, rounds = results.ratios(case, (case[0], "plain"), "cpu"), results.options.rounds
    return [math.log(geometric_mean(ratios[first : first + rounds])) for first in range(0, len(ratios), rounds)]


def cost(results: Results, case: Case) -> str:
    logs = log_ratios(results, case)
    return f"{math.exp(mean(logs)):.3f}" if logs else "-"


def interval(results: Results, case: Case) -> str:
    logs = log_ratios(results, case)
    if len(logs) < 10:
        return "-"
    # The first factor is Student's t for 95 %, within 1 % from 10 trials on.
    margin = (1.96 + 2.7 / (len(logs) - 1)) * stdev(logs) / math.sqrt(len(logs))
    return f"{math.exp(mean(logs) - margin):.3f} to {math.exp(mean(logs) + margin):.3f}"


def describe(results: Results) -> Section:
    options = results.options
    columns: dict[str, Column] = {
        "workload": work,
        "cluster": system,
        "ops/s": figure("rate", summary=geometric_mean),
        "CPU (us)": figure("cpu", 2, summary=geometric_mean),
        "CPU : plain": cost,
        "95 % interval": interval,
        "errors": ERRORS,
    }
    text = (
        f"{max(options.callers)} callers of the client library, with values of {options.value_size} bytes. "
        "TLS covers clients and the calls between nodes.\n"
        f"Figures are geometric means over {options.trials} sets of new clusters.\n{method(results, latencies=False)}"
    )
    return [text, grid(results, results.cases("put", "get"), columns)]


SCENARIO = Scenario("tls", "TLS and users", measure, describe, WITH_CLIENT, {"rounds": 3, "duration": 0.5})
