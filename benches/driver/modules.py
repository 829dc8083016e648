"""Builds the plugins that scenarios deploy, each with the SDK of the measured programs."""

import hashlib
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

import raftkv
from bench import Bench
from cluster import Cluster
from errors import UsageError
from options import REPOSITORY, Options
from processes import Command, run, say


@dataclass(frozen=True)
class Plugin:
    name: str
    language: str
    # A file of this folder that replaces the template's counter.
    source: str = ""
    flags: tuple[str, ...] = ()
    # Packages from npm, each as NAME@VERSION.
    packages: tuple[str, ...] = ()


COUNTERS = {"Rust": Plugin("counter-rs", "rust"), "TypeScript": Plugin("counter-ts", "typescript")}
SCORES = {
    "Rust": Plugin("scores-rs", "rust", "scores.rs"),
    "TypeScript": Plugin("scores-ts", "typescript", "scores.ts"),
}


def check_base(options: Options) -> None:
    """An earlier build runs modules of its own SDK."""
    if options.base and not (options.base / "raft-kv-plugin").exists():
        raise UsageError(f"the plugins of --base are built by its raft-kv-plugin: put that into {options.base}")


def create(bench: Bench, plugin: Plugin, tool: Path) -> Path:
    """Returns the folder of a new project."""
    project = bench.folder("plugin") / plugin.name
    run([tool, "new", plugin.name, "--lang", plugin.language, "--dir", project, *plugin.flags])
    if plugin.source:
        (project / ("src/lib.rs" if plugin.language == "rust" else "src/index.ts")).write_bytes(_source(plugin))
    if plugin.language == "typescript":
        run(["npm", "install", "--no-audit", "--no-fund", "--prefer-offline", *plugin.packages], cwd=project)
    return project


def _source(plugin: Plugin) -> bytes:
    return Path(__file__).with_name(plugin.source).read_bytes() if plugin.source else b""


def run_compiler(command: Command) -> str:
    """All projects share their compiled dependencies."""
    return run(command, env={"CARGO_TARGET_DIR": str(REPOSITORY / "target"), **os.environ})


def build(bench: Bench, plugin: Plugin, programs: Path | None = None) -> Path:
    """The module is kept beside the results, for as long as the tool, the source and the packages stay the same."""
    tool = (programs or bench.options.programs) / "raft-kv-plugin"
    digest = hashlib.sha256(tool.read_bytes() + _source(plugin) + " ".join(plugin.packages).encode()).hexdigest()[:16]
    module = bench.options.results / "modules" / digest / f"{plugin.name}.wasm"
    if not module.exists():
        say(f"building the plugin {plugin.name}")
        project = create(bench, plugin, tool)
        run_compiler([tool, "build", project])
        module.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(project / "target" / module.name, module.with_suffix(".tmp")).replace(module)
    return module


def deploy(bench: Bench, cluster: Cluster, module: Path, shards: int = 1, keyspace: str = "", *, fuel: int = 0) -> str:
    """Creates a keyspace, by default with the plugin's name, and returns the path of its objects."""
    keyspace = keyspace or module.stem
    run(raftkv.client(bench, cluster, "plugin", "upload", module))
    terms = ["--plugin", module.stem, "--shards", str(shards), *(["--fuel", str(fuel)] if fuel else [])]
    run(raftkv.client(bench, cluster, "keyspace", "create", keyspace, *terms))
    raftkv.wait_until_serving(cluster)
    return f"/ks/{keyspace}/objects"


def computed(steps: int) -> int:
    """The answer of the methods `compute` and `store` of `SCORES`."""
    state = 1
    for _ in range(steps):
        state ^= (state << 13) & 0xFFFF_FFFF
        state ^= state >> 17
        state ^= (state << 5) & 0xFFFF_FFFF
    return state
