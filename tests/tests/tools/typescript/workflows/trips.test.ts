import assert from "node:assert/strict";
import { test } from "node:test";
import { days, hours } from "raftkv-plugin";
import { type SwitchError, testObjects } from "raftkv-plugin/testing";

import type { Hotel, default as Trip } from "../src/index.js";

const MODULE = "target/trips.wasm";
const at = new Date("2031-02-03T04:05:06Z");

async function begin(...ways: string[]) {
  // The long runs are sized to need more than this.
  const trips = await testObjects<Trip>(MODULE, { fuel: 100_000_000 });
  trips.onHttp("bank", (request) => ({ status: Number(request.path.slice(1)), body: request.text() }));
  await trips.at("a").begin(ways);
  return { trips, trip: trips.at("a"), inn: trips.of<Hotel>("Hotel").at("inn") };
}

test("a run awaits calls, a request and a signal that came early, and is kept for a week", async () => {
  const { trips, trip, inn } = await begin();
  await trip.book(["inn"], 200);
  await assert.rejects(trip.book([], 200), { code: "run_exists", status: 409 });
  await assert.rejects(trips.webhook("a", "confirmed", { body: { at: 5 } }), /the signal "confirmed" is wrong/);
  await assert.rejects(trips.webhook("b", "confirmed", { body: { at } }), { code: "unknown_run", status: 404 });
  assert.equal(await trips.webhook("a", "confirmed", { body: { at } }), true);
  assert.deepEqual(await trip.progress("book"), { status: "running" });
  assert.deepEqual((await trips.finish("a", "book")).result, { paid: '["inn"]', at });
  assert.deepEqual([await inn.free(), await trip.stop("book"), trips.logs()], [0, false, []]);
  await trips.runFor(days(8));
  assert.deepEqual([await trips.run("a", "book"), (await trips.state("a"))?.timers], [undefined, {}]);
});

test("a refused step is compensated, and an unknown one is not", async () => {
  const { trips, inn } = await begin();
  for (const [name, hotels, status, free] of [
    ["sold_out", ["inn", "inn"], 200, 1],
    ["http_error", ["inn"], 402, 1],
    ["outcome_unknown", ["inn"], 302, 0],
  ] as const) {
    await trips.at(name).book([...hotels], status);
    const run = await trips.finish(name, "book");
    assert.deepEqual([run.status, run.error?.name, await inn.free()], ["failed", name, free]);
  }
});

test("a run that is cancelled at any point compensates, unless it is forced", async () => {
  for (const force of [false, true]) {
    for (let steps = 0; steps <= 4; steps++) {
      const { trips, trip, inn } = await begin();
      await trip.book(["inn"], 200);
      await trips.deliver(steps);
      await (force ? trips.cancel("a", "book", { force }) : trip.stop("book"));
      assert.deepEqual([(await trips.finish("a", "book")).status, await inn.free()], ["cancelled", force ? 0 : 1]);
      assert.deepEqual([trips.deadLetters(), trips.logs()], [[], []]);
    }
  }
});

test("time and random values repeat in a replay, and logs do not", async () => {
  const { trips } = await begin("draws");
  const drawn = (await trips.finish("a", "draws")).result as unknown[][];
  assert.deepEqual(drawn, (await trips.state("a"))?.fields["notes"]);
  assert.equal(new Set(drawn.flat()).size, 8);
  assert.equal(
    trips
      .logs()
      .map(({ text }) => text)
      .join(),
    "turn 1,turn 2",
  );
});

test("the losers of a race take no values until they are awaited again", async () => {
  const { trips, trip } = await begin("losers");
  await trips.runFor(hours(1.5));
  await trip.vote("losers", [1]);
  await assert.rejects(trips.finish("a", "losers"), /still waits for: signal vote/);
  await trip.vote("losers", [2]);
  assert.deepEqual(await trip.progress("losers"), { status: "done", result: [1, 2] });
});

test("a rejection can be awaited later, and each kind of answer is read", async () => {
  const { trips } = await begin("late", "answers");
  trips.onKeyspace("other", await testObjects(MODULE));
  trips.onKeyspace("default", () => new Uint8Array(BigInt64Array.of(1n, 200n).buffer));
  assert.deepEqual((await trips.finish("a", "late")).result, ["fulfilled", "rejected"]);
  assert.deepEqual((await trips.finish("a", "answers")).result, [0, true, 1, 1, [49], 200]);
  assert.deepEqual(trips.logs(), []);
});

