/** Three real nodes with users, on free ports of loopback, and one browser. */

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { chromium } from "playwright-core";

/** For a busy machine. */
export const PATIENCE_MS = 60_000;
export const PHONE = { width: 390, height: 800 };
const USERS = {
  root: "--admin",
  watcher: "--monitor",
  shop: "--write orders/ --read prices/",
  leaver: "--monitor",
  reader: "--read=",
  departed: "--admin",
  demoted: "--admin --monitor",
};

const program = (name) => join(process.env.PROGRAMS, name);

// Exit handlers stop the nodes.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** The first result of `check` that is truthy. */
export async function until(what, check) {
  for (const deadline = Date.now() + PATIENCE_MS; Date.now() < deadline; await sleep(100)) {
    const result = await check();
    if (result) return result;
  }
  assert.fail(`timed out waiting for ${what}`);
}

/** Below the ports of outgoing connections, one of which could take that of a stopped node. */
async function freeAddresses(count) {
  const found = new Set();
  await until("free ports", async () => {
    const holder = createServer().listen(31_001 + Math.floor(Math.random() * 1000), "127.0.0.1");
    if (!(await once(holder, "listening").catch(() => false))) return false;
    found.add(`127.0.0.1:${holder.address().port}`);
    await once(holder.close(), "close");
    return found.size === count;
  });
  return [...found];
}

class Cluster {
  nodes = [];
  tokens = {};
  /** For the nodes that are launched from now on. */
  failpoints = "";

  async start(shards) {
    this.folder = mkdtempSync(resolve("cluster-"));
    process.on("exit", () => this.nodes.forEach((node) => node.kill("SIGKILL")));
    for (const [name, roles] of Object.entries(USERS))
      this.tokens[name] = (await this.cli(`user add ${name} ${roles}`)).trim();
    this.addresses = await freeAddresses(3);
    const members = this.addresses.map((address, place) => `node${place + 1}=${address}`).join();
    this.flags = [
      "--cluster",
      members,
      "--shards",
      `${shards}`,
      "--slots",
      `${Math.max(256, shards)}`,
      "--auth-file",
      "users.toml",
      "--log",
      "error,plugin=off",
    ];
    await Promise.all([1, 2, 3].map((number) => this.launch(number)));
    await until("the balancer to stop", async () => (await this.ask("PUT /admin/balancer", '{"enabled":false}')).ok);
    await this.whole();
  }

  async launch(number, ...more) {
    const flags = ["--node-id", `node${number}`, ...this.flags, ...more];
    this.nodes[number - 1] = spawn(program("raft-kv"), flags, {
      cwd: this.folder,
      // The nodes compile each module once.
      env: { RAFTKV_SHARED_ARTIFACTS: this.folder, RAFTKV_FAILPOINTS: this.failpoints },
      stdio: ["ignore", "ignore", "inherit"],
    });
    const isReady = () =>
      fetch(`http://${this.addresses[number - 1]}/readyz`).then(
        ({ ok }) => ok,
        () => false,
      );
    await until(`node${number} to be ready`, () => {
      const { exitCode, signalCode } = this.nodes[number - 1];
      assert.equal(exitCode ?? signalCode, null, `node${number} has exited`);
      return isReady();
    });
  }

  whole() {
    return until("all nodes and shards to serve", async () => {
      const { nodes, unavailable_shards } = await this.json("GET /admin/cluster");
      return nodes.every((node) => node.state === "up" && !node.catching_up) && !unavailable_shards.length;
    });
  }

  async kill(number) {
    const node = this.nodes[number - 1];
    if (node.kill("SIGKILL")) await once(node, "exit");
  }

  async stop() {
    await Promise.all(this.nodes.map((_, place) => this.kill(place + 1)));
    rmSync(this.folder, { recursive: true });
  }

  async cli(line, signal) {
    const env = { RAFT_KV_AUTH_FILE: "users.toml" };
    if (this.addresses) Object.assign(env, { RAFT_KV_ENDPOINTS: this.addresses[0], RAFT_KV_TOKEN: this.tokens.root });
    return (await promisify(execFile)(program("raft-kv-client"), line.split(" "), { cwd: this.folder, env, signal }))
      .stdout;
  }

