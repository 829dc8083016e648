import assert from "node:assert/strict";
import { test } from "node:test";
import { minutes } from "raftkv-plugin";
import { CallError, testObjects } from "raftkv-plugin/testing";

import type { Desk, default as Probe } from "../src/index.js";
import notes from "./notes.json";

const MODULE = "probe.wasm";

async function after(...ways: string[]) {
  const probes = await testObjects<Probe>(MODULE, { name: "probe" });
  for (const how of ways) await probes.at("a").run(how);
  return probes;
}

test("each kind of message ends as on a node", async () => {
  const probes = await after();
  probes.onKeyspace("other", await testObjects(MODULE));
  probes.onKeyspace("default", () => new Uint8Array(BigInt64Array.of(1n, 5n).buffer));
  probes.onKeyspace("jobs", () => ({ id: 1 }));
  probes.onHttp("api", ({ path, headers, body }) => {
    return { status: Number(path.slice(1)), headers: { "X-Type": headers["content-type"] ?? "" }, body };
  });
  for (const [how, expected] of Object.entries(notes)) {
    await probes.at(how).run(how);
    await probes.runFor(1);
    await probes.deliver();
    assert.equal(await probes.at(how).noted(), expected);
  }
  assert.deepEqual([probes.outbox(), probes.deadLetters()], [[], []]);
});

test("a transaction keeps the state, messages and timers of all its calls or of none", async () => {
  const probes = await after();
  const run = (last: string) =>
    probes.transact((tx) => [
      tx.object(probes, "a").run("caught"),
      tx.object(probes, "a").noted(),
      tx.object(probes, "b").run("dates"),
      tx.object(probes, "c").run("later"),
      tx.object(probes.of<Desk>("Desk"), "d").reply(2),
      tx.object(probes, "e").run(last),
    ]);
  await assert.rejects(run("large"), { name: "CallError", code: "message_too_large", call: 5 });
  await probes.runFor(minutes(5));
  assert.deepEqual([await probes.state("a"), await probes.state("c"), probes.outbox()], [undefined, undefined, []]);
  assert.deepEqual(await run("nothing"), [null, notes.caught, null, null, "//", null]);
  await probes.runFor(minutes(5), { deliver: false });
  assert.equal(probes.outbox().length, 2);
});

test("a mistake fails the sender, and sends nothing", async () => {
  const probes = await after();
  for (const [how, error] of Object.entries({
    failing: /the argument days of Desk.stamp is not of its type/,
    method: /Desk has no method nothing for messages; it has: stamp, reply/,
    type: /`to` takes the default class/,
    handler: /only its own keyspace can call it/,
    delay: /the delay of the message is NaN/,
    large: { code: "message_too_large", status: 400 },
    name: { code: "invalid_destination" },
    key: { code: "invalid_destination" },
  }))
    await assert.rejects(probes.at("a").run(how), error);
  assert.deepEqual(probes.outbox(), []);
});

test("a retried dead letter runs only the part that failed", async () => {
  const probes = await after("dead", "fussy");
  const errors = () => probes.deadLetters().map(({ error }) => error);
  await probes.deliver();
  assert.deepEqual(errors(), ["closed: not today", "its callback failed: closed: not yet"]);
  await probes.setConfig("ready");
  probes.retryDeadLetters();
  await probes.deliver();
  assert.deepEqual([errors(), await probes.at("a").noted()], [["closed: not today"], "done"]);
  assert.equal(probes.of<Desk>("Desk").events().length, 1);
});

test("a message waits for its time and for its destination", async () => {
  const probes = await after("later", "foreign");
  await probes.runFor(minutes(4));
  assert.equal(await probes.deliver(), 0);
  const [{ error, ...waiting }] = probes.outbox();
  assert.match(String(error), /onKeyspace\("other"/);
  assert.deepEqual(waiting, {
    from: "a",
    keyspace: "other",
    key: "desk",
    method: "Desk.reply",
    arguments: { times: 1 },
  });
  probes.onKeyspace("other", () => Promise.reject(new CallError("gone", 404, "it has left")));
  await probes.at("a").run("json");
  await probes.runFor(minutes(1));
  probes.dropMessages();
  await probes.deliver();
  assert.equal(await probes.at("a").noted(), "404 gone,/a,unknown");
});

test("a 4xx is no refusal while another attempt may have had an effect", async () => {
  const cases = { "500 400": "unknown", "429 400": "refused 400", "500 402": "refused 402", "409 200": "done 200" };
  for (const [statuses, expected] of Object.entries(cases)) {
    const probes = await after("json");
    for (const status of statuses.split(" ").map(Number)) {
      probes.onHttp("api", () => ({ status }));
      await probes.deliver();
    }
    assert.equal(await probes.at("a").noted(), expected);
  }
});

test("a dead letter that may have had an effect is not sent again", async () => {
  const probes = await after("dead");
  probes.dropMessages();
  await probes.deliver();
  probes.retryDeadLetters();
  assert.deepEqual([probes.outbox().length, probes.deadLetters().length], [0, 1]);
});

test("a deletion cancels callbacks and delayed messages", async () => {
  const probes = await after("dates", "later");
  assert.equal((await probes.state("a"))?.callbacks?.length, 1);
  await probes.at("a").run("close");
  await probes.runFor(minutes(5), { deliver: false });
  assert.equal(await probes.deliver(), 2);
  assert.deepEqual([await probes.state("a"), probes.deadLetters()], [undefined, []]);
});

test("a command can send a hundred messages, and a test can take single steps", async () => {
  assert.equal(await (await after("many")).deliver(), 200);
  assert.equal(await (await after("endless")).deliver(7), 7);
});

test("a version without messages loses none", async () => {
  const probes = await after("sender", "later");
  await probes.deliver(1);
  await probes.switchTo("plain.wasm", { allowBreaking: true });
  await probes.deliver();
  await assert.rejects(probes.runFor(minutes(5)));
  await probes.rollback({ allowBreaking: true });
  probes.retryDeadLetters();
  await probes.runFor(minutes(5));
  await probes.deliver();
  assert.equal(await probes.at("a").noted(), "/a,/a");
});
