import assert from "node:assert/strict";
import { test } from "node:test";
import { minutes, seconds } from "raftkv-plugin";

import type Report from "./reports.js";
import { stage } from "./stage.js";

const [FIRST, NEXT] = ["tests/reports.ts", "tests/next.ts"];
const open = () => stage<Report>(FIRST, "Report");
const posts = (...names: string[]) => names.map((name) => `POST /${name}`);

// temporalio/sdk-typescript#1039
test("a rejection waits until it is awaited", async () => {
  const { object, answers, finish } = await open();
  answers["POST /a"] = () => ({ status: 400 });
  await object.begin("lateRejection");
  assert.equal((await finish()).result, "handled");
});

test("a bug holds the run at its line, and a fix repeats no step", async () => {
  const { objects, object, requests, pass, finish } = await open();
  await object.begin("bugAfterSleep");
  await assert.rejects(finish(), /TypeError/);
  const held = await objects.run("a", "run");
  assert.deepEqual([held?.status, held?.error?.name], ["running", "held"]);
  assert.match(held?.error?.message ?? "", /reports\.ts:\d+/);
  await objects.switchTo(NEXT);
  await pass(minutes(1));
  assert.deepEqual([(await finish()).result, requests], ["pro", posts("a")]);
});

// Azure/durabletask#1391
test("a run that goes on after a fix has undone nothing", async () => {
  const { objects, object, requests, pass, finish } = await open();
  await object.begin("bugBeforeUndo");
  await assert.rejects(finish(), /TypeError/);
  await objects.switchTo(NEXT);
  await pass(minutes(1));
  assert.deepEqual([(await finish()).status, requests], ["done", posts("a", "b", "c")]);
});

// temporalio/sdk-python#1671
test("a cancellation beside a result is not lost", async () => {
  for (const steps of [0, 1, 2]) {
    const { objects, object, requests } = await open();
    await object.begin("cancelBesideResult");
    await objects.deliver(steps);
    await objects.cancel("a", "run");
    await objects.deliver();
    assert.deepEqual([(await objects.run("a", "run"))?.status, requests.includes("POST /b")], ["cancelled", false]);
  }
});

// temporalio/sdk-typescript#1423
test("a shielded wait lasts its time through two cancellations", async () => {
  const { objects, object, requests, pass } = await open();
  await object.begin("shieldedWait");
  await pass(minutes(1));
  for (const wait of [5, 4]) {
    await objects.cancel("a", "run");
    await pass(seconds(wait));
  }
  assert.deepEqual(requests, []);
  await pass(seconds(1));
  assert.deepEqual([(await objects.run("a", "run"))?.status, requests], ["cancelled", posts("release")]);
});

// Azure/azure-functions-durable-extension#3255
test("waits that have timed out take no signal", async () => {
  const { object, pass, finish } = await open();
  await object.begin("expiredWaits");
  await pass(seconds(1), 7);
  await object.send([7]);
  assert.equal((await finish()).result, 7);
});

// temporalio/sdk-dotnet#427
test("a restart carries all signals of a burst", async () => {
  const { objects, object, finish } = await open();
  await object.collect();
  await object.send([1, 2, 3]);
  await objects.deliver();
  await object.send([4]);
  assert.deepEqual((await finish()).result, [1, 2, 3, 4]);
});

// temporalio/sdk-python#618
test("a condition is true when its waiter wakes", async () => {
  const { object, requests, finish } = await open();
  await object.begin("falseOnWaking");
  await object.send([1, 2, 3]);
  assert.equal((await finish()).status, "done");
  assert.deepEqual(requests, posts("begin1", "end1", "begin2", "end2", "begin3", "end3"));
});

// Azure/azure-functions-durable-js#485
test("the steps of a failed join run once, and keep their results", async () => {
  const { object, requests, answers, finish } = await open();
  answers["POST /bad"] = () => ({ status: 400 });
  await object.begin("failedJoin");
  assert.deepEqual([(await finish()).result, requests], [[200, "refused", 200, 200], posts("a", "bad", "b", "c")]);
});

// temporalio/sdk-python#494
test("an instance that is dropped runs no finally, and its replay logs nothing", async () => {
  const { objects, requests } = await open();
  for (const key of "ab") await objects.at(key).begin("eviction");
  await objects.deliver();
  await objects.switchTo(NEXT);
  for (const key of "ab") await objects.at(key).go();
  await objects.deliver();
  assert.deepEqual(requests, posts("release/a", "release/b"));
  assert.deepEqual(
    objects.logs().map(({ text }) => /start|end/.exec(text)?.[0]),
    ["start", "start", "end", "end"],
  );
});

// inngest/inngest-js#1295
test("a race has the same winner in a replay", async () => {
  const { objects, object, requests, answers, pass, finish } = await open();
  answers["POST /slow"] = () => ({ status: 429 });
  await object.begin("winner");
  await pass(seconds(1));
  delete answers["POST /slow"];
  await pass(seconds(1));
  await objects.switchTo(NEXT);
  await object.go();
  assert.equal((await finish()).result, "fast");
  assert.deepEqual(
    requests.filter((line) => line.includes("record")),
    posts("record/fast"),
  );
});

// cadence-workflow/cadence#4612
test("a parent's cancellation reaches its child, and no stranger of that name", async () => {
  for (const isStranger of [true, false]) {
    for (const steps of [0, 1, 2, 100]) {
      const { objects, object } = await open();
      if (isStranger) await object.beginStranger();
      await object.beginParent();
      await objects.deliver(steps);
      if ((await objects.run("a", "run"))?.status === "running") await objects.cancel("a", "run");
      await objects.deliver();
      const [parent, other] = [await objects.run("a", "run"), await objects.run("a", "x")];
      assert.match(parent?.error?.name ?? "", isStranger ? /^(run_exists|cancelled)$/ : /^cancelled$/);
      assert.ok(other ?? steps < 100);
      assert.equal(other?.status ?? "cancelled", isStranger ? "running" : "cancelled", `after ${steps} steps`);
    }
  }
});

// temporalio/sdk-rust#443, temporalio/sdk-go#983
for (const scenario of ["swapped", "shortened"] as const) {
  test(`a version whose steps are ${scenario} holds the run until a rollback`, async () => {
    const { objects, object, requests, pass, finish } = await open();
    await object.begin(scenario);
    await objects.deliver();
    await assert.rejects(objects.switchTo(NEXT), scenario === "swapped" ? /step 1/ : /step 2/);
    await objects.switchTo(NEXT, { allowBreaking: true });
    assert.ok(await object.go());
    await assert.rejects(finish(), /step \d/);
    assert.equal((await objects.run("a", "run"))?.error?.name, "held");
    await objects.rollback();
    await pass(minutes(1));
    assert.deepEqual([(await finish()).status, requests], ["done", posts("a", "b")]);
  });
}

// temporalio/sdk-java#1430
test("a patch in one of two branches fits the old runs", async () => {
  const { objects, object, requests, finish } = await open();
  await object.begin("patchedBranch");
  await objects.deliver();
  await objects.switchTo(NEXT);
  assert.deepEqual([(await finish()).status, requests.splice(0)], ["done", posts("a")]);
  await objects.at("b").begin("patchedBranch");
  assert.deepEqual([(await objects.finish("b", "run")).status, requests], ["done", posts("b", "a")]);
});
