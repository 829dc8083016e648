import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { testObjects } from "raftkv-plugin/testing";

import type Job from "../src/index.js";

async function begin(how: string) {
  const jobs = await testObjects<Job>("target/jobs.wasm");
  await jobs.at("a").begin(how);
  return { jobs, job: jobs.at("a") };
}

/** The place of the first fault below a case's label. */
function faultOf(how: string): string {
  const lines = readFileSync("src/index.ts", "utf8").split("\n");
  const start = lines.findIndex((line) => line.includes(`case "${how}"`));
  return `src/index.ts:${String(lines.findIndex((line, place) => place > start && line.includes("missing.name")) + 1)}`;
}

for (const how of ["package", "finally", "catch", "then"]) {
  test(`a cancellation does not reject the clean-up in: ${how}`, async () => {
    const { jobs, job } = await begin(how);
    await jobs.cancel("a", "run");
    await jobs.finish("a", "run");
    assert.deepEqual(await job.noted(), ["work", "undo"]);
  });
}

test("a package's fallback is not sent after a cancellation, and the run's error says so", async () => {
  const { jobs, job } = await begin("package's fallback");
  await jobs.cancel("a", "run");
  const { status, error } = await jobs.finish("a", "run");
  assert.deepEqual([status, error?.name, await job.noted()], ["cancelled", "cleanup_interrupted", []]);
});

for (const how of ["bug before catch", "bug before finally", "bug in a line"]) {
  test(`a run is held at its line, and undoes nothing: ${how}`, async () => {
    const { jobs, job } = await begin(how);
    await assert.rejects(jobs.deliver(), new RegExp(`at ${faultOf(how)}\\b`));
    await jobs.deliver();
    assert.deepEqual(await job.noted(), ["work"]);
  });
}

for (const shape of ["rethrow", "swallow", "callback", "settled"]) {
  test(`no slip of any class undoes a step: ${shape}`, async () => {
    const jobs = await testObjects<Job>("target/jobs.wasm");
    const causes = { range: /RangeError/, syntax: /SyntaxError/, library: /no decimal/, schema: /no id/ };
    const ofSteps = { method: /a schema has rejected a value: no id/, path: /cannot be sent/, header: /cannot be sent/ };
    for (const [slip, cause] of Object.entries({ ...causes, ...ofSteps, ...(shape === "rethrow" && { own: /late/ }) })) {
      await jobs.at(slip).slip(slip, shape);
      await assert.rejects(jobs.deliver(), cause);
      await jobs.deliver();
      assert.deepEqual(await jobs.at(slip).noted(), ["work"], slip);
    }
  });
}

test("a handler gets the exceptions that it expects, and an ended run's name can be freed", async () => {
  const jobs = await testObjects<Job>("target/jobs.wasm");
  for (const [slip, shape] of [["syntax", "tested"], ["range", "close"], ["own", "swallow"], ["own", "callback"]] as const) {
    await jobs.at("a").slip(slip, shape);
    await assert.rejects(jobs.at("a").slip(slip, shape), { code: "run_exists" });
    assert.equal((await jobs.finish("a", "run")).status, "done");
  }
  assert.equal((await jobs.at("a").noted()).join(" "), "work undo undo work undo work undo");
  await assert.rejects(jobs.at("a").validate(), { code: "invalid", message: "no id" });
});

test("a TypeError that the workflow handles does not hold it", async () => {
  const { jobs } = await begin("handled");
  assert.equal((await jobs.finish("a", "run")).result, "handled");
});

test("a question's run has the answer of a running one", async () => {
  const { jobs, job } = await begin("asked");
  await job.ask("q1");
  await jobs.deliver();
  assert.equal((await jobs.run("a", "q1"))?.result, "asked");
  await assert.rejects(job.ask("q1"), { code: "run_exists" });
});

test("shields add no microtask", async () => {
  const { jobs } = await begin("ticks");
  assert.equal((await jobs.finish("a", "run")).result, "01c2f34t5");
});

test("a handler and a wait with a timeout declare the types of their signals", async () => {
  const { job } = await begin("sleep");
  await job.tell("size", 1);
  await job.tell("paid", true);
  await assert.rejects(job.tell("size", "large"), /the signal "size" is wrong/);
  await assert.rejects(job.tell("paid", 1), /the signal "paid" is wrong/);
});
