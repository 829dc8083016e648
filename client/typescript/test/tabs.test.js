/** Many tabs in Chromium, which has six HTTP/1.1 connections to a server for all of them. */

import { deepEqual, equal } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { after, before, test } from "node:test";
import { chromium } from "../../package/node_modules/playwright-core/index.mjs";
import { Cluster, connect, ISSUER, jwt, run } from "./support.js";

const cluster = new Cluster();
const sites = {};
let browser, script;

/** Serves the page, and forwards `/api` to a node. */
function serve(request, response) {
  if (request.url === "/raftkv.js") return response.writeHead(200, { "content-type": "text/javascript" }).end(script);
  if (!request.url.startsWith("/api/")) return response.writeHead(200, { "content-type": "text/html" }).end("<p>");
  const [host] = cluster.endpoints;
  const options = { method: request.method, headers: { ...request.headers, host }, agent: false };
  const upstream = http.request(`http://${host}${request.url.slice("/api".length)}`, options, (answer) => {
    pipeline(answer, response.writeHead(answer.statusCode, answer.headers), () => {});
  });
  response.on("close", () => upstream.destroy());
  request.pipe(upstream.on("error", () => response.destroy()));
}

before(async (t) => {
  const esbuild = ["--bundle", "--format=esm", "node_modules/raftkv/dist/browser.js"];
  script = (await run("../package/node_modules/.bin/esbuild", esbuild)).stdout;
  for (const kind of ["init", "node site"]) await cluster.cli(`certs ${kind}`);
  const [cert, key] = ["crt", "key"].map((kind) => readFileSync(join(cluster.folder, `certs/site.${kind}`)));
  const servers = { http: http.createServer(), https: https.createServer({ cert, key }) };
  for (const [scheme, server] of Object.entries(servers)) {
    await once(server.on("request", serve).listen(0, "127.0.0.1").unref(), "listening");
    sites[scheme] = `${scheme}://app.test:${server.address().port}`;
  }
  const web = `[keyspaces.boards]
origins = ${JSON.stringify(Object.values(sites))}
issuers = [${ISSUER}]
`;
  writeFileSync(join(cluster.folder, "web.toml"), web, { mode: 0o600 });
  const token = (await cluster.cli("user add root --admin --auth-file users.toml")).trim();
  await cluster.start(() => ["--web-file", "web.toml", "--auth-file", "users.toml"]);
  await connect(t, cluster.endpoints, { token }).put("ready", "yes");
  await cluster.cli(`--token=${token} --timeout 120s plugin upload ../board.wasm`);
  await cluster.cli(`--token=${token} --timeout 120s keyspace create boards --plugin board`);
  const headers = { authorization: `Bearer ${token}` };
  while ((await (await fetch(`http://${cluster.endpoints[0]}/ks/boards/objects/a/total`, { headers })).json()).error);
  const args = ["--host-resolver-rules=MAP *.test 127.0.0.1"];
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args });
});

after(async () => {
  await browser?.close();
  await cluster.stop();
});

/** A tab, once it has its first result. */
async function open(context, site, endpoint, token, key) {
  const tab = await context.newPage();
  await tab.goto(site);
  const subscribe = async ([endpoint, token, key]) => {
    const { Client } = await import("/raftkv.js");
    const boards = new Client(endpoint, { token, timeoutMs: 60_000 }).objects("boards");
    const notices = [];
    Object.assign(globalThis, { board: boards.at(key), notices });
    const note = (notice) => notices.push(String(notice));
    boards.live(key).total({}, note, note);
  };
  await tab.evaluate(subscribe, [endpoint, token, key]);
  await tab.waitForFunction("notices.length > 0");
  return tab;
}

/** Adds 1 in the first tab, and waits until all have the sum. */
async function add(tabs) {
  const sum = await tabs[0].evaluate("board.add({ amount: 1 })");
  for (const tab of tabs) await tab.waitForFunction(`notices.at(-1) === "${sum}"`);
}

for (const [name, scheme, endpointOf] of [
  ["a node without TLS, from a page that is no secure context", "http", () => cluster.endpoints[0]],
  ["/api of a proxy without HTTP/2", "https", () => "/api"],
  ["such a proxy of another origin", "https", () => `${sites.https.replace("app.test", "api.test")}/api`],
]) {
  test(`ten tabs of one user get results and make calls at ${name}`, async (t) => {
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    t.after(() => context.close());
    context.setDefaultTimeout(60_000);
    const [tabs, token, key] = [[], jwt(), randomUUID()];
    const openMore = async (count) => {
      for (let n = 0; n < count; n++) tabs.push(await open(context, sites[scheme], endpointOf(), token, key));
    };
    await openMore(9);
    const requests = [];
    context.on("request", (request) => request.url().endsWith("/live") && requests.push(request.frame().page()));
    await openMore(1);
    equal(await tabs[0].evaluate("isSecureContext"), scheme === "https");
    for (let turn = 0; turn < 2; turn++) await add(tabs);
    for (const tab of tabs) deepEqual(await tab.evaluate("notices"), ["0", "1", "2"]);
    equal(requests.filter((tab) => tab === tabs[9]).length, 1, "the newest tab has a stream");

    // Twice the tabs with the streams are frozen, which would take all connections.
    const frozen = [];
    for (let round = 0; round < 2; round++) {
      for (const tab of tabs.splice(-3)) {
        const session = await context.newCDPSession(tab);
        await session.send("Page.setWebLifecycleState", { state: "frozen" });
        frozen.push({ tab, session });
      }
      await openMore(3);
    }
    await add(tabs);
    for (const tab of tabs.splice(-3)) await tab.close();
    await add(tabs);
    for (const { session } of frozen) await session.send("Page.setWebLifecycleState", { state: "active" });
    await add([...tabs, ...frozen.map(({ tab }) => tab)]);
  });
}
