/** Real nodes, and a proxy in front of them, on free ports of loopback. */

import { execFile, spawn } from "node:child_process";
import { createHmac, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import http from "node:http";
import { join, resolve } from "node:path";
import { pipeline } from "node:stream";
import { promisify } from "node:util";
import { Client } from "raftkv";

export const run = promisify(execFile);
const program = (name) => join(process.env.PROGRAMS, name);

// Exit handlers stop the nodes, also when the runner gives a file up.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** The issuer of `jwt`, for a web file. */
const SECRET = randomUUID();
export const ISSUER = `{ issuer = "tests", audience = "boards", secret = "${SECRET}" }`;

/** The token of a new end user. */
export function jwt(seconds = 3600) {
  const claims = { iss: "tests", aud: "boards", sub: randomUUID(), exp: Math.ceil(Date.now() / 1000) + seconds };
  const signed = [{ alg: "HS256" }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".");
  return `${signed}.${createHmac("sha256", SECRET).update(signed).digest("base64url")}`;
}

export async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `127.0.0.1:${server.address().port}`;
}

export class Cluster {
  folder = mkdtempSync(resolve("cluster-"));
  nodes = [];

  async start(flagsOf = () => []) {
    const holders = [1, 2, 3].map(() => http.createServer());
    this.endpoints = await Promise.all(holders.map(listen));
    await Promise.all(holders.map((holder) => once(holder.close(), "close")));
    const members = this.endpoints.map((endpoint, index) => `node${index}=${endpoint}`).join();
    this.flags = this.endpoints.map((_, index) => {
      const id = `node${index}`;
      return ["--node-id", id, "--cluster", members, "--shards", "1", "--log", "error", ...flagsOf(id)];
    });
    this.endpoints.forEach((_, index) => this.launch(index));
  }

  launch(index) {
    const node = spawn(program("raft-kv"), this.flags[index], {
      cwd: this.folder,
      env: { RAFTKV_SHARED_ARTIFACTS: process.env.RAFTKV_SHARED_ARTIFACTS },
      stdio: ["ignore", "ignore", "inherit"],
    });
    process.on("exit", () => node.kill("SIGKILL"));
    this.nodes[index] = { node, exit: once(node, "exit") };
  }

  async cli(line) {
    const env = this.endpoints ? { RAFT_KV_ENDPOINTS: this.endpoints.join() } : {};
    return (await run(program("raft-kv-client"), line.split(" "), { cwd: this.folder, env })).stdout;
  }

  async createShows() {
    await this.cli("plugin upload ../seats.wasm");
    await this.cli("keyspace create shows --plugin seats");
    // Each node learns of the keyspace by itself.
    for (const endpoint of this.endpoints) {
      while ((await (await fetch(`http://${endpoint}/ks/shows/objects/a/sold`)).json()).error);
    }
  }

  async createQueues(keyspace, flags = "") {
    await this.cli(`keyspace create ${keyspace} --plugin queue${flags}`);
    const query = { method: "POST", body: '{"op":"status"}' };
    for (const endpoint of this.endpoints) {
      while ((await (await fetch(`http://${endpoint}/ks/${keyspace}/query/a`, query)).json()).error);
    }
  }

  async kill(index) {
    this.nodes[index].node.kill("SIGKILL");
    await this.nodes[index].exit;
  }

  async stop() {
    await Promise.all(this.nodes.map((_, index) => this.kill(index)));
    rmSync(this.folder, { recursive: true });
  }
}

/** A client that is patient enough for a busy machine, and is closed after the test. */
export function connect(t, endpoints, options) {
  const client = new Client(endpoints, { timeoutMs: 60_000, ...options });
  t.after(() => client.close());
  return client;
}

/** `handle` gets each exchange but the probes, with `ask` for the node's answer and `pass` to relay it. */
export async function proxy(t, target, handle) {
  const server = http.createServer((request, response) => {
    const ask = async () => {
      const upstream = http.request(`http://${target}${request.url}`, {
        method: request.method,
        headers: request.headers,
        agent: false,
      });
      response.on("close", () => upstream.destroy());
      upstream.on("error", () => response.destroy());
      return (await once(request.pipe(upstream), "response"))[0];
    };
    const pass = async (asked) => {
      const answer = asked ?? (await ask());
      pipeline(answer, response.writeHead(answer.statusCode, answer.headers), () => {});
    };
    const refuse = (status, code) => response.writeHead(status).end(JSON.stringify({ error: { code, message: code } }));
    const handled = request.url.startsWith("/healthz") ? pass() : handle({ request, response, ask, pass, refuse });
    Promise.resolve(handled).catch(() => response.destroy());
  });
  t.after(() => server.close().closeAllConnections());
  return listen(server);
}

export async function take(watch, count) {
  const events = [];
  while (events.length < count) events.push(...(await watch.next()).value);
  return events;
}

export async function aborted(signal) {
  if (!signal.aborted) await once(signal, "abort");
  return signal.reason;
}