  /** `call` is a method and a path. */
  ask(call, body, number = 1) {
    const [method, path] = call.split(" ");
    const headers = { authorization: `Bearer ${this.tokens.root}` };
    return fetch(`http://${this.addresses[number - 1]}${path}`, { method, headers, body });
  }

  async json(call, body) {
    const wait = /^(POST|DELETE) [^?]*\/admin\/[^?]*$/.test(call) ? `?timeout=${PATIENCE_MS}ms` : "";
    const response = await this.ask(call + wait, body?.constructor === Object ? JSON.stringify(body) : body);
    const answer = await response.json();
    assert.equal(response.status, 200, JSON.stringify(answer));
    return answer;
  }

  /** Repeats a request until the test ends, on all nodes in turn. */
  load(t, call, pauseMs = 10) {
    let isOver = false;
    const done = (async () => {
      for (let count = 0; !isOver; count++, await sleep(pauseMs)) {
        const [target, body] = call(count);
        await (await this.ask(target, body, 1 + (count % 3))).arrayBuffer();
      }
    })();
    t.after(() => ((isOver = true), done));
  }
}

export const cluster = new Cluster();
export let browser;

export async function start(shards) {
  [browser] = await Promise.all([chromium.launch({ executablePath: process.env.CHROMIUM }), cluster.start(shards)]);
}

export async function stop() {
  await browser?.close();
  await cluster.stop();
}

/** A new tab. The test fails if the page throws, breaks its policy, opens an alert or asks another host. */
export async function visit(t, route, { user = "root", node = 1 } = {}) {
  const origin = `http://${cluster.addresses[node - 1]}`;
  const page = await browser.newPage({ viewport: { width: 1320, height: 860 } });
  const faults = [];
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("dialog", (dialog) => faults.push(dialog.message()));
  page.on(
    "console",
    (line) => line.type() === "error" && !line.text().startsWith("Failed to load") && faults.push(line.text()),
  );
  page.on("request", (request) => new URL(request.url()).origin === origin || faults.push(request.url()));
  t.after(async () => {
    await page.close();
    if (!t.breaksPolicy) assert.deepEqual(faults, []);
  });
  await page.goto(`${origin}/console/#/${route}`);
  if (user) await signIn(page, cluster.tokens[user]);
  return page;
}

export async function signIn(page, token) {
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
}

export const button = (scope, name) => scope.getByRole("button", { name, exact: typeof name === "string" });
export const region = (page, name) => page.getByRole("region", { name, exact: typeof name === "string" });
export const row = (scope, hasText) => scope.locator("tbody tr").filter({ hasText });
export const sees = (scope, text) => scope.getByText(text).first().waitFor();
export const go = (page, name) => page.getByRole("navigation").getByRole("link", { name }).click();

/** Changes the cluster as the page reads it. */
export async function editCluster(page, edit) {
  await page.route("**/admin/cluster*", async (route) => {
    const json = await (await route.fetch()).json();
    edit(json);
    await route.fulfill({ json });
  });
}

/** The next matching request takes effect, and its answer is lost. */
export const loseAnswer = (page, url) =>
  page.route(url, async (route) => (await route.fetch(), route.abort()), { times: 1 });

/** Only the second click of a double click, so that the test decides what happens before it. */
export const secondClick = (target) =>
  target.evaluate((one) => one.dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true, detail: 2 })));

/** A function that gives the number of the page's requests with this method, from now on. */
export async function counting(page, method) {
  await page.evaluate((method) => {
    const original = fetch;
    window.sent = 0;
    window.fetch = (url, call) => ((window.sent += call.method === method), original(url, call));
  }, method);
  return () => page.evaluate(() => window.sent);
}

/** Submits the dialog of an operation, waits for its end, and closes it. */
export async function carryOut(page, verb, end = /^Done in/) {
  const dialog = page.getByRole("dialog");
  await button(dialog, verb).click();
  await sees(dialog, end);
  await button(dialog, "Close").click();
}

export async function screenshot(page, name, schemes = ["dark", "light"]) {
  if (!process.env.SCREENSHOTS) return;
  for (const colorScheme of schemes) {
    await page.emulateMedia({ colorScheme });
    const fullPage = !(await page.getByRole("dialog").isVisible());
    await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${colorScheme}.png`), fullPage });
  }
}
