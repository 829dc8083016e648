"""Servers of Restate, and a Node.js process with the templates' counter, scores.ts and application.ts's workflow."""

import asyncio
import json
import os
from contextlib import suppress

import network
from application import SHARDS, connect
from bench import Bench
from cluster import Cluster, Node
from errors import PeerMissing, RunError
from processes import run

COMPUTE = """
function compute(steps) {
  let state = 1;
  for (let step = 0; step < steps; step++) {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
  }
  return state >>> 0;
}
"""
SERVICE = """
const restate = require("@restatedev/restate-sdk");
const { shared } = restate.handlers.object;
const counter = restate.object({ name: "counter", handlers: {
  async add(cx, { amount = 1 } = {}) {
    const sum = ((await cx.get("sum")) ?? 0) + amount;
    cx.set("sum", sum);
    return sum;
  },
  total: shared(async (cx) => (await cx.get("sum")) ?? 0),
} });
const scores = restate.object({ name: "scores", handlers: {
  async fill(cx, { first, end }) {
    const rows = (await cx.get("rows")) ?? [], at = await cx.date.toJSON();
    for (let score = first; score < end; score++) rows.push({ name: `player-${score}`, score, at });
    cx.set("rows", rows);
    return end;
  },
  sum: shared(async (cx) => (await cx.get("rows")).reduce((sum, row) => sum + row.score, 0)),
  compute: shared({ enableLazyState: true }, async (_, { steps }) => compute(steps)),
} });
const workflow = (name, take) => restate.workflow({ name, handlers: { async run(cx, { steps, first, counters }) {
  const times = [Date.now()];
  for (let step = 0; step < steps; step++) {
    await take(cx, `counter-${(first + step) % counters}`);
    times.push(Date.now());
  }
  const span = (part) => part.at(-1) - part[0];
  return { early: span(times.slice(0, 201)), late: span(times.slice(-201)) };
} } });
const calls = workflow("calls", (cx, key) => cx.objectClient(counter, key).add());
const local = workflow("local", (cx, key) => cx.run(() => key));
const handler = restate.createEndpointHandler({ services: [counter, scores, calls, local] });
require("http2").createServer(handler).listen(Number(process.argv[1]), "127.0.0.1");
"""


async def _succeeds(port: int, path: str, arguments: object) -> bool:
    with suppress(OSError, RunError):
        async with connect(port) as connection:
            await connection.call(path, arguments)
            return True
    return False


def start(bench: Bench, servers: int = 3) -> Cluster:
    """The last of the cluster's nodes is the Node.js process."""
    project = bench.options.restate
    server = project and next(project.glob("node_modules/@restatedev/restate-server-*/bin/restate-server"), None)
    if not server:
        raise PeerMissing("--restate named no folder with its npm packages")
    network.require_isolation()  # It looks for new releases even with telemetry off.
    cluster = Cluster(bench.folder("restate"))
    peers, admins = ([bench.port() for _ in range(servers)] for _ in range(2))
    for number, (peer, admin) in enumerate(zip(peers, admins)):
        folder, port = cluster.folder / f"restate{number}", bench.port()
        config = {
            "node-name": folder.name,
            "base-dir": str(folder),
            "auto-provision": number == 0,
            "default-replication": min(2, servers),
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
    service = ["node", "-e", COMPUTE + SERVICE, port]
    cluster.nodes.append(Node(cluster.folder / "service", port, service, cwd=project, env=quiet))
    deployment = {"uri": f"http://127.0.0.1:{port}"}
    cluster.wait_for(lambda: asyncio.run(_succeeds(admins[0], "/deployments", deployment)), "the deployment")
    cluster.wait_for(
        lambda: all(asyncio.run(_succeeds(node.port, "/counter/probe/add", {})) for node in cluster.nodes[:servers]),
        "the service",
    )
    bench.note(
        f"**Restate** {run([server, '--version']).split()[-1]}: {SHARDS} partitions, with replication 2 "
        "on three servers. One Node.js process runs the service, and its CPU time counts."
    )
    return cluster
