/** Whatever lasts outlives passing failures, and ends with a final one. */

import { deepEqual, equal, match, ok, rejects, throws } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import dns from "node:dns";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as node from "raftkv";
import * as browser from "raftkv/browser";
import { aborted, Cluster, connect, proxy } from "./support.js";

const cluster = new Cluster();
const page = (status, type, body) => {
  return ({ response }) => response.writeHead(status, { "content-type": type }).end(body);
};
const html = (status) => page(status, "text/html", "<html>\nSign in to use this network\n</html>\n");
const json = (status, body) => page(status, "application/json", JSON.stringify(body));
const refusal = (status, code) => json(status, { error: { code, message: code } });
const PASSING = {
  ...Object.fromEntries([200, 404, 408, 429, 502, 503, 504].map((status) => [`a page with ${status}`, html(status)])),
  "other JSON": json(200, {}),
  "a gateway's JSON": refusal(502, "BadGateway"),
  "a reset": ({ request }) => request.socket.resetAndDestroy(),
  "a refused token": refusal(401, "unauthenticated"),
  overload: refusal(429, "resource_exhausted"),
  "a full disk": refusal(507, "resource_exhausted"),
  "a plugin's fault": refusal(500, "plugin_error"),
};
let operator;

before(async () => {
  await cluster.start();
  operator = new node.Client(cluster.endpoints, { timeoutMs: 120_000 });
  await operator.put("ready", "yes");
  await cluster.cli("--timeout 120s plugin upload ../board.wasm");
  await cluster.cli("--timeout 120s keyspace create boards --plugin board");
  await cluster.cli("--timeout 120s keyspace create locks --plugin lock");
  await cluster.createQueues("jobs");
});

after(async () => {
  operator.close();
  await cluster.stop();
});

async function until(holds) {
  while (!holds()) await sleep(10, undefined, { ref: false });
}

/** A client behind a proxy of its own. `fail` cuts its requests, and answers the next with a fault until it is unset. */
async function behindProxy(t, entry = node, options = {}) {
  const front = { open: new Set(), faults: 0, reports: [], isWaiting: false };
  const endpoint = await proxy(t, cluster.endpoints[0], (exchange) => {
    const { request, response, pass } = exchange;
    if (front.fault) return (front.faults++, front.fault(exchange));
    delete request.headers.authorization;
    front.isWaiting ||= /wait=\d{3}/.test(request.url);
    front.open.add(response.on("close", () => front.open.delete(response)));
    return pass();
  });
  front.fail = (fault) => {
    Object.assign(front, { fault, faults: 0 });
    if (fault) front.open.forEach((response) => response.destroy());
  };
  front.report = (error) => void front.reports.push(error.code);
  const settings = { timeoutMs: 60_000, token: () => "fresh", ...(entry === node && { onRetry: front.report }) };
  front.client = new entry.Client(endpoint.replace("127.0.0.1", "localhost"), { ...settings, ...options });
  t.after(() => front.client.close());
  return front;
}

async function subscription({ client, report }, key) {
  const totals = [];
  const outcome = new Promise((resolve, reject) => {
    const onError = (error, hasEnded) => (hasEnded ? reject(error) : report(error));
    client.objects("boards").subscribe(key, "total", {}, (total) => (total ? resolve() : totals.push(total)), onError);
  });
  await until(() => totals.length > 0);
  return { outcome, finish: () => operator.objects("boards").at(key).add({ amount: 1 }) };
}

/** Each has begun when it resolves. Its `outcome` resolves after `finish`. */
const LASTING = {
  subscription,
  "browser's subscription": subscription,
  async watch({ client }, key) {
    const watch = await client.watch({ key });
    return { outcome: watch.next().then(({ done }) => ok(!done)), finish: () => operator.put(key, "v") };
  },
  async consumer(front, key) {
    let handle;
    const handled = new Promise((resolve) => (handle = resolve));
    const consumer = await front.client.keyspace("jobs").queue(key).consume(handle, { onError: front.report });
    await until(() => front.isWaiting);
    const outcome = Promise.race([handled, consumer.wait().then(() => handled)]);
    return { outcome, finish: () => operator.keyspace("jobs").queue(key).send("a") };
  },
  async receive(front, key) {
    const outcome = front.client.keyspace("jobs").queue(key).receive({ waitMs: Infinity });
    await until(() => front.isWaiting);
    return { outcome, finish: () => operator.keyspace("jobs").queue(key).send("a") };
  },
  async "wait for a lock"(front, key) {
    const held = await operator.keyspace("locks").lock(key, { ttlMs: 3_600_000 });
    const outcome = front.client.keyspace("locks").lock(key);
    await until(() => front.isWaiting);
    return { outcome, finish: () => held.release() };
  },
  async "wait for a run"(front, key) {
    const board = operator.objects("boards").at(key);
    await board.begin({ name: "run" });
    const outcome = front.client.workflows("boards").wait(key, "run");
    await until(() => front.isWaiting);
    return { outcome, finish: () => board.answer({ name: "run", verdict: "yes" }) };
  },
};

async function begin(t, name, options) {
  const front = await behindProxy(t, name.startsWith("browser") ? browser : node, options);
  const { outcome, finish } = await LASTING[name](front, randomUUID());
  const ended = outcome.then(
    () => "success",
    (error) => error,
  );
  return Object.assign(front, { outcome, ended, finish });
}

