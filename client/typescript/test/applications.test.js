/** End users, live queries and runs. The browser's client runs here on the `fetch` of Node.js. */

import { deepEqual, equal, match, ok, rejects, throws } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { EventEmitter, on, once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import * as node from "raftkv";
import * as browser from "raftkv/browser";
import { testCoalescing } from "./coalescing.js";
import { Cluster, connect, ISSUER, jwt, proxy, run } from "./support.js";

const WEB = `[keyspaces.boards]
origins = ["http://localhost:3000"]
rate = 1000
issuers = [${ISSUER}]
`;
const cluster = new Cluster();
let operator, boards, runs;

/** `next` gives each result or error in turn. `onResult` can hold the subscription up. */
function follow(query, args = {}, onResult = () => {}) {
  const emitter = new EventEmitter();
  const notices = on(emitter, "notice");
  const stop = query(
    args,
    (result) => (emitter.emit("notice", result), onResult()),
    (error, hasEnded) => emitter.emit("notice", `${error.name}, ${hasEnded ? "ended" : "goes on"}`),
  );
  return { stop, next: async () => (await notices.next()).value[0] };
}

before(async () => {
  writeFileSync(join(cluster.folder, "web.toml"), WEB, { mode: 0o600 });
  await cluster.start(() => ["--web-file", "web.toml"]);
  operator = new node.Client(cluster.endpoints, { timeoutMs: 60_000 });
  [boards, runs] = [operator.objects("boards"), operator.workflows("boards")];
  await operator.put("ready", "yes");
  await cluster.cli("--timeout 120s plugin upload ../board.wasm");
  await cluster.cli("--timeout 120s keyspace create boards --plugin board");
  for (const endpoint of cluster.endpoints) {
    while ((await (await fetch(`http://${endpoint}/ks/boards/objects/a/total`)).json()).error);
  }
});

after(async () => {
  operator.close();
  await cluster.stop();
});

/** A new object, as a new end user sees it. */
function visit(t, { Client }, { endpoints = cluster.endpoints, ...options } = {}) {
  const client = new Client(endpoints, { timeoutMs: 60_000, token: jwt(), ...options });
  t.after(() => client.close());
  const [objects, key] = [client.objects("boards"), `../é %2F+${randomUUID()}`];
  const { add, echo, total, unmarked } = objects.at(key);
  return { key, add, echo, total, unmarked, live: objects.live(key), close: () => client.close() };
}

for (const [name, entry] of Object.entries({ node, browser })) {
  describe(name, () => {
    testCoalescing(cluster, entry, visit);

    test("an end user needs a valid token and a marked method", async (t) => {
      const board = visit(t, entry);
      deepEqual([await board.add({ amount: 2 }), await boards.at(board.key).unmarked()], [2, 2]);
      await rejects(board.total({ most: 1 }), { name: "too_high", status: 409 });
      await rejects(board.unmarked(), { name: "forbidden", status: 403 });
      equal(await follow(board.live.unmarked).next(), "forbidden, goes on");
      const token = t.mock.fn(() => jwt(-3600));
      await rejects(visit(t, entry, { token }).total(), { code: "unauthenticated" });
      equal(token.mock.callCount(), 2);
      await rejects(visit(t, entry, { token: () => "" }).total(), /gave no token/);
      throws(() => board.live.total(() => {}), entry.InvalidArgumentError);
    });

    test("a command whose answer is lost takes effect once, or has an unknown outcome", async (t) => {
      const lossy = await proxy(t, cluster.endpoints[0], ({ ask, response }) => ask().then(() => response.destroy()));
      const board = visit(t, entry, { endpoints: [lossy, cluster.endpoints[1]] });
      deepEqual([await board.add({ amount: 1 }), await board.total()], [1, 1]);
      const shut = await proxy(t, cluster.endpoints[0], ({ refuse }) => refuse(403, "permission_denied"));
      await rejects(visit(t, entry, { endpoints: [lossy, shut] }).add({ amount: 1 }), entry.OutcomeUnknownError);
    });

    test("subscriptions share a stream, outlast errors, and repeat nothing on the next stream", async (t) => {
      const streams = [];
      const endpoints = await proxy(t, cluster.endpoints[0], ({ request, response, pass }) => {
        if (request.url.includes("/live")) streams.push(once(response, "close"));
        return pass();
      });
      const board = visit(t, entry, { endpoints });
      const [all, low] = [follow(board.live.total), follow(board.live.total, { most: 0 })];
      deepEqual([await all.next(), await low.next(), streams.length], [0, 0, 1]);
      await board.add({ amount: 1 });
      deepEqual([await all.next(), await low.next()], [1, "too_high, goes on"]);
      const text = "é😀\u2028\n\ndata: x".repeat(1000);
      const echo = follow(board.live.echo, { text });
      equal(await echo.next(), text);
      await board.add({ amount: -1 });
      deepEqual([await all.next(), await low.next()], [0, 0]);
      for (const one of [all, low, echo]) one.stop();
      equal((await Promise.all(streams)).length, 2);
    });

    test("more subscriptions than a stream takes all get their result", async (t) => {
      const { live } = visit(t, entry);
      const texts = Array.from({ length: 101 }, (_, number) => `${number}`);
      deepEqual(await Promise.all(texts.map((text) => follow(live.echo, { text }).next())), texts);
    });

    test("a slow callback gets the latest result, and no subscription harms another", async (t) => {
      const logged = t.mock.method(console, "error", () => {});
      const board = visit(t, entry);
      let release;
      const slow = follow(board.live.total, {}, () => new Promise((resolve) => (release = resolve)));
      const failing = follow(board.live.total, {}, () => JSON.parse("{"));
      deepEqual([await slow.next(), await failing.next()], [0, 0]);
      match(await follow(board.live.echo, { text: "x".repeat(70_000) }).next(), /, ended$/);
      for (const sum of [1, 2, 3, 4]) deepEqual([await board.add({ amount: 1 }), await failing.next()], [sum, sum]);
      release();
      // The last result may still be on its way.
      ok((await slow.next()) >= 3);
      ok(logged.mock.calls[0].arguments[1] instanceof SyntaxError);
    });

    test("an expired token ends subscriptions, unless its function has a fresh one", async (t) => {
      const [token, asked] = [jwt(1), new EventEmitter()];
      const [tokens, renewal] = [[token], once(asked, "again")];
      const board = visit(t, entry, { token: async () => tokens.pop() ?? (asked.emit("again"), jwt()) });
      const [renewed, fixed] = [board, visit(t, entry, { token })].map(({ live }) => follow(live.total));
      equal((await fixed.next()) || (await fixed.next()), "AccessError, ended");
      await renewal;
      deepEqual([await renewed.next(), await board.add({ amount: 1 }), await renewed.next()], [0, 1, 1]);
    });

    test("callers that give up early leave a silent node", async (t) => {
      const endpoints = [await proxy(t, cluster.endpoints[0], () => {}), cluster.endpoints[1]];
      const board = visit(t, entry, { endpoints });
      let total;
      for (let calls = 0; calls < 20; calls++) {
        total ??= await board.total({}, { signal: AbortSignal.timeout(300) }).catch(() => {});
      }
      equal(total, 0);
    });

    test("a token function that hangs or fails is asked again", async (t) => {
      const answers = [() => new Promise(() => {}), () => Promise.reject(new Error("503")), jwt];
      const board = visit(t, entry, { token: () => answers.shift()() });
      await rejects(board.total({}, { timeoutMs: 50 }), /token function did not answer/);
      equal(await follow(board.live.total).next(), 0);
    });

    test("results that are slow arrive while other subscriptions keep changing", async (t) => {
      const endpoints = await proxy(t, cluster.endpoints[0], async ({ ask, response }) => {
        const answer = await ask();
        response.writeHead(answer.statusCode, answer.headers).flushHeaders();
        setTimeout(() => answer.pipe(response), 300);
      });
      const { live } = visit(t, entry, { endpoints });
      const changes = setInterval(() => follow(live.total).stop(), 20);
      t.after(() => clearInterval(changes));
      equal(await follow(live.total).next(), 0);
    });

    test("an outage is reported, and the subscription outlasts it", async (t) => {
      let isDown = true;
      const endpoints = await proxy(t, cluster.endpoints[0], ({ pass, refuse }) =>
        isDown ? refuse(503, "not_ready") : pass(),
      );
      const total = follow(visit(t, entry, { endpoints, timeoutMs: 500 }).live.total);
      equal(await total.next(), "UnavailableError, goes on");
      isDown = false;
      equal(await total.next(), 0);
    });
  });
}

test("subscriptions outlast a delete and restore, but none begins without its keyspace", async (t) => {
  const totals = [];
  for (const board of [node, browser].map((entry) => visit(t, entry, { followRestores: true }))) {
    await board.add({ amount: 3 });
    totals.push(follow(board.live.total));
    equal(await totals.at(-1).next(), 3);
  }
  const next = async (total) => {
    const notice = await total.next();
    return notice === "UnavailableError, goes on" ? next(total) : notice;
  };
  await cluster.cli("--timeout 120s --keyspace boards backup create saved");
  await cluster.cli("--timeout 120s keyspace delete boards --force");
  for (const total of totals) match(await next(total), /, goes on$/);
  match(await follow(boards.live("a").total).next(), /, ended$/);
  await cluster.cli("--timeout 120s restore saved");
  for (const total of totals) equal(await next(total), 3);
});

test("a bundler gives a stub the browser's client, without any module of Node.js", async () => {
  const { stdout } = await run("../package/node_modules/.bin/esbuild", ["--bundle", "--format=esm", "seats.ts"]);
  match(stdout, /ObjectError = class/);
});

test("runs are awaited, cancelled, shown and listed", async () => {
  const [key, names] = ["runs/é", ["-", "..", "a/b ?&é", "z"]];
  const board = boards.at(key);
  for (const name of names) await board.begin({ name });
  for (const name of names) {
    let run;
    do {
      run = await runs.wait(key, name, { waitMs: 50 });
      ok(run.status === "running" && !run.error);
    } while (run.steps.length < 3);
  }
  const ends = Promise.all(names.map((name) => runs.wait(key, name, { type: "Board" })));
  await board.answer({ name: names[0], verdict: "yes" });
  await board.answer({ name: names[1], verdict: "no" });
  await runs.cancel(key, names[2]);
  await runs.cancel(key, names[3], { force: true });
  const [done, failed, ...cancelled] = await ends;
  deepEqual(
    [done.result, failed.error.name, ...cancelled.map(({ status }) => status)],
    ["yes", "too_high", "cancelled", "cancelled"],
  );
  deepEqual(
    cancelled.map(({ steps }) => steps.filter(({ kind }) => kind === "call").length),
    [2, 1],
  );
  ok(done.startedMs <= done.steps[0].endedMs);
  deepEqual([await runs.show(key, "-"), await runs.show(key, "none")], [done, undefined]);
  await rejects(runs.wait(key, "none"), { name: "unknown_run" });
  const listed = [];
  for await (const { name } of runs.list({ prefix: "runs/", status: "cancelled", pageSize: 1 })) listed.push(name);
  deepEqual(listed, names.slice(2));
});

test("a held run has its cause, and is retried", async () => {
  const [key, name] = ["held/é", "buggy"];
  await boards.at(key).begin({ name });
  let error;
  while (!error) ({ error } = await runs.wait(key, name, { waitMs: 50 }));
  equal(error.name, "held");
  match(error.message, /a <b>bug<\/b>/);
  equal((await runs.list({ prefix: "held/", status: "held" }).next()).value.name, name);
  deepEqual([await runs.retryHeld({ prefix: "none/" }), await runs.retryHeld({ prefix: "held/" })], [0, 1]);
  equal(await runs.retry(key, name), true);
  const { steps, firstStep, stepCount } = await runs.show(key, name, { firstStep: 1 });
  deepEqual([steps, firstStep, stepCount], [[], 1, 1]);
  await runs.cancel(key, name, { force: true });
  equal(await runs.retry(key, name), false);
});

test("subscriptions and waits go on when their node, the leader, is killed", async (t) => {
  await cluster.cli("shard transfer-leader boards.0 node0");
  await boards.at("kill").begin({ name: "run" });
  const end = connect(t, cluster.endpoints).workflows("boards").wait("kill", "run");
  const pages = [node, browser].map((entry) => {
    const states = [];
    const board = visit(t, entry, { onConnection: (state) => states.push(state) });
    return { board, states, total: follow(board.live.total) };
  });
  for (const { total } of pages) equal(await total.next(), 0);
  await cluster.kill(0);
  for (const { board, states, total } of pages) {
    deepEqual([await board.add({ amount: 1 }), await total.next(), states.slice(-3)], [1, 1, [true, false, true]]);
  }
  await boards.at("kill").answer({ name: "run", verdict: "yes" });
  equal((await end).result, "yes");
});
