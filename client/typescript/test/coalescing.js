/** The tests of coalescing that both clients pass. `applications.test.js` lends them its cluster. */

import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { proxy } from "./support.js";

const counting = (length) => Array.from({ length }, (_, index) => index + 1);

/** Concurrent additions of 1, which must each take effect once. */
async function addOnes(board, count, before = 0) {
  const sums = await Promise.all(counting(count).map(() => board.add({ amount: 1 })));
  deepEqual(
    sums.map((sum) => sum - before).sort((a, b) => a - b),
    counting(count),
  );
}

/** The first record of a batch's answer, which must be ASCII. */
async function firstRecord(answer) {
  const all = await text(answer);
  const [line, length] = /^\d+ \d+ (\d+).*\n/.exec(all);
  return all.slice(0, line.length + Number(length));
}

export function testCoalescing(cluster, entry, visit) {
  /** An object behind a proxy, whose client has had a first answer. */
  async function behind(t, onBatch, { onCall = ({ pass }) => pass(), ...options } = {}) {
    const seen = { batches: 0, calls: -1 };
    const endpoints = await proxy(t, cluster.endpoints[0], (exchange) => {
      const isBatch = exchange.request.url.endsWith("/batch");
      seen[isBatch ? "batches" : "calls"]++;
      return (isBatch ? onBatch : onCall)(exchange);
    });
    const board = visit(t, entry, { endpoints, ...options });
    equal(await board.total(), 0);
    equal(seen.batches, 0);
    return { ...board, seen };
  }

  test("concurrent calls share a request, and each gets its own result, error and rights", async (t) => {
    const board = await behind(t, async ({ ask, response }) => {
      const answer = await ask();
      response.writeHead(answer.statusCode);
      // Each byte is a chunk.
      for await (const chunk of answer) for (const byte of chunk) response.write(Buffer.of(byte));
      response.end();
    });
    const text = "é😀\n0 200 1\n";
    const calls = [board.add({ amount: 2 }), board.total({ most: -1 }), board.unmarked(), board.echo({ text })];
    const results = await Promise.all(calls.map((call) => call.catch(({ name }) => name)));
    deepEqual(results, [2, "too_high", "forbidden", text]);
    equal(board.seen.batches, 1);
    ok(board.seen.calls < calls.length);
  });

  for (const [fault, end] of Object.entries({
    breaks: (response) => response.destroy(),
    "ends early": (response) => response.end(),
    "is garbled": (response) => response.end("<html>\n"),
    "names another call": (response) => response.end("5 200 0\n"),
  })) {
    test(`commands take effect once if their batch's answer ${fault}`, async (t) => {
      const board = await behind(t, async ({ ask, response }) => {
        response.write(await firstRecord(await ask()), () => end(response));
      });
      await addOnes(board, 5);
      deepEqual([await board.total(), board.seen.batches], [5, 1]);
    });
  }

  test("an answer arrives before its batch ends, and the abort of the last call closes the batch", async (t) => {
    const [stop, closed] = [new AbortController(), []];
    const board = await behind(t, async ({ ask, pass, response }) => {
      if (closed.push(once(response, "close")) > 1) return pass();
      const answer = await ask();
      response.writeHead(200, answer.headers).write(await firstRecord(answer));
    });
    const calls = [1, 2].map(() => board.add({ amount: 1 }, { signal: stop.signal }));
    await Promise.race(calls);
    const next = addOnes(board, 3, 2);
    stop.abort();
    await rejects(Promise.all(calls), entry.OutcomeUnknownError);
    await Promise.all([next, closed[0]]);
    equal(board.seen.batches, 2);
  });

  test("an aborted call leaves the others of its batch alone, and is not sent if it still waits", async (t) => {
    const [early, late] = [new AbortController(), new AbortController()];
    const board = await behind(t, ({ pass }) => (late.abort(), pass()));
    const ends = [
      addOnes(board, 3),
      rejects(board.add({ amount: 0 }, { signal: late.signal }), entry.OutcomeUnknownError),
      rejects(board.add({ amount: 100 }, { signal: early.signal }), { name: "AbortError" }),
    ];
    early.abort();
    await Promise.all(ends);
    equal(await board.total(), 3);
  });

  test("a batch that may have run leaves unknown outcomes, and a refused one does not", async (t) => {
    for (const [status, expected] of [
      [502, entry.OutcomeUnknownError],
      [404, entry.AccessError],
    ]) {
      let isShut = false;
      const onCall = ({ pass, refuse }) => (isShut ? refuse(403, "permission_denied") : pass());
      const board = await behind(t, ({ response }) => response.writeHead(status).end(), { onCall });
      isShut = true;
      await Promise.all([1, 2].map((amount) => rejects(board.add({ amount }), expected)));
    }
  });

  test("calls go alone after a refusal, without an offer, and on request", async (t) => {
    const withoutOffer = async ({ ask, pass }) => {
      const answer = await ask();
      delete answer.headers["raftkv-batch"];
      await pass(answer);
    };
    for (const [options, batches] of [
      [{}, 1],
      [{ onCall: withoutOffer }, 0],
      [{ coalesce: false }, 0],
    ]) {
      const board = await behind(t, ({ refuse }) => refuse(404, "not_found"), options);
      for (const before of [0, 3]) await addOnes(board, 3, before);
      equal(board.seen.batches, batches);
    }
  });

  test("calls go alone after three failed batches", async (t) => {
    const board = await behind(t, ({ response }) => response.destroy());
    for (const before of [0, 2, 4, 6, 8]) await addOnes(board, 2, before);
    equal(board.seen.batches, 3);
  });

  test("calls with similar timeouts share a request", async (t) => {
    const board = await behind(t, ({ pass }) => pass());
    await Promise.allSettled([5000, 5500, 60_000].map((timeoutMs) => board.total({}, { timeoutMs })));
    equal(board.seen.batches, 1);
  });

  test("a burst has two full batches in flight, and closing ends the calls that wait", async (t) => {
    const arrivals = new EventEmitter();
    const board = await behind(t, () => arrivals.emit("batch"));
    const calls = counting(300).map(() => board.total().catch(({ code }) => code));
    await once(arrivals, "batch");
    board.close();
    deepEqual(
      await Promise.all(calls),
      counting(300).map((number) => (number <= 256 ? "outcome_unknown" : "closed")),
    );
  });
}