/** Runs all kinds at once, since each spends most of its time in pauses. */
function testEach(title, check) {
  test(title, { concurrency: true }, async (t) => {
    await Promise.all(Object.keys(LASTING).map((name) => t.test(name, (t) => check(t, name))));
  });
}

testEach("passing failures are reported and outlasted", async (t, name) => {
  const outlast = async ([kind, fault]) => {
    const one = await begin(t, name);
    one.fail(fault);
    equal(await Promise.race([until(() => one.faults >= 5), one.ended]), undefined, kind);
    // The others are retried within one request, and reported at its timeout.
    if (/token|disk|fault/.test(kind)) ok(one.reports.length > 0, kind);
    one.fail(undefined);
    await one.finish();
    equal(await one.ended, "success", kind);
    one.client.close();
  };
  await Promise.all(Object.entries(PASSING).map(outlast));
});

testEach("a refusal ends it", async (t, name) => {
  for (const [status, code, options] of [
    [403, "permission_denied"],
    [404, "unknown_keyspace"],
    [401, "unauthenticated", { token: "fixed" }],
  ]) {
    const one = await begin(t, name, options);
    one.fail(refusal(status, code));
    await rejects(one.outcome, { code });
  }
});

testEach("a token function that keeps failing is asked until it gives a token", async (t, name) => {
  let isOffline = false;
  const one = await begin(t, name, { token: () => (isOffline ? Promise.reject(new Error("offline")) : "fresh") });
  isOffline = true;
  one.fail(refusal(401, "unauthenticated"));
  equal(await Promise.race([until(() => one.reports.includes("unauthenticated")), one.ended]), undefined);
  await one.finish();
  isOffline = false;
  one.fail(html(502));
  await until(() => one.faults > 0);
  one.fail(undefined);
  equal(await one.ended, "success");
});

test("a subscription reports a captive portal, and ends when its user signs out", async (t) => {
  let token = "fresh";
  const one = await begin(t, "browser's subscription", { timeoutMs: 3000, token: () => token });
  one.fail(html(200));
  await Promise.race([until(() => one.reports.includes("bad_response")), one.outcome]);
  token = "";
  one.fail(refusal(401, "unauthenticated"));
  await rejects(one.outcome, /gave no token/);
});

test("without onRetry, a client warns of an outage", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const one = await begin(t, "watch", { onRetry: undefined });
  one.fail(refusal(507, "resource_exhausted"));
  await Promise.race([until(() => one.faults >= 3), one.outcome]);
  match(warn.mock.calls[0].arguments[0], /^raftkv: retrying after a failure: ./);
});

test("no 200 but a node's keeps a lock or a message", async (t) => {
  const lose = async (fault, at) => {
    const front = await behindProxy(t);
    const queue = front.client.keyspace("jobs").queue(`kept-${at}`);
    await queue.send("a");
    const [message] = await queue.receive();
    const lock = await front.client.keyspace("locks").lock(`kept-${at}`, { ttlMs: 5000 });
    front.fail(fault);
    await operator.keyspace("locks").lock(`kept-${at}`);
    deepEqual([lock.held, (await aborted(lock.signal)).code], [false, "lock_lost"]);
    await rejects(message.extend(60_000, { timeoutMs: 500 }), node.OutcomeUnknownError);
  };
  await Promise.all([html(200), json(200, {}), json(200, { token: 0 }), page(200, "text/plain", "ok")].map(lose));
});

test("a web page is no plugin's response", async (t) => {
  const front = await behindProxy(t);
  front.fail(html(200));
  await rejects(front.client.query("k", "q", { timeoutMs: 3000 }), { code: "bad_response" });
});

test("an endpoint can have a path", async (t) => {
  const endpoint = await proxy(t, cluster.endpoints[0], ({ request, pass, refuse }) => {
    if (!request.url.startsWith("/api/v1/")) return refuse(403, "permission_denied");
    request.url = request.url.slice("/api/v1".length);
    return pass();
  });
  const client = connect(t, `http://${endpoint}/api/v1/`);
  const watch = await client.watch({ key: "path" });
  deepEqual((await Promise.all([client.increment("path"), client.increment("path")])).sort(), [1n, 2n]);
  ok((await watch.next()).value.length > 0);
  for (const bad of ["/api", `${endpoint}/api?x`, `${endpoint}/api#x`]) {
    for (const { Client } of [node, browser]) throws(() => new Client(bad), /endpoint 1 must be/, bad);
  }
});

test("a failing DNS and a restart of the whole cluster end nothing", async (t) => {
  const all = await Promise.all(Object.keys(LASTING).map((name) => begin(t, name)));
  const fail = (_, __, done) => done(Object.assign(new Error("no answer"), { code: "EAI_AGAIN" }));
  const lookup = t.mock.method(dns, "lookup", (...given) => process.nextTick(fail, ...given));
  await Promise.all([0, 1, 2].map((index) => cluster.kill(index)));
  await until(() => lookup.mock.callCount() > 5 * all.length);
  lookup.mock.restore();
  [0, 1, 2].forEach((index) => cluster.launch(index));
  for (const one of all) {
    await one.finish();
    equal(await one.ended, "success");
  }
});
