import assert from "node:assert/strict";
import { test } from "node:test";
import { days, hours, minutes, seconds } from "raftkv-plugin";

import type { types, default as Trip } from "../src/index.js";
import { stage } from "./stage.js";

const MODULE = "target/patterns.wasm";
const open = <Name extends keyof typeof types>(name: Name) => stage<InstanceType<(typeof types)[Name]>>(MODULE, name);
const upTo = (count: number) => Array.from({ length: count }, (_, n) => n);

test("a saga undoes its steps in reverse after a refusal", async () => {
  const { object, requests, finish } = await stage<Trip>(MODULE, "Trip", { "POST /hotel": () => ({ status: 402 }) });
  await object.book();
  assert.equal((await finish()).error?.name, "http_error");
  assert.deepEqual(requests, ["POST /flight", "POST /car", "POST /hotel", "DELETE /car", "DELETE /flight"]);
});

test("a saga that is cancelled at any point books all or nothing", async () => {
  for (const isRefused of [false, true]) {
    for (const steps of upTo(10)) {
      const { objects, object, requests, answers, finish } = await stage<Trip>(MODULE, "Trip");
      if (isRefused) answers["POST /hotel"] = () => ({ status: 402 });
      await object.book();
      await objects.deliver(steps);
      if ((await objects.run("a", "run"))?.status === "running") await objects.cancel("a", "run");
      const { status } = await finish();
      const kept = ["flight", "car", ...(isRefused ? [] : ["hotel"])].filter(
        (part) => requests.includes(`POST /${part}`) && !requests.includes(`DELETE /${part}`),
      );
      assert.equal(kept.length, status === "done" ? 3 : 0, `${status} after ${steps} steps: ${requests.join()}`);
      if (steps < 2) assert.equal(status, "cancelled");
    }
  }
});

test("batches are sent when they are full, or after a second", async () => {
  const { object, answers, pass } = await open("Batcher");
  const batches: number[][] = [];
  answers["POST /batches"] = (request) => void batches.push(request.json() as number[]);
  for (const item of upTo(253)) await object.add(item);
  await pass(seconds(1));
  await object.add(253);
  await pass(seconds(1));
  assert.deepEqual(batches.flat(), upTo(254));
  assert.deepEqual(
    batches.map(({ length }) => length),
    [...upTo(25).fill(10), 3, 1],
  );
});

test("callers wait for their turn at a rate limiter", async () => {
  const { objects, answers, pass } = await open("Caller");
  const [began, times] = [objects.now().getTime(), [] as number[]];
  answers["POST /limited"] = () => void times.push(Math.floor((objects.now().getTime() - began) / 1000));
  for (const key of upTo(5)) await objects.at(String(key)).call();
  await pass(500, 10);
  assert.deepEqual(times, upTo(5));
});

test("reminders end with a payment, also one that comes during a reminder", async () => {
  const { object, requests, answers, finish } = await open("Invoice");
  answers["POST /reminders/2"] = async () => assert.ok(await object.pay());
  await object.send();
  assert.deepEqual([(await finish()).result, requests], ["paid", ["POST /reminders/1", "POST /reminders/2"]]);
});

test("a mutex has one holder at a time, and a cancelled one releases it", async () => {
  const { objects, requests, pass } = await open("Worker");
  for (const key of "abc") await objects.at(key).work();
  await pass(seconds(1));
  await objects.cancel("a", "run");
  await pass(minutes(1), 2);
  assert.deepEqual(
    requests,
    [..."abc"].flatMap((key) => [`POST /printer/${key}`, `DELETE /printer/${key}`]),
  );
});

test("an interpreter follows its plan", async () => {
  const { object, requests, finish } = await open("Plan");
  const chain = (name: string) => ({ sequence: upTo(2).map((n) => ({ task: `${name}${n}` })) });
  await object.begin({ sequence: [{ task: "first" }, { parallel: [chain("a"), chain("b")] }, { task: "last" }] });
  assert.equal((await finish()).status, "done");
  assert.deepEqual(
    requests,
    ["first", "a0", "b0", "a1", "b1", "last"].map((task) => `POST /tasks/${task}`),
  );
});

test("a run continues as new", async () => {
  const { object, requests, finish } = await open("Laps");
  await object.begin();
  const { result, steps } = await finish();
  assert.deepEqual([result, steps.length, requests], [10, 2, upTo(10).map((lap) => `POST /laps/${lap + 1}`)]);
});

