import assert from "node:assert/strict";
import { test } from "node:test";
import { hours } from "raftkv-plugin";
import { testObjects } from "raftkv-plugin/testing";

import type Tab from "../src/index.js";

async function open() {
  const tabs = await testObjects<Tab>("tab.wasm");
  const tab = tabs.at("t");
  await tab.open();
  const outcome = async (question: string) => {
    const run = await tabs.run("t", question);
    return run?.result ?? run?.error?.name ?? run?.status;
  };
  return { tabs, tab, outcome };
}

test("a handler's result, refusal or unfit value reaches its question, and the run goes on", async () => {
  const { tab, outcome } = await open();
  for (let round = 1; round <= 20; round++) {
    assert.equal(await outcome(await tab.ask("add", 2)), 3 * round - 1);
    assert.equal(await outcome(await tab.ask("add", -1)), "invalid");
    assert.equal(await outcome(await tab.ask("odd", 0)), "internal");
    await tab.tell("add", 1);
  }
});

test("a restart neither loses nor repeats a question", async () => {
  const { tabs, tab, outcome } = await open();
  const [later, close] = [await tab.ask("later", 0), await tab.ask("close", 1)];
  const added = await tab.askMany("add", 3);
  assert.deepEqual([await outcome(later), await outcome(close)], ["running", "done"]);
  await tabs.runFor(hours(2));
  assert.deepEqual(await Promise.all([later, ...added].map(outcome)), [3, 1, 2, 3]);
  assert.equal(await outcome(await tab.ask("add", 1)), 4);
});

test("an open question says that its run is held or has ended", async () => {
  const { tabs, tab, outcome } = await open();
  const [unheard, slip] = [await tab.ask("typo", 0), await tab.ask("slip", 0)];
  assert.equal(await outcome(slip), "held");
  await tabs.cancel("t", "r", { force: true });
  assert.deepEqual([await outcome(unheard), await outcome(slip)], ["unanswered", "unanswered"]);
  await assert.rejects(tab.ask("add", 1), { code: "run_ended" });
});

test("a handler's refusal of a plain signal holds the run", async () => {
  const { tab, outcome } = await open();
  await tab.tell("add", -1);
  assert.equal(await outcome("r"), "held");
});
