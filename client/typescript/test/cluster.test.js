import { deepEqual, equal, match, ok, rejects, throws } from "node:assert/strict";
import crypto from "node:crypto";
import fs, { readFileSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { after, before, test } from "node:test";
import * as raftkv from "raftkv";
import { aborted, Cluster, connect, proxy, run, take } from "./support.js";

const cluster = new Cluster();
const values = (rows) => rows.map(({ value }) => String(value));
const range = (length) => Array.from({ length }, (_, index) => index);
const front = (t, handle) => proxy(t, cluster.endpoints[0], handle);
let client, locks;

before(async () => {
  await cluster.start();
  client = new raftkv.Client(cluster.endpoints, { timeoutMs: 60_000 });
  locks = client.keyspace("locks");
  await client.put("ready", "yes");
  await cluster.cli("keyspace create locks --plugin lock");
  await cluster.createQueues("jobs");
  await cluster.createShows();
  // Each node learns of the keyspace by itself.
  for (const endpoint of cluster.endpoints) {
    const ask = () => fetch(`http://${endpoint}/ks/locks/query/a`, { method: "POST", body: '{"op":"held"}' });
    while ((await (await ask()).json()).error);
  }
});

after(async () => {
  client.close();
  await cluster.stop();
});

test("the README's examples type-check, print their comments and let the process end", async () => {
  const code = readFileSync("README.md", "utf8")
    .match(/(?<=```js\n)[^]*?(?=```)/g)
    .join("");
  const local = code.replace(/new Client\(".*"\)/, `new Client("${cluster.endpoints}", { timeoutMs: 60_000 })`);
  ok(local !== code);
  writeFileSync("readme.ts", local);
  const flags =
    "--strict --skipLibCheck --module nodenext --lib es2023 --typeRoots ../package/node_modules/@types --types node readme.ts";
  await run("../package/node_modules/.bin/tsc", flags.split(" "));
  const { stdout } = await run(process.execPath, ["readme.js"], { env: {} });
  deepEqual(stdout.trim().split("\n"), code.match(/(?<=; \/\/ ).*/g));
});

test("keys and values hold any bytes", async () => {
  const watch = await client.watch({ prefix: "", kinds: ["put"] });
  const keys = ["..", ".", "a/b", "%", " +?#&\r\n", "\ufeffé😀", "x/increment", range(256), Buffer.alloc(65_536, 255)];
  for (const key of keys.map((key) => Buffer.from(key))) {
    const pair = { key, value: key, version: await client.put(key, key) };
    deepEqual((await client.get(key)).value, key);
    deepEqual((await client.scan(key).next()).value, pair);
    deepEqual(await take(watch, 1), [{ kind: "put", ...pair }]);
    deepEqual([await client.delete(key), await client.delete(key), await client.get(key)], [true, false, undefined]);
  }
  watch.close();
});

test("a counter gets its TTL once, and a put keeps it", async () => {
  equal(await client.increment("window", 1, { ttlMs: 3_600_000 }), 1n);
  await client.put("window", "5", { keepTtl: true });
  equal(await client.increment("window", 1, { ttlMs: 1 }), 6n);
  const operations = [
    { op: "increment", key: "window/2", ttlMs: 3_600_000 },
    { op: "put", key: "window/2", value: "5", keepTtl: true },
  ];
  await client.atomic({ operations });
  for (const entry of await client.readMany(["window", "window/2"])) ok(entry.ttlMs > 60_000);
  await rejects(client.put("window", "", { ttlMs: 1, keepTtl: true }), raftkv.InvalidArgumentError);
});

test("conditions and TTLs apply", async () => {
  await rejects(client.put("c", "", { ifExists: true }), raftkv.VersionMismatchError);
  const version = await client.put("c", "", { ifAbsent: true, ttlMs: 3_600_000 });
  ok((await client.get("c")).ttlMs > 0);
  await rejects(client.put("c", "", { ifAbsent: true }), raftkv.VersionMismatchError);
  await rejects(client.delete("c", { ifVersion: 0n }), raftkv.VersionMismatchError);
  const watch = await client.watch({ key: "c" }, { keysOnly: true });
  await client.put("c", "brief", { ifVersion: version, ttlMs: 1 });
  deepEqual(
    (await take(watch, 2)).map(({ kind, value }) => kind + value),
    ["put", "expire"],
  );
  equal(await client.get("absent", { stale: true }), undefined);
});

test("increments and atomic batches keep 64 bits", async () => {
  const [key, by] = ["{n}", 2n ** 63n - 1n];
  equal(await client.increment(key, -by), -by);
  await rejects(client.increment(key, -2), raftkv.PluginError);
  const operations = [
    { op: "increment", key, by: by - 1n },
    { op: "put", key, value: "v" },
    ...["get", "delete", "get"].map((op) => ({ op, key })),
  ];
  const batch = { compares: [{ key, version: (await client.get(key)).version }], operations };
  const { results } = await client.atomic(batch);
  deepEqual(results, [
    -1n,
    results[1],
    { value: Buffer.from("v"), version: results[1], ttlMs: undefined },
    true,
    undefined,
  ]);
  deepEqual(await client.atomic(batch), { held: false, compare: 0, version: 0n });
});

test("a scan follows its pages", async () => {
  await Promise.all(range(5).map((n) => client.put(`page/${n}`, `${n}`)));
  const pairs = [];
  for await (const pair of client.scan("page/", { pageSize: 2 })) pairs.push(pair);
  deepEqual(values(pairs), range(5).map(String));
});

test("bad input is named", async () => {
  const calls = [
    [/key/, () => client.get("")],
    [/key/, () => client.get("k".repeat(65_537))],
    [/surrogate/, () => client.get("\ud800")],
    [/signal/, () => client.get("k", { signal: {} })],
    [/timeoutMs/, () => client.get("k", { timeoutMs: NaN })],
    [/value/, () => client.put("k", 1)],
    [/value/, () => client.put("k", Buffer.alloc(9 << 20))],
    [/ifversion/, () => client.put("k", "", { ifversion: 1n })],
    [/ifVersion/, () => client.put("k", "", { ifVersion: undefined })],
    [/condition/, () => client.put("k", "", { ifVersion: 1n, ifExists: true })],
    [/by/, () => client.increment("k", 2 ** 53)],
    [/op must/, () => client.atomic({ operations: [null] })],
    [/selector/, () => client.watch("k")],
    [/token/, () => client.watch({ key: "k" }, { token: "damaged" })],
    [/ttlMs/, () => locks.lock("k", { ttlMs: 5 })],
  ];
  for (const [message, call] of calls) await rejects(call, { name: "InvalidArgumentError", message }, String(call));
  throws(() => new raftkv.Client([]), /endpoints/);
  throws(() => client.keyspace(".."), /keyspace/);
  await rejects(client.keyspace("missing").get("k"), { code: "unknown_keyspace" });
  await rejects(client.lock("k"), { code: "other_plugin" });
});

test("clones of a process count each increment", async (t) => {
  // They have the same generator in their memory, and the same seed until they draw another.
  let inheritsSeed = false;
  const { readSync } = fs;
  t.mock.method(crypto, "randomBytes", (length) => Buffer.alloc(length, 7));
  t.mock.method(fs, "readSync", (file, bytes, ...rest) => {
    if (!inheritsSeed || bytes.length !== 16) return readSync(file, bytes, ...rest);
    inheritsSeed = false;
    return bytes.fill(7).length;
  });
  syncBuiltinESMExports();
  t.after(() => (t.mock.restoreAll(), syncBuiltinESMExports()));
  for (const times of [1, 1, 3, 1, 2]) {
    const clone = connect(t, cluster.endpoints);
    inheritsSeed = true;
    for (let done = 0; done < times; done++) await clone.increment("clones");
  }
  equal(await client.increment("clones"), 9n);
});

test("a plugin takes commands, queries, waits and watches", async () => {
  const holder = '{"op":"holder","lock":"p"}';
  const acquire = '{"op":"acquire","lock":"p","owner":"ann","ttl_ms":3600000}';
  const watch = await locks.watchTopic({ topic: "p", routingKey: "p" });
  const woken = locks.wait("p", holder, { afterIndex: (await locks.wait("p", holder)).index, waitMs: 300_000 });
  await locks.apply("p", acquire);
  await rejects(locks.apply("p", acquire), { name: "PluginError", pluginCode: 1 });
  for (const answer of [(await woken).response, await locks.query("p", holder), (await take(watch, 1))[0].data])
    match(String(answer), /ann/);
});

test("a write whose answer is lost takes effect once", async (t) => {
  const lossy = await front(t, ({ ask, response }) => ask().then(() => response.destroy()));
  equal(await connect(t, [lossy, cluster.endpoints[1]]).increment("once"), 1n);
});

test("coalesced calls keep their keyspaces, bytes, conditions and errors", async (t) => {
  const batches = new Set();
  const own = connect(
    t,
    await front(t, ({ request, pass }) => {
      if (request.url.endsWith("/batch")) batches.add(request.url);
      return pass();
    }),
  );
  const [key, large] = [Buffer.from(range(256)), Buffer.alloc(300_000, "\n\t0 200 ")];
  const version = await own.put(key, large, { ttlMs: 3_600_000 });
  const cases = [
    [own.get(key).then((entry) => [entry.value, entry.version, entry.ttlMs > 0]), [large, version, true]],
    [own.get("co/absent", { stale: true }), undefined],
    [own.put("co/absent", "", { ifExists: true }), "version_mismatch"],
    [own.put(key, "", { ifAbsent: true }), "version_mismatch"],
    [own.delete("co/absent"), false],
    [own.increment("co/sum", -3), -3n],
    [own.readMany(["co/absent"]), [undefined]],
    ...[key, large, Buffer.of()].map((value, n) => [
      own.put(`co/${n}`, value).then(async () => (await own.get(`co/${n}`)).value),
      value,
    ]),
    ...range(2).map(() => [own.keyspace("locks").apply("co", "{"), "plugin_error"]),
    ...range(2).map(() => [own.keyspace("missing").get("co"), "unknown_keyspace"]),
  ];
  await Promise.all(cases.map(async ([call, expected]) => deepEqual(await call.catch(({ code }) => code), expected)));
  ok(batches.has("/batch") && batches.has("/ks/locks/batch"));
  const sums = await Promise.all(range(1000).map(() => own.increment("co/burst")));
  deepEqual(new Set(sums), new Set(range(1000).map((n) => BigInt(n + 1))));
});

test("a silent batch is given up, and holds up no later one", async (t) => {
  const [arrived, later] = [new AbortController(), new AbortController()];
  const own = connect(
    t,
    await front(t, async ({ request, ask, pass }) => {
      if (request.url !== "/batch") return pass();
      if (!arrived.signal.aborted) return ask().then(() => arrived.abort());
      later.abort();
      return pass();
    }),
  );
  await own.get("ready");
  const sums = Promise.all(range(2).map(() => own.increment("silent")));
  await aborted(arrived.signal);
  deepEqual(values(await Promise.all(range(2).map(() => own.get("ready")))), ["yes", "yes"]);
  deepEqual([(await sums).sort(), later.signal.aborted], [[1n, 2n], true]);
});

test("a hung node is given up", async (t) => {
  equal(await connect(t, [await front(t, () => {}), cluster.endpoints[1]]).increment("hung"), 1n);
});

test("only a write that may have arrived has an unknown outcome", async (t) => {
  const refusing = (status, code) => front(t, ({ refuse }) => refuse(status, code));
  const denying = await refusing(403, "permission_denied");
  await rejects(connect(t, [await refusing(504, "outcome_unknown"), denying]).put("k", ""), raftkv.OutcomeUnknownError);
  await rejects(connect(t, [await refusing(503, "not_leader"), denying]).put("k", ""), raftkv.AccessError);
  const stop = new AbortController();
  const hung = connect(t, await front(t, () => stop.abort()));
  await rejects(hung.put("k", "", { signal: stop.signal }), raftkv.OutcomeUnknownError);
  await rejects(hung.put("k", "", { signal: stop.signal }), { name: "AbortError" });
  await rejects(hung.get("k", { timeoutMs: 50 }), raftkv.UnavailableError);
});

test("a watch leaves a node that falls silent within a message, and its token is exact", async (t) => {
  const silent = await front(t, async ({ ask, response }) => {
    (await ask()).once("data", (first) => response.write(`${first}id: torn\ndata: {"ev`));
  });
  const watch = await connect(t, [silent, cluster.endpoints[1]]).watch({ key: "w" }, { progressMs: 100 });
  await client.put("w", "1");
  deepEqual(values(await take(watch, 1)), ["1"]);
  await client.put("w", "2");
  deepEqual(values(await take(await client.watch({ key: "w" }, { token: watch.token }), 1)), ["2"]);
});

test("a compacted watch ends with its error", async (t) => {
  const stream =
    'id: a\ndata: {"events":[]}\n\nevent: error\ndata: {"error":{"code":"compacted","message":"gone"}}\n\n';
  const watch = await connect(t, await front(t, ({ response }) => response.end(stream))).watch({ key: "k" });
  await rejects(watch.next(), raftkv.CompactedError);
});

test("list-and-watch drops the events that the list reflects", async (t) => {
  const racing = await front(t, async ({ request, pass }) => {
    if (request.url.startsWith("/kv")) await client.put("list/a", "listed");
    await pass();
  });
  const { pairs, watch } = await connect(t, racing).listAndWatch("list/");
  await client.put("list/a", "later");
  deepEqual(values([...pairs, ...(await take(watch, 1))]), ["listed", "later"]);
});

test("open watches starve no call, and end when closed or aborted", async (t) => {
  const [own, stop] = [connect(t, cluster.endpoints[0]), new AbortController()];
  const watches = await Promise.all(range(80).map(() => own.watch({ key: "idle" }, { signal: stop.signal })));
  await Promise.all(range(200).map(() => own.get("ready")));
  const marks = await own.watch({ key: "idle" }, { yieldProgress: true, progressMs: 100 });
  deepEqual((await marks.next()).value, []);
  const [closed, cancelled] = [watches[0].next(), watches[1].next()];
  watches[0].close();
  ok((await closed).done);
  stop.abort();
  await rejects(cancelled, { name: "AbortError" });
  own.close();
  await rejects(marks.next(), { code: "closed" });
});

test("a lock is renewed, and is lost once renewals stop", async (t) => {
  const [commands, renewed] = [new Set(), new AbortController()];
  const failing = await front(t, ({ request, pass }) => {
    if (request.url.includes("apply")) commands.add(request.url);
    if (commands.size > 1) renewed.abort();
    return lock && commands.size > 2 ? undefined : pass();
  });
  let lock;
  lock = await connect(t, failing).keyspace("locks").lock("cut", { ttlMs: 3000 });
  const next = await locks.lock("cut");
  ok(renewed.signal.aborted && lock.signal.aborted && !lock.held && next.token > lock.token);
  equal(lock.signal.reason.code, "lock_lost");
  await next.release();
});

test("a release wakes one waiter", async (t) => {
  let calls = 0;
  const counting = await front(t, ({ request, pass }) => {
    if (/apply|query/.test(request.url)) calls++;
    return pass();
  });
  const far = connect(t, counting).keyspace("locks");
  await Promise.all(Array.from({ length: 30 }, async () => (await far.lock("line")).release()));
  ok(calls < 30 * 10, `${calls} calls`);
});

test("a lock whose lease is gone is lost", async () => {
  const lock = await locks.lock("gone", { ttlMs: 3000 });
  await locks
    .apply("gone", `{"op":"release","lock":"gone","token":${lock.token}}`)
    .catch((error) => equal(error.pluginCode, 2));
  equal((await aborted(lock.signal)).code, "lock_lost");
  await lock.release();
});

test("a lock that is granted to an aborted call is released", async (t) => {
  const stop = new AbortController();
  const aborting = await front(t, async ({ request, ask, pass }) => {
    const answer = await ask();
    if (request.url.includes("apply")) stop.abort();
    await pass(answer);
  });
  await rejects(connect(t, aborting).keyspace("locks").lock("left", { signal: stop.signal, ttlMs: 3_600_000 }), {
    name: "AbortError",
  });
  await (await locks.lock("left")).release();
});

test("endpoints of two clusters are refused, and a client stays with its cluster", async (t) => {
  const other = new Cluster();
  await other.start();
  t.after(() => other.stop());
  await Promise.all(other.endpoints.map((endpoint) => connect(t, endpoint).get("ready")));
  const refusal = await connect(t, [...cluster.endpoints, ...other.endpoints])
    .put("mixed", "")
    .catch((error) => error);
  equal(refusal.code, "other_cluster");
  for (const one of [cluster, other]) {
    const { cluster_id } = JSON.parse(await one.cli("status --output json"));
    ok(refusal.message.includes(cluster_id), refusal.message);
    equal(await connect(t, one.endpoints).get("mixed"), undefined);
  }

  let target = cluster.endpoints[0];
  const client = connect(t, await proxy(t, { toString: () => target }, ({ pass }) => pass()));
  await client.put("pinned", "first");
  target = other.endpoints[0];
  await rejects(client.put("pinned", "second"), { code: "other_cluster" });
  equal(await connect(t, other.endpoints).get("pinned"), undefined);
});

// Last, because the node stays dead.
test("increments, a watch and a lock survive the kill of the leader", async (t) => {
  for (const shard of ["shard_0", "locks.0"]) await cluster.cli(`shard transfer-leader ${shard} node0`);
  const own = connect(t, cluster.endpoints);
  const watch = await own.watch({ key: "count" });
  const lock = await own.keyspace("locks").lock("door", { ttlMs: 600_000, owner: "ann" });
  await rejects(locks.lock("door", { waitMs: 0 }), { name: "LockHeldError", message: /ann/ });
  const waiter = own.keyspace("locks").lock("door");
  const count = async () => {
    for (let n = 0; n < 25; n++) if ((await own.increment("count")) === 30n) await cluster.kill(0);
  };
  const [events] = await Promise.all([take(watch, 100), ...range(4).map(count)]);
  deepEqual(
    values(events),
    range(100).map((n) => `${n + 1}`),
  );
  equal(String((await own.get("count")).value), "100");
  ok(lock.held);
  await lock.release();
  ok((await waiter).token > lock.token);
});
