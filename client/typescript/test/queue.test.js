import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import { EventEmitter, on } from "node:events";
import { after, before, describe, test } from "node:test";
import { AccessError, Client, MessageLostError } from "raftkv";
import { aborted, Cluster, connect, proxy } from "./support.js";

const cluster = new Cluster();
const LONG_MS = 60_000;
const queueOf = (t, keyspace = "jobs") => connect(t, cluster.endpoints).keyspace(keyspace).queue(t.name);
const proxied = async (t, handle) =>
  connect(t, await proxy(t, cluster.endpoints[0], handle))
    .keyspace("jobs")
    .queue(t.name);

function mailbox() {
  const emitter = new EventEmitter();
  const items = on(emitter, "item");
  return { put: (item) => emitter.emit("item", item), get: async () => (await items.next()).value[0] };
}

describe("queues", { concurrency: true }, () => {
  before(async () => {
    await cluster.start();
    const client = new Client(cluster.endpoints, { timeoutMs: LONG_MS });
    await client.get("ready").finally(() => client.close());
    await cluster.createQueues("jobs");
    await cluster.cli("plugin upload ../queue-0.1.2.wasm");
    await cluster.createQueues("released-jobs", " --version 0.1.2");
  });
  after(() => cluster.stop());

  for (const keyspace of ["jobs", "released-jobs"]) {
    test(`a receive waits, and only the latest delivery counts, in ${keyspace}`, async (t) => {
      const queue = queueOf(t, keyspace);
      deepEqual([await queue.receive(), await queue.receive({ waitMs: 50 })], [[], []]);
      const id = await queue.send("é", { delayMs: 100 });
      const [first] = await queue.receive({ max: 32, visibilityMs: 100, waitMs: LONG_MS });
      const [second] = await queue.receive({ visibilityMs: LONG_MS, waitMs: Infinity });
      deepEqual([second.id, second.body, second.delivery, second.held, first.held], [id, "é", 2, true, false]);
      await rejects(first.ack(), MessageLostError);
      await second.ack();
      equal((await queue.status()).messages, 0);
    });

    test(`handlers are bounded, keep their messages and finish at a stop, in ${keyspace}`, async (t) => {
      const [queue, began, finish] = [queueOf(t, keyspace), mailbox(), new AbortController()];
      for (const body of "abc") await queue.send(body);
      const handle = async (message) => {
        began.put(message);
        await aborted(finish.signal);
        await consumer.stop();
      };
      const consumer = await queue.consume(handle, { concurrency: 2, visibilityMs: 3000 });
      const running = [await began.get(), await began.get()];
      const [third] = await queue.receive({ visibilityMs: LONG_MS });
      deepEqual([third.body, third.delivery], ["c", 1]);
      deepEqual(await queue.receive({ waitMs: 3100 }), []);
      ok(running.every((message) => message.held));
      await third.release();
      finish.abort();
      await consumer.wait();
      equal((await queue.status()).messages, 1);
    });
  }

  test("a failure gives the message back with a growing delay", async (t) => {
    const [queue, errors] = [queueOf(t), mailbox()];
    await queue.send("a");
    await (await queue.receive())[0].release();
    const consumer = await queue.consume(JSON.parse, { backoffMs: 100_000, onError: errors.put });
    ok((await errors.get()) instanceof SyntaxError);
    await consumer.stop();
    const { nextInMs } = await queue.status();
    ok(nextInMs > 100_000 && nextInMs <= 200_000, String(nextInMs));
  });

  test("poison becomes dead letters, which are redriven or dropped", async (t) => {
    const [queue, failed, dead] = [queueOf(t), mailbox(), new Set()];
    await queue.configure({ maxDeliveries: 2 });
    const ids = await Promise.all(Array.from({ length: 34 }, () => queue.send("a")));
    let running = 0;
    const handle = async (message) => {
      running++;
      await queue.status();
      if (message.last) failed.put(running);
      running--;
      throw new Error("poison");
    };
    const consumer = await queue.consume(handle, { concurrency: 8, backoffMs: 0, onError: () => {} });
    deepEqual(new Set(await Promise.all(ids.map(failed.get))), new Set([1]), "a last delivery runs alone");
    await consumer.stop();
    deepEqual(await queue.receive(), []);
    for await (const { id } of queue.deadLetters()) dead.add(id);
    deepEqual(dead, new Set(ids));
    deepEqual([await queue.dropDead({ id: ids[0] }), await queue.redrive({ id: ids[1] })], [1, 1]);
    deepEqual([await queue.redrive(), await queue.purge(), await queue.dropDead()], [32, 33, 0]);
  });

  test("a consumer lasts through an outage", async (t) => {
    const seen = mailbox();
    let isCut = false;
    const queue = await proxied(t, ({ pass, response }) => (isCut ? response.destroy() : pass()));
    const handle = async ({ body, delivery, signal }) => {
      if (body === "after") return seen.put(body);
      if (delivery > 1) return;
      isCut = true;
      seen.put(await aborted(signal));
    };
    await queue.send("cut");
    const errors = mailbox();
    const consumer = await queue.consume(handle, {
      concurrency: 2,
      visibilityMs: 2000,
      timeoutMs: 3000,
      onError: errors.put,
    });
    ok((await seen.get()) instanceof MessageLostError);
    await errors.get();
    isCut = false;
    await queue.send("after");
    equal(await seen.get(), "after");
    await consumer.stop();
  });

  test("only a lasting refusal ends a consumer", async (t) => {
    const answers = ["507 quota_exceeded", "410 answer_not_kept", "403 permission_denied"];
    const queue = await proxied(t, ({ request, pass, refuse }) => {
      return request.url.includes("/apply/") ? refuse(...answers[0].split(" ")) : pass();
    });
    const consumer = await queue.consume(() => {}, { onError: () => answers.shift() });
    await rejects(consumer.wait(), AccessError);
    deepEqual(answers, []);
  });

  for (const ending of ["stop", "close", "purge"]) {
    test(`a handler learns of a loss by ${ending}`, async (t) => {
      const [client, seen] = [connect(t, cluster.endpoints), mailbox()];
      const queue = client.keyspace("jobs").queue(ending);
      await queue.send("a");
      const consumer = await queue.consume((message) => new Promise(() => seen.put(message)), { visibilityMs: 3000 });
      const { signal } = await seen.get();
      const stop = () => consumer.stop({ timeoutMs: 0 });
      await { stop, close: () => client.close(), purge: () => queue.purge() }[ending]();
      ok((await aborted(signal)) instanceof MessageLostError);
      await stop();
    });
  }

  for (const [reason, giveUp] of Object.entries({
    "a failed release": (message) => message.release({ signal: AbortSignal.abort() }).catch(() => {}),
    "a release that is not awaited": (message) => void message.release().catch(() => {}),
    "a loss that it sees": (message) => message.extend(0).then(() => aborted(message.signal)),
  })) {
    test(`a handler's return keeps the message after ${reason}`, async (t) => {
      const queue = queueOf(t);
      const handle = (message) => consumer.stop().then(() => giveUp(message));
      const consumer = await queue.consume(handle, { onError: () => {} });
      await queue.send("a");
      await consumer.wait();
      equal((await queue.status()).messages, 1);
    });
  }

  test("a receiver waits for no slow or cancelled write", async (t) => {
    const queue = await proxied(t, ({ request, pass }) => request.headers["content-length"] > 500 || pass());
    await queue.send("a");
    const [message] = await queue.receive({ visibilityMs: LONG_MS });
    queue.send("b".repeat(500), { timeoutMs: 10 * LONG_MS }).catch(() => {});
    await rejects(queue.send("c".repeat(500), { timeoutMs: 50 }));
    await message.extend(LONG_MS);
    await message.ack();
    deepEqual(await queue.receive(), []);
  });

  test("mistakes are named", async (t) => {
    const queue = queueOf(t);
    await rejects(queue.send({}), /body/);
    await rejects(queue.receive({ max: 33 }), /max/);
    await rejects(queue.dropDead({ id: undefined }), /id/);
    await rejects(queue.consume(String, { concurrency: 0 }), /concurrency/);
    await rejects(queueOf(t, "default").send("a"), /plugin queue/);
    await rejects(queueOf(t, "released-jobs").purge(), /0\.1\.3/);
  });
});