test("an approval is paid, rejected or times out", async () => {
  for (const [decision, end] of [
    [true, "paid"],
    [false, "rejected"],
    [undefined, "timed out"],
  ] as const) {
    const { object, requests, pass, finish } = await open("Expense");
    await object.submit();
    await pass(hours(23));
    if (decision !== undefined) await object.decide(decision);
    assert.deepEqual([(await finish()).result, requests], [end, decision ? ["POST /pay"] : []]);
  }
});

test("an approval that comes during a reminder reaches the helper", async () => {
  const { object, requests, answers, finish } = await open("Expense");
  answers["POST /remind"] = async () => assert.ok(await object.decide(true));
  await object.submitReminding();
  assert.deepEqual([(await finish()).result, requests], ["approved", ["POST /remind"]]);
});

test("a schedule keeps its local time for half a year", async () => {
  const { object, answers, pass } = await open("Schedule");
  const times: string[] = [];
  answers["POST /reports"] = (request) => void times.push((request.json() as { at: string }).at);
  await object.begin("0 9 * * *", "Europe/Berlin");
  await pass(days(1), 181);
  assert.deepEqual(
    [times.length, times[0], times.at(-1)],
    [181, "2030-01-01T08:00:00.000Z", "2030-06-30T07:00:00.000Z"],
  );
});

test("a parent gets its children's results and failures", async () => {
  const { object, pass, finish } = await open("Family");
  await object.begin(["ada", "nobody", "bob"]);
  await pass(seconds(1));
  assert.deepEqual((await finish()).result, ["hello ada", "invalid", "hello bob"]);
});

test("a job is polled 300 times", async () => {
  const { object, requests, answers, finish } = await open("Poll");
  answers["GET /job"] = () => ({ status: 200, body: { ready: requests.length === 300 } });
  await object.begin();
  assert.deepEqual([(await finish()).result, requests.length], ["ready", 300]);
});

test("a subscription is charged for ten years, and ends when the customer leaves", async () => {
  const { object, requests, pass, finish } = await open("Subscription");
  await object.join();
  await pass(days(30), 119);
  assert.ok(await object.leave());
  assert.deepEqual([(await finish()).result, requests.length, requests.at(-1)], [120, 241, "POST /goodbye"]);
});

test("a subscriber who has left is not charged again", async () => {
  for (const months of [0, 1, 3]) {
    const { object, requests, pass, finish } = await open("Subscription");
    await object.joinWithTrial();
    await pass(days(30), months);
    assert.ok(await object.leave());
    assert.deepEqual([(await finish()).result, requests.length], [months, months]);
  }
});

for (const form of ["block", "helper", "method"] as const) {
  test(`a job that is cancelled during its work cleans up in a finally ${form}`, async () => {
    const { object, requests, answers, finish } = await open("Job");
    answers["POST /work"] = async () => assert.ok(await object.stop());
    await object.begin(form);
    const { status } = await finish();
    assert.deepEqual([status, requests], ["cancelled", ["POST /machine", "POST /work", "DELETE /machine"]]);
  });
}

test("a cancelled order is not shipped, although it has caught a refusal before", async () => {
  const { object, requests, answers, finish } = await open("Job");
  answers["GET /coupon"] = () => ({ status: 404 });
  answers["POST /work"] = async () => assert.ok(await object.stop());
  await object.order();
  assert.deepEqual([(await finish()).status, requests], ["cancelled", ["GET /coupon", "POST /work"]]);
});

test("a cancellation stops the retries of a request, and not those of the clean-up", async () => {
  const { object, requests, answers, pass, finish } = await open("Job");
  answers["POST /work"] = answers["DELETE /machine"] = () => ({ status: 429 });
  await object.begin("block");
  await pass(minutes(1));
  requests.length = 0;
  assert.ok(await object.stop());
  await pass(minutes(1));
  delete answers["DELETE /machine"];
  assert.deepEqual([(await finish()).status, [...new Set(requests)]], ["cancelled", ["DELETE /machine"]]);
});

test("a call is not sent after its deadline", async () => {
  const { objects, object, requests, answers, pass, finish } = await open("Booking");
  answers["POST /charge"] = () => ({ status: 429 });
  await object.book();
  await pass(minutes(2), 3);
  delete answers["POST /charge"];
  await pass(hours(1));
  assert.deepEqual([(await finish()).result, requests.at(-1), objects.outbox()], ["gave up", "DELETE /seat", []]);
});