test("a refusal fails the run, a bug holds it, and neither fails the command that started it", async () => {
  const { trips } = await begin("refusal");
  assert.deepEqual((await trips.finish("a", "refusal")).error, { name: "sold_out", message: "no trips today" });
  for (const [how, message] of [
    ["stalled", /awaits something that is no step/],
    ["out", /index.ts:\d+: RangeError: no way out/],
  ] as const) {
    const { trips, trip } = await begin(how);
    await assert.rejects(trips.finish("a", how), { code: "held", message });
    assert.equal((await trip.progress(how))?.status, "running");
  }
});

test("a long run has no shortage of fuel, and one restarts", async () => {
  const { trips } = await begin("rounds", "long");
  assert.equal((await trips.finish("a", "rounds")).result, "rounds");
  assert.equal((await trips.finish("a", "long")).result, "long");
  assert.deepEqual([trips.warnings(), trips.deadLetters()], [[], []]);
});

test("deleting an object removes its runs", async () => {
  const { trips, trip } = await begin("late");
  await trip.remove();
  await trips.deliver();
  await trips.runFor(days(1));
  assert.deepEqual(
    [await trips.state("a"), await trips.run("a", "late"), trips.warnings()],
    [undefined, undefined, []],
  );
});

test("a switch names the runs that it breaks, which resume after a rollback", async () => {
  const { trips, trip } = await begin("late");
  await trip.book(["inn"], 200);
  await assert.rejects(trips.switchTo("tests/changed.ts"), ({ message }: SwitchError) => {
    assert.match(message, /step 1 was .*run "late" of object "a"/);
    assert.doesNotMatch(message, /"book"/);
    return true;
  });
  await trips.switchTo("tests/changed.ts", { allowBreaking: true });
  await assert.rejects(trips.deliver(), { code: "held", message: /run "late".*step 1 was/ });
  await trips.at("b").book([], 200);
  const first = async (key: string) => (await trips.finish(key, "book")).steps[0]?.kind;
  await trips.webhook("a", "confirmed", { body: { at } });
  await trips.webhook("b", "confirmed", { body: { at } });
  assert.deepEqual([await first("a"), await first("b"), trips.deadLetters().length], ["call", "patch", 0]);
  await trips.rollback();
  await trips.retry("a", "late");
  assert.deepEqual((await trips.finish("a", "late")).result, ["fulfilled", "rejected"]);
});

test("a kept signal that no longer has its type rejects its step", async () => {
  const { trips, trip } = await begin("losers");
  await trips.runFor(hours(1.5));
  await trip.vote("losers", [3]);
  await trips.switchTo("tests/changed.ts");
  assert.equal((await trips.finish("a", "losers")).error?.name, "invalid_signal");
});

test("an end user reaches only marked methods, and is no caller", async () => {
  const { trips } = await begin();
  const ada = trips.asUser("ada", { name: "Ada" });
  assert.deepEqual(await ada.at("a").whoami(), [{ id: "ada", issuer: "test", claims: { name: "Ada" } }, null]);
  await ada.at("a").book([], 200);
  await assert.rejects(ada.at("a").remove(), { code: "forbidden" });
  await assert.rejects(ada.of<Hotel>("Hotel").at("inn").free(), { code: "forbidden" });
  await assert.rejects(trips.at("a", { caller: "ada" }).whoami(), { code: "forbidden" });
});

test("a webhook gets its raw body and headers", async () => {
  const { trips } = await begin();
  const request = { body: Uint8Array.of(32, 255, 10), headers: { "X-Event": "push" } };
  assert.deepEqual(await trips.webhook("inn", "Hotel.echo", request), ["echo", "push", [32, 255, 10], null, null]);
  assert.equal((await trips.of("Hotel").finish("inn", "count")).result, 1);
  await assert.rejects(trips.webhook("a", "confirmed", { body: "{" }), { code: "invalid", status: 400 });
  await assert.rejects(trips.webhook("a", "remove"), /has no method "remove" with/);
});
