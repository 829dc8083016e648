import { deepEqual, equal, ok, rejects, throws } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { json, text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { inspect } from "node:util";
import * as raftkv from "raftkv";
import * as awkward from "../awkward.js";
import * as seats from "../seats.js";
import { Cluster, connect, proxy } from "./support.js";

const cluster = new Cluster();
const front = (t, handle) => proxy(t, cluster.endpoints[0], handle);
const answering = async (t, bodyOf) => {
  return connect(t, await front(t, async ({ request, response }) => response.end(await bodyOf(request))));
};
let client, shows;

async function collect(iterable, count = Infinity) {
  const items = [];
  for await (const item of iterable) if (items.push(item) === count) break;
  return items;
}

before(async () => {
  await cluster.start();
  client = new raftkv.Client(cluster.endpoints, { timeoutMs: 60_000 });
  shows = seats.objects(client, "shows");
  await client.put("ready", "yes");
  await cluster.createShows();
});

after(async () => {
  client.close();
  await cluster.stop();
});

test("methods are called, and refuse by name", async () => {
  const show = shows.at("calls");
  const token = await show.hold({ seat: "A7", who: "ada" });
  const taken = await show.hold({ seat: "A7", who: "bob" }).catch((error) => error);
  ok(seats.isError(taken, "taken") && taken instanceof raftkv.PluginError);
  deepEqual([taken.code, taken.status, taken.message], ["object_error", 409, "A7 is taken"]);
  await rejects(show.confirm({ seat: "A7", token: randomUUID() }), { name: "wrong_token", status: 403 });
  await rejects(show.hold({ seat: 7, who: "bob" }), { name: "invalid_argument", status: 400 });
  await rejects(show.release({ seat: "A7" }), { name: "unknown_method", status: 404 });
  equal(await show.confirm({ seat: "A7", token }), null);
  deepEqual([await show.taken(), await shows.call("calls", "sold")], [["A7"], 1]);
  ok((await show.sold({}, { stale: true })) <= 1);
  await rejects(show.cancel({}, { stale: true }), { name: "not_a_query" });
});

test("a full outbox is not retried", async (t) => {
  const error = { code: "object_error", name: "outbox_full", message: "no room" };
  const refuse = t.mock.fn(({ response }) => response.writeHead(429).end(JSON.stringify({ error })));
  const full = seats.objects(connect(t, await front(t, refuse)), "shows").at("full");
  await rejects(full.cancel(), { name: "outbox_full", status: 429 });
  equal(refuse.mock.callCount(), 1);
});

test("any text is a key", async () => {
  for (const key of [".", "..", "-", "a/b", "%2F +?#&", "\ufeffé😀\n", "é".repeat(2000)]) {
    const watch = await shows.watch(key);
    await shows.at(key).hold({ seat: "A1", who: "ada" });
    equal((await collect(watch, 1))[0].key, key);
    deepEqual([await collect(shows.keys(key)), (await shows.show(key)).key], [[key], key]);
    await shows.at(key).cancel();
    equal(await shows.show(key), undefined);
  }
});

test("keys and tables are paged", async () => {
  const keys = [0, 1, 2, 3, 4].map((n) => `page/${n}`);
  for (const key of keys) await shows.at(key).hold({ seat: "A1", who: "ada" });
  deepEqual(await collect(shows.keys("page/", { pageSize: 2 })), keys);
  ok((await collect(shows)).includes("page/4"));
  await shows.at("page/0").hold({ seat: "A2", who: "bob" });
  const { fields, tables } = await shows.show("page/0", { limit: 1 });
  const rest = await shows.show("page/0", { table: "seats", cursor: tables.seats.cursor });
  deepEqual([fields, rest.tables.seats.rows.map(({ key }) => key)], [{ sold: 0 }, ["A2"]]);
});

test("a watch resumes after its token", async () => {
  const watch = await shows.watch({ prefix: "brief" });
  await shows.at("brief-first").hold({ seat: "A1", who: "ada" });
  equal((await collect(watch, 1))[0].data.type, "held");
  // Its two events may share a batch, and no token lies between those.
  await shows.at("brief").hold({ seat: "A1", who: "ada", seconds: 0 });
  const resumed = await shows.watch({ prefix: "brief" }, { token: watch.token });
  const [held, released] = await collect(resumed, 2);
  deepEqual([held.key, held.data.type], ["brief", "held"]);
  deepEqual(released, { key: "brief", data: { type: "released", seat: "A1" } });
});

test("a token within a batch skips no event", async (t) => {
  const events = Array(2).fill({ topic: "k", data: "18446744073709551615", version: "1" });
  const stream = `id: a\ndata: {"events":[]}\n\nid: b\ndata: ${JSON.stringify({ events })}\n\n`;
  const watch = await (await answering(t, () => stream)).objects().watch();
  for (const token of "ab") deepEqual([(await watch.next()).value.data, watch.token], [2n ** 64n - 1n, token]);
});

test("bad input is named", async () => {
  const show = shows.at("k");
  const calls = [
    [/method/, () => shows.call("k", "..")],
    [/by name/, () => show.guest("A1")],
    [/by name/, () => show.guest(["A1"])],
    [/seconds is NaN/, () => show.hold({ seconds: NaN })],
    [/invalid date/, () => show.hold({ at: new Date(NaN) })],
    [/stail/, () => show.taken({}, { stail: true })],
    [/selector/, () => shows.watch({ key: "k" })],
  ];
  for (const [message, call] of calls) await rejects(call, { name: "InvalidArgumentError", message }, String(call));
  throws(() => shows.at(""), /key/);
  await rejects(client.objects().at("k").taken(), { code: "other_plugin" });
});

test("no name collides with the client's own, nor with await", async (t) => {
  const target = ({ url }) => url.replace(/once=[\d.]+$/, "");
  const echo = await answering(t, async (request) => JSON.stringify([target(request), await json(request)]));
  const handle = awkward.objects(echo).at("k");
  const args = { self: 1, stale: true, from: 2, signal: 3, timeoutMs: 4 };
  for (const name of ["call", "key", "at", "show", "then", "watch", "delete", "constructor", "toJSON"]) {
    deepEqual(await handle[name](args), [`/objects/-/${name}?`, args]);
  }
  deepEqual(await (await handle).call(), ["/objects/-/call?", {}]);
  deepEqual([`${handle}`, JSON.stringify(handle), inspect(handle)], ["k", '"k"', "Proxy({})"]);
});

test("each request names the type", async (t) => {
  const echo = await answering(t, ({ url }) => JSON.stringify(url.split("?")[0]));
  equal(await awkward.asyncObjects(echo).at("k").paint(), "/objects/-/Async.paint");
  equal(await echo.objects().call("k", "Async.paint"), "/objects/-/Async.paint");
  deepEqual(await shows.ofType("Show").at("untouched").taken(), []);
  const halls = shows.ofType("Hall");
  for (const ask of [halls.at("k").taken, () => halls.watch(), () => halls.keys().next(), () => halls.show("k")]) {
    await rejects(ask, /its types are Show/);
  }
});

test("no integer is rounded", async (t) => {
  let sent;
  const echo = (await answering(t, async (request) => (sent = await text(request)))).objects().at("k").echo;
  const exact = { u: 2n ** 64n - 1n, i: [-(2n ** 53n)], safe: 2 ** 53 - 1, s: '\\"12345678901234567', f: 0.1 + 0.2 };
  deepEqual(await echo(exact), exact);
  deepEqual(await echo({ n: 2 ** 60 }), { n: 2 ** 60 });
  equal(sent, '{"n":1.152921504606847e+18}');
  await echo({ at: new Date(0), map: new Map([["__proto__", new Set([1n])]]), bytes: Buffer.of(1) });
  equal(sent, '{"at":"1970-01-01T00:00:00.000Z","map":{"__proto__":[1]},"bytes":[1]}');
  const samples = readFileSync("samples.json", "utf8");
  await echo(await (await answering(t, () => samples)).objects().call("k", "samples"));
  deepEqual(JSON.parse(sent), JSON.parse(samples));
  ok(sent.includes("18446744073709551615") && sent.includes("-9223372036854775808"));
});

test("a stub's floats are numbers at any size, and its integers stay exact", async (t) => {
  const big = 20_000_000_000_000_000n;
  const echo = await answering(t, async (request) => (await text(request)).slice('{"value":'.length, -1));
  const cases = [
    ["internal", { type: "New", x: big }, { type: "New", x: 2e16 }],
    ["internal", { type: "Fields", type_: big + 1n }],
    ["promise", { fixed: [big, -big], any: [big], newer: big }, { fixed: [2e16, -2e16], any: [big], newer: big }],
    ["patch", { amount: big + 1n, note: null }],
    ["patch", { note: undefined }, {}],
  ];
  const handle = awkward.objects(echo).at("k");
  for (const [method, value, expected = value] of cases) deepEqual(await handle[method]({ value }), expected);

  const stream = `id: a\ndata: ${JSON.stringify({ events: [{ topic: "k", data: `${big}`, version: "1" }] })}\n\n`;
  const objects = (await answering(t, () => `id: 0\ndata: {"events":[]}\n\n${stream}`)).objects();
  const watch = await objects.typed({ results: [], events: "float", definitions: [] }).watch();
  deepEqual(await collect(watch, 1), [{ key: "k", data: 2e16 }]);
});

test("a lost answer is given again, also if it is a refusal", async (t) => {
  const lossy = await front(t, ({ ask, response }) => ask().then(() => response.destroy()));
  const hold = () => {
    return connect(t, [lossy, cluster.endpoints[1]]).objects("shows").call("lost", "hold", { seat: "A1", who: "ada" });
  };
  equal((await hold()).length, 36);
  await rejects(hold(), { name: "taken" });
});

// Last, because the node stays dead.
test("calls take effect once while the leader is killed", async (t) => {
  await cluster.cli("shard transfer-leader shows.0 node0");
  const own = seats.objects(connect(t, cluster.endpoints), "shows");
  const [show, watch] = [own.at("kill"), await own.watch("kill")];
  const buy = async (who) => {
    for (let n = 0; n < 10; n++) {
      // Either call would be refused if it ran twice.
      await show.confirm({ seat: who + n, token: await show.hold({ seat: who + n, who }) });
      if (who + n === "A3") await cluster.kill(0);
    }
  };
  const [events] = await Promise.all([collect(watch, 80), ...[..."ABCD"].map(buy)]);
  const sold = events.filter(({ data }) => data.type === "sold").map(({ data }) => data.seat);
  deepEqual([await show.taken(), await show.sold()], [sold.sort(), 40]);
});
