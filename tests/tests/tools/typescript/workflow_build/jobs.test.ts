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

for (const how of ["bug before catch", "bug before finally", "bug in a line"]) {
  test(`a run is held at its line, and undoes nothing: ${how}`, async () => {
    const { jobs, job } = await begin(how);
    await assert.rejects(jobs.deliver(), new RegExp(`at ${faultOf(how)}\\b`));
    await jobs.deliver();
    assert.deepEqual(await job.noted(), ["work"]);
  });
}

test("a TypeError that the workflow handles does not hold it", async () => {
  const { jobs } = await begin("handled");
  assert.equal((await jobs.finish("a", "run")).result, "handled");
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
