"""One workerd, with the templates' counter and scores.ts as a Durable Object."""

import json

import network
from bench import Bench
from cluster import Cluster, Node
from errors import PeerMissing
from restate import COMPUTE

WORKER = """
const methods = {
  async add(storage, { amount }) {
    const sum = ((await storage.get("sum")) ?? 0) + amount;
    storage.put("sum", sum);
    return sum;
  },
  total: async (storage) => (await storage.get("sum")) ?? 0,
  fill({ sql }, { first, end }) {
    sql.exec("create table if not exists scores (id integer primary key, name text, score integer, at integer)");
    for (let id = first; id < end; id++) {
      sql.exec("insert into scores values (?, ?, ?, ?)", id, `player-${id}`, id, Date.now());
    }
    return end;
  },
  sum({ sql }, _, type) {
    if (type == "sql") return sql.exec("select sum(score) as sum from scores").one().sum;
    let sum = 0;
    for (const row of sql.exec("select name, score, at from scores")) sum += row.score;
    return sum;
  },
  compute: (_, { steps }) => compute(steps),
};
export class Stored {
  constructor(state) { this.storage = state.storage; }
  async fetch(request) {
    const body = request.method == "POST" && await request.json();
    const [, , , type, , method] = request.url.split("/");
    return new Response(String(await methods[method](this.storage, body, type)));
  }
}
export default { fetch: (request, { ALL }) => ALL.get(ALL.idFromName(request.url.split("/")[4])).fetch(request) };
"""
CONFIG = """
using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  sockets = [(name = "http", address = "127.0.0.1:{port}", http = (), service = "main")],
  services = [
    (name = "disk", disk = (path = "data", writable = true)),
    (name = "internet", network = (allow = [])),
    (name = "main", worker = (
      modules = [(name = "worker", esModule = embed "worker.js")],
      compatibilityDate = "2025-01-01",
      durableObjectNamespaces = [(className = "Stored", uniqueKey = "all", enableSql = true, preventEviction = true)],
      durableObjectStorage = (localDisk = "disk"),
      bindings = [(name = "ALL", durableObjectNamespace = "Stored")]))]);
"""


def start(bench: Bench) -> Cluster:
    project = bench.options.workerd
    server = project and next(project.glob("node_modules/@cloudflare/workerd-*/bin/workerd"), None)
    if not server:
        raise PeerMissing("--workerd named no folder with its npm package")
    network.require_isolation()
    folder, port = bench.folder("workerd"), bench.port()
    (folder / "data").mkdir()
    (folder / "worker.js").write_text(COMPUTE + WORKER)
    (folder / "config.capnp").write_text(CONFIG.format(port=port))
    cluster = Cluster(folder, [Node(folder / "data", port, [server, "serve", "config.capnp"], cwd=folder)])
    cluster.wait_for(lambda: cluster.get("/counter/probe/total"), "the worker")
    version = json.loads((server.parents[1] / "package.json").read_text())["version"]
    bench.note(
        f"**workerd** {version}: one process, **not replicated**, which runs "
        "JavaScript on one thread. Each Durable Object has an SQLite database on the local disk, and stays in memory."
    )
    return cluster
