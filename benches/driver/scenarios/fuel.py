"""The fuel and the time of TypeScript calls on inputs of a usual size, against a new keyspace's default fuel."""

import hashlib
import re
import time
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any

import modules
import raftkv
from application import PROGRAMS
from bench import Bench
from cluster import MIB, Cluster
from errors import RunError
from options import REPOSITORY
from results import Figures, Results
from scenario import Scenario, Section
from tables import figure, grid, system, work

MARKED, JS_YAML, YAML = "marked@18.4.6", "js-yaml@5.7.1", "yaml@2.9.1"
PLUGIN = modules.Plugin("inputs", "typescript", "inputs.ts", packages=(MARKED, JS_YAML, YAML))
# The calls run with the most fuel that a keyspace can have, so that a call beyond the default has a figure too.
KEYSPACE, MOST_FUEL, PREVIOUS_FUEL = "most", 4_000_000_000, 100_000_000
OBJECTS = f"/ks/{KEYSPACE}/objects"
TEXT_BYTES = 32_000
# A step's message has at most 256 KiB, with its keys and the method's name.
STEP_BYTES = 255 * 1024
SERVICE = """\
service-{0:03}:
  image: registry.example/app-{0:03}:1.4
  replicas: 3 # one in each zone
  ports: [80, 443]
  env:
    - name: LOG_LEVEL
      value: "info"
    - name: DATABASE
      value: postgres://db-{0:03}:5432/app
"""


def fuel_used(cluster: Cluster, method: str) -> float:
    series = f'raftkv_method_fuel_total{{keyspace="{KEYSPACE}",method="{method}"}}'
    found = re.search(rf"^{re.escape(series)} (\S+)", cluster.get("/metrics"), re.MULTILINE)
    return float(found[1]) if found else 0


def measure(bench: Bench) -> None:
    module = modules.build(bench, PLUGIN)
    manual = b"".join((REPOSITORY / "docs" / page).read_bytes() for page in ("typescript.md", "workflows.md"))
    markdown = manual[:TEXT_BYTES].decode(errors="ignore")
    services = TEXT_BYTES // len(SERVICE.format(0))
    yaml, hashed = "".join(map(SERVICE.format, range(services))), "0123456789abcdef" * (MIB // 16)
    digest, keys = list(hashlib.sha256(hashed.encode()).digest()), count()

    with raftkv.start(bench, raftkv.Setup(nodes=1, shards=1)) as cluster:
        modules.deploy(bench, cluster, module)
        modules.deploy(bench, cluster, module, keyspace=KEYSPACE, fuel=MOST_FUEL)
        default = {one["keyspace"]: one["fuel"] for one in cluster.get_json("/admin/keyspace")["keyspaces"]}[
            PLUGIN.name
        ]

        def metered(method: str, call: Callable[[], Any], is_right: Callable[[Any], bool]) -> Figures:
            before, began = fuel_used(cluster, method), time.monotonic()
            answer = call()
            seconds, fuel = time.monotonic() - began, fuel_used(cluster, method) - before
            if not is_right(answer) or not fuel:
                raise RunError(f"{method} used {fuel:.0f} units of fuel, and answered {str(answer)[:500]}")
            return {"fuel": fuel, "share": fuel / default, "default": default, "seconds": seconds}

        def command(method: str, text: str, is_right: Callable[[Any], bool]) -> Callable[[], Figures]:
            call = partial(cluster.post_json, f"{OBJECTS}/text/{method}", {"text": text})
            return partial(metered, method, call, is_right)

        def run_workflow(floats: int, decimals: int) -> Any:
            path = f"{OBJECTS}/floats-{next(keys)}"
            cluster.post_json(f"{path}/begin", {"count": floats, "decimals": decimals})
            return cluster.get_json(f"{path}/workflows/run?wait=20s")

        def step(decimals: int) -> dict[str, Callable[[], Figures]]:
            floats = STEP_BYTES // (len("1.,") + decimals)
            call = partial(run_workflow, floats, decimals)
            name = f"{floats:,} floats such as {4 / 3:.{decimals}f}"
            return {name: partial(metered, "store", call, lambda run: run.get("result") == floats)}

        bench.interleave(
            {
                "Markdown, 32 kB": {MARKED: command("marked", markdown, lambda html: "<table>" in html)},
                "YAML, 32 kB": {
                    JS_YAML: command("jsYaml", yaml, lambda parsed: len(parsed) == services),
                    YAML: command("yaml", yaml, lambda parsed: len(parsed) == services),
                },
                "SHA-256, 1 MiB": {"`digest`": command("sha256", hashed, lambda answer: answer == digest)},
                "a step's argument, 255 KiB": {**step(9), **step(1)},
            }
        )


def describe(results: Results) -> Section:
    if not results.samples:
        return []
    columns = {
        "input": work,
        "with": system,
        "fuel (millions)": figure("fuel", unit=1e6),
        "% of the default": figure("share", unit=0.01),
        f"% of {PREVIOUS_FUEL:,}": figure("fuel", unit=PREVIOUS_FUEL / 100),
        "time (ms)": figure("seconds", unit=0.001),
    }
    text = (
        f"One node, one TypeScript command at a time over HTTP; rounds: {results.options.rounds}. A new keyspace has "
        f"{results.samples[0]['default']:,} units of fuel, and `default` has {PREVIOUS_FUEL:,}. "
        "**A call above 100 % runs out of fuel** unless you raise `--fuel`.\n"
        "The Markdown is from this manual, and the YAML describes services. "
        "For a step, the fuel is that of the method that stores the floats, and the time is the whole run's."
    )
    return [text, grid(results, results.cases(), columns)]


SCENARIO = Scenario("fuel", "Fuel for usual inputs", measure, describe, programs=PROGRAMS)
