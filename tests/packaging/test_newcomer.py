"""The npm packages and the wheels, used as the manual says: in an empty folder, and without a compiler."""

import json
import os
import re
import shutil
import socket
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
from conftest import ROOT, documented
from containers import SOON, run, wait_for


@dataclass
class Terminal:
    folder: Path
    environment: dict[str, str]

    def run(self, script: str) -> str:
        return run("sh", "-ec", script, cwd=self.folder, env=self.environment)

    def set_up(self, script: str) -> None:
        """Runs a script, and keeps the PATH that it leaves."""
        self.environment["PATH"] = self.run(f'{script}\necho "$PATH"').splitlines()[-1]

    def start(self, command: str, log: Path) -> subprocess.Popen[bytes]:
        with log.open("w") as file:
            return subprocess.Popen(command.split(), cwd=self.folder, env=self.environment, stdout=file, stderr=file)

    def assert_signals_reach_the_node(self) -> None:
        log = self.folder / "node.log"
        with self.start("raft-kv --port 0 --data-dir data", log) as node:
            try:
                wait_for("the node", lambda: "serves gRPC" in log.read_text())
                node.terminate()
                assert node.wait(SOON) == 0 and "stopped" in log.read_text()
            finally:
                node.kill()


@pytest.fixture
def terminal(dist: Path, tmp_path: Path) -> Terminal:
    commands, folder = tmp_path / "commands", tmp_path / "my földer"
    commands.mkdir()
    folder.mkdir()
    for name in ["sh", "uname", "node", "npm", "python3"]:
        found = shutil.which(name)
        assert found, f"{name} is not on the PATH"
        (commands / name).symlink_to(Path(found).resolve())
    kept = {name: text for name, text in os.environ.items() if not name.startswith(("CARGO", "RAFT", "NODE_PATH"))}
    return Terminal(folder, kept | {"PATH": str(commands), "DIST": str(dist), "npm_config_audit": "false"})


def example(client: str) -> str:
    """The first block of a client's section on tests."""
    section = (ROOT / "client" / client / "README.md").read_text().split("## A node for tests")[1]
    return section.split("```")[1].split("\n", 1)[1]


def chat_in_a_browser(project: Path, url: str) -> object:
    """The messages in one window after another window has sent one."""
    steps = [[user, "open", f"{url}?user={user}"] for user in ["ada", "bob"]]
    steps += [["ada", "fill", "hello"], ["ada", "click", "button"]]
    steps += [["bob", "see", "#messages p"], ["bob", "texts", "#messages p"]]
    driver = run(project / "node_modules/.bin/esbuild", "--format=cjs", ROOT / "tests/tests/tools/templates/browser.ts")
    answers = run("node", "--eval", driver, input="".join(json.dumps(step) + "\n" for step in steps))
    return json.loads(answers.splitlines()[-1])


def test_from_npm_the_chat_passes_its_tests_and_runs_in_a_browser(terminal: Terminal) -> None:
    install = documented("in an empty folder, or your JavaScript project's")
    assert install in (ROOT / "docs/start/node.md").read_text()
    terminal.set_up(install)
    installed = json.loads((terminal.folder / "package-lock.json").read_text())["packages"]
    programs = "node_modules/raft-kv-linux-" + terminal.run("node --print process.arch").strip()
    for package in [installed[programs], installed["node_modules/raftkv"]]:
        assert package["resolved"].startswith("file:") and "hasInstallScript" not in package
    assert "The LevelDB Authors" in (terminal.folder / programs / "LICENSE").read_text()
    terminal.assert_signals_reach_the_node()
    (terminal.folder / "greeting.test.mjs").write_text(example("typescript"))
    # The library finds the programs without the PATH.
    assert re.search(r"pass 1\b", terminal.run('PATH="${PATH#*:}" node --test greeting.test.mjs'))

    terminal.run("raft-kv-plugin new chat --lang typescript --template chat")
    assert re.search(r"pass [1-9]", terminal.run("cd chat; npm install; npm test"))
    log = terminal.folder / "dev.log"
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        with terminal.start(f"raft-kv-plugin dev chat --port {holder.getsockname()[1]} --page-port 0", log) as dev:
            try:
                wait_for("the page", lambda: "serving the page" in log.read_text())
                [url] = re.findall(r"serving the page at (\S+)", log.read_text())
                assert chat_in_a_browser(terminal.folder / "chat", url) == ["ada: hello"]
            finally:
                dev.terminate()
                print(log.read_text())


def test_from_the_wheels_a_pytest_stores_and_reads_a_key(terminal: Terminal) -> None:
    terminal.set_up(documented("in an empty folder, or your Python project's"))
    [licences] = terminal.folder.glob(".venv/lib/*/site-packages/raft_kv_programs-*/licenses/LICENSE")
    assert "The LevelDB Authors" in licences.read_text()
    terminal.assert_signals_reach_the_node()
    assert example("python") in (ROOT / "docs/start/keys.md").read_text()
    (terminal.folder / "test_greeting.py").write_text(example("python"))
    # An editor runs it like this, without activating the environment.
    assert "1 passed" in terminal.run('PATH="${PATH#*:}" .venv/bin/pytest')
    terminal.run("raft-kv-client --version; raft-kv-plugin --version; pip uninstall --yes raft-kv-programs")
    assert not list(terminal.folder.glob(".venv/bin/raft-kv*"))


def test_npm_refuses_the_programs_on_another_system(terminal: Terminal) -> None:
    (terminal.folder / "mac.cjs").write_text('Object.defineProperty(process, "platform", { value: "darwin" });')
    install = 'npm install --offline --prefix . "$DIST"/npm/raft-kv-*.tgz'
    assert "Unsupported platform for raft-kv" in terminal.run(f"! NODE_OPTIONS='--require ./mac.cjs' {install} 2>&1")
