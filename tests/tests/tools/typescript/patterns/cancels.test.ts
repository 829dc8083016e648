import assert from "node:assert/strict";
import { test } from "node:test";

import { stage } from "./stage.js";
import type Job from "./cancels.js";

const open = () => stage<Job>("tests/cancels.ts", "Job", { "POST /slow": () => ({ status: 429 }) });

for (const how of ["any", "race", "void"])
  test(`a cancellation is not spent on a request that nothing awaits: ${how}`, async () => {
    const { objects, object, requests, finish } = await open();
    await object.begin(how);
    await objects.deliver();
    await objects.cancel("a", "run");
    await objects.deliver();
    objects.onKeyspace("bills", () => new Uint8Array());
    assert.deepEqual([(await finish()).status, requests.includes("POST /ship")], ["cancelled", false]);
  });

test("a run that a cancellation cannot reach says so", async () => {
  const { objects, object } = await open();
  await object.begin("handler");
  await objects.cancel("a", "run");
  await assert.rejects(objects.deliver(), /wf\.until/);
});

test("a run ends after its handlers", async () => {
  const { object, requests, finish } = await open();
  await object.leave();
  assert.deepEqual([(await finish()).status, requests], ["done", ["POST /refund", "POST /mail"]]);
});
