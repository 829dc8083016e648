"""Packs the programs under test once. tests/tests/tools/packages.rs runs this folder."""

import os
import re
from pathlib import Path

import pytest
from containers import Network, run

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = Path(os.environ["RAFTKV_TEST_BINARIES"])
TIME = 1_700_000_000


def pack(out, umask="022", **settings):
    environment = os.environ | {"SOURCE_DATE_EPOCH": str(TIME), "DIST_FAST": "1", "DIST_ALLOW_RPATH": "1"} | settings
    run("sh", "-c", f'umask {umask} && exec "$@"', "sh", ROOT / "scripts/package.sh", PROGRAMS, out, env=environment)
    return out


def library_folders() -> list[str]:
    """The node's rpath, by which `make build` links a prebuilt RocksDB. It is empty if RocksDB is compiled in."""
    rpaths = re.findall(r"\(R(?:UN)?PATH\).*\[(.+)\]", run("readelf", "--dynamic", PROGRAMS / "raft-kv"))
    return [folder for rpath in rpaths for folder in rpath.split(":") if os.path.isdir(folder)]


def documented(comment):
    """The block of docs/operate/install.md that begins with this comment."""
    page = (ROOT / "docs/operate/install.md").read_text()
    return re.search(rf"```\w+\n# {re.escape(comment)}\n(.*?)```", page, re.DOTALL)[1]


def in_shell(script, folder):
    run("sh", "-ec", script, cwd=folder, env=os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}"})
    return folder


@pytest.fixture(scope="session")
def dist(tmp_path_factory):
    return pack(tmp_path_factory.mktemp("context") / "dist")


@pytest.fixture
def network(tmp_path_factory):
    network = Network(tmp_path_factory.mktemp("network"), library_folders())
    yield network
    network.close()
