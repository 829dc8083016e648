import assert from "node:assert/strict";
import { test } from "node:test";
import { hours } from "raftkv-plugin";

import type Shape from "./shapes.js";
import { stage } from "./stage.js";

async function open() {
  const staged = await stage<Shape>("tests/shapes.ts", "Shape", {
    "POST /refused": () => ({ status: 400 }),
    "POST /busy": () => ({ status: 429 }),
  });
  const sent = () => staged.requests.map((line) => line.slice("POST /".length)).filter((name) => name !== "busy");
  return { ...staged, sent: () => sent().join(" ") };
}

for (const [shape, sent, end] of [
  ["pages", "hold", "cancelled"],
  ["limit", "hold release", "cancelled"],
  ["ownLimit", "hold", "cancelled"],
  ["ignoring", "hold release", "done"],
  ["workers", "hold release release release release", "cancelled"],
  ["generator", "hold release", "cancelled"],
  ["recursion", "hold", "cancelled"],
  ["recursingCallback", "refused hold", "cleanup_interrupted"],
  ["backOff", "hold", "cleanup_interrupted"],
  ["undoing", "refused hold release", "http_error"],
  ["handled", "hold release", "cancelled"],
  ["undoingCallback", "refused hold release", "http_error"],
  ["refund", "refused hold release", "cancelled"],
  ["fallback", "hold", "cleanup_interrupted"],
  ["earlier", "hold release", "cancelled"],
] as const) {
  test(`only clean-up goes on after two cancellations: ${shape}`, async () => {
    const { objects, object, answers, pass, ...staged } = await open();
    answers["POST /hold"] = async () => void (await object.stop());
    await object.begin(shape);
    await pass(1000);
    await object.stop();
    await pass(hours(1), 4);
    const run = await objects.run("a", "run");
    assert.deepEqual([staged.sent(), run?.error?.name ?? run?.status], [sent, end]);
  });
}

test("a request, a child and a sleep are cancelled alone", async () => {
  const { objects, object, pass, sent } = await open();
  await object.begin("alone");
  await pass(hours(1), 3);
  const { result } = (await objects.run("a", "run")) ?? {};
  assert.deepEqual([result, sent()], ["step_cancelled,child_cancelled,step_cancelled", "release send"]);
});

test("a restart in a helper ends the loop, skips its catch and runs its finally", async () => {
  const { object, finish, sent } = await open();
  await object.bill();
  assert.deepEqual([(await finish()).status, sent()], ["done", "charge0 charge1 release charge2 charge3 release release"]);
});

test("a restart takes its state after the running handlers", async () => {
  const { object, finish } = await open();
  await object.count();
  await object.add(5);
  assert.equal((await finish()).result, 5);
});
