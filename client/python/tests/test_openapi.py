"""Clients that openapi-python-client generates from the served documents, on a node with users."""

import importlib
import io
import json
import os
import subprocess
from pathlib import Path

import httpx
import pytest
from harness import PATIENCE, Cluster, cli

from raftkv import Client

SIZE = {"$ref": "#/$defs/Größe"}
TAGGED = {"$ref": "#/$defs/Box", "type": "object", "properties": {"tag": {"type": "string"}}}
RESULTS = {
    "sold": True,
    "nothing": {"type": "null"},
    "sizes": {"type": "array", "prefixItems": [SIZE, {"$ref": "#/$defs/Gr%C3%B6%C3%9Fe"}, True]},
    "tagged": TAGGED,
}
SEAT = {"name": "seat", "required": True, "schema": True}
INTERFACE = {
    "format": 1,
    "name": "Show",
    "layout": 1,
    "methods": [
        {"name": "guest", "kind": "query", "arguments": [SEAT], "result": True},
        *({"name": n, "kind": "query", "arguments": [], "result": r} for n, r in RESULTS.items()),
    ],
    "workflows": [{"name": "sell", "arguments": [], "result": True}],
    "$defs": {
        "Größe": {"type": "string", "enum": ["S", "M"]},
        "Box": {"type": "object", "properties": {"schema": True, "size": SIZE}},
    },
}


def module():
    """The plugin `seats` with the interface above."""
    name = b"\x10raftkv.interface"
    code = Path(os.environ["RAFTKV_SEATS"]).read_bytes().replace(name, name.upper())
    section = name + json.dumps(INTERFACE).encode()
    return code + bytes([0, len(section) & 127 | 128, len(section) >> 7]) + section


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    folder = tmp_path_factory.mktemp("openapi")
    token = cli(folder, "user add root --admin --auth-file users.toml").strip()
    (folder / "root.token").write_text(token)
    (folder / "seats.wasm").write_bytes(module())
    with Cluster(folder, 1) as node:
        node.start("--auth-file users.toml")
        with Client(node.endpoints, timeout=PATIENCE, token=token) as db:
            db.get("ready")
        for words in "plugin upload seats.wasm", "keyspace create shows --plugin seats":
            node.admin(f"--token-file root.token {words}")
        yield f"http://{node.endpoints[0]}", token


@pytest.fixture
def generate(served, tmp_path, monkeypatch):
    url, token = served

    def generate(package, path):
        answer = httpx.get(url + path, headers={"authorization": f"Bearer {token}"})
        (tmp_path / "api.json").write_bytes(answer.raise_for_status().content)
        (tmp_path / "config.yml").write_text("post_hooks: []")
        words = "generate --path api.json --config config.yml --meta none --fail-on-warning"
        command = [os.environ["RAFTKV_GENERATOR"], *words.split(), "--output-path", package]
        subprocess.run(command, cwd=tmp_path, check=True)
        monkeypatch.syspath_prepend(tmp_path)
        connect = importlib.import_module(package).AuthenticatedClient

        def call(operation, *arguments, **named):
            function = importlib.import_module(f"{package}.api.{operation}").sync
            with connect(url, token, timeout=PATIENCE) as client:
                return function(*arguments, client=client, **named)

        # Other generators send a token only if the document asks for one.
        document = answer.json()
        assert {"token": []} in document["security"]
        assert document["components"]["securitySchemes"]["token"]["scheme"] == "bearer"
        assert all(name.isascii() for name in document["components"]["schemas"])
        return call

    return generate


def test_generated_client_of_a_node_reads_json_text_and_bytes(generate):
    call = generate("node_api", "/openapi.json")
    assert call("node.whoami").user == "root"
    assert call("node.readyz") == call("node.healthz") == "ok\n"
    assert "raftkv_" in call("node.metrics")
    call(
        "kv.put_key", "k", body=importlib.import_module("node_api.types").File(io.BytesIO(b"\xff"))
    )
    assert call("kv.get_key", "k").payload.read() == b"\xff"


def test_generated_client_of_a_keyspace_takes_any_schema(generate):
    call = generate("shows_api", "/ks/shows/openapi.json")
    assert call("default.sold", "hamlet") == 0
    assert call("default.guest_get", "hamlet", seat='"A7"') is None
    assert call("default.objects_list").keys == []
