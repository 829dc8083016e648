"""Three servers of Restate, and a Node.js process with the workflow of application.ts."""

import asyncio
import json
import os
import socket
from contextlib import suppress

from application import SHARDS, connect
from bench import Bench
from cluster import Cluster, Node
from errors import PeerMissing, RunError
from processes import run

SERVERS = 3
SERVICE = """
const restate = require("@restatedev/restate-sdk");
const counter = restate.object({ name: "counter", handlers: { async add(cx) {
  const sum = ((await cx.get("sum")) ?? 0) + 1;
  cx.set("sum", sum);
  return sum;
} } });
const workflow = (name, step) => restate.workflow({ name, handlers: { async run(cx, { counters }) {
  for (const key of counters) await step(cx, key);
  return "counted";
} } });
const calls = workflow("calls", (cx, key) => cx.objectClient(counter, key).add());
const local = workflow("local", (cx, key) => cx.run(() => key));
const handler = restate.createEndpointHandler({ services: [counter, calls, local] });
require("http2").createServer(handler).listen(Number(process.argv[1]), "127.0.0.1");
"""


async def _succeeds(port: int, path: str, arguments: object) -> bool:
    with suppress(OSError, RunError):
        async with connect(port) as connection:
            await connection.call(path, arguments)
            return True
    return False


def start(bench: Bench) -> Cluster:
    """The last of the cluster's nodes is the Node.js process."""
    project = bench.options.restate
    server = project and next(project.glob("node_modules/@restatedev/restate-server-*/bin/restate-server"), None)
    if not server:
        raise PeerMissing("--restate named no folder with its npm packages")
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        raise PeerMissing("it looks for new releases on the internet, and this run had a network")
    if int(run(["node", "--version"])[1:].partition(".")[0]) < 22:
        raise PeerMissing("its SDK requires Node.js 22")
    cluster = Cluster(bench.folder("restate"))
    peers, admins = ([bench.port() for _ in range(SERVERS)] for _ in range(2))
    for number, (peer, admin) in enumerate(zip(peers, admins)):
        folder, port = cluster.folder / f"restate{number}", bench.port()
        config = {
            "node-name": folder.name,
            "base-dir": str(folder),
            "auto-provision": number == 0,
            "default-replication": 2,
            "default-num-partitions": SHARDS,
            "disable-telemetry": True,
            "log-filter": "warn",
            "listen-mode": "tcp",
            "bind-ip": "127.0.0.1",
            "advertised-host": "127.0.0.1",
            "bind-address": f"127.0.0.1:{peer}",
            "metadata-client.addresses": [f"http://127.0.0.1:{other}" for other in peers],
            "admin.bind-address": f"127.0.0.1:{admin}",
            "ingress.bind-address": f"127.0.0.1:{port}",
        }
        file = folder.with_suffix(".toml")
        file.write_text("".join(f"{key} = {json.dumps(value, ensure_ascii=False)}\n" for key, value in config.items()))
        cluster.nodes.append(Node(folder, port, [server, "--config-file", file]))
    port, quiet = bench.port(), {**os.environ, "RESTATE_LOGGING": "ERROR", "NODE_ENV": "production"}
    cluster.nodes.append(Node(cluster.folder / "service", port, ["node", "-e", SERVICE, port], cwd=project, env=quiet))
    deployment = {"uri": f"http://127.0.0.1:{port}"}
    cluster.wait_for(lambda: asyncio.run(_succeeds(admins[0], "/deployments", deployment)), "the deployment")
    cluster.wait_for(
        lambda: all(asyncio.run(_succeeds(node.port, "/counter/probe/add", {})) for node in cluster.nodes[:SERVERS]),
        "the service",
    )
    bench.note(
        f"**Restate** {run([server, '--version']).split()[-1]}: three servers with {SHARDS} partitions and "
        "replication 2, and one Node.js process with the service, whose CPU time counts."
    )
    return cluster
