import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { type SwitchError, testObjects } from "raftkv-plugin/testing";

import type Hall from "../src/index.js";

function version(name: string, ...changes: [string, string][]): string {
  const source = changes.reduce((text, [from, to]) => text.replace(from, to), readFileSync("src/index.ts", "utf8"));
  writeFileSync(`tests/${name}.ts`, source);
  return `tests/${name}.ts`;
}

const CENTS = version(
  "cents",
  ["// Version 2: ", ""],
  ["UNIT = 1", "UNIT = 100"],
  [
    "Options = {}",
    `Options = { layout: 2, steps: [{ layout: 2, up() {}, down() {}, pending(work) {
      work.result("quote", (sum: number) => sum * 100, (sum: number) => sum / 100);
      work.unchanged("expire");
    } }] }`,
  ],
);
const REORDERED = version(
  "reordered",
  ["Paid, Sent", "Sent, Paid"],
  ['Left = "l", Right = "r"', 'Right = "l", Left = "r"'],
  [
    "Options = {}",
    `Options = { layout: 2, steps: [{ layout: 2,
      up: (row) => row.table("orders", (order) => order), down: (row) => row.table("orders", (order) => order) }] }`,
  ],
);

test("a value that stands for another member of its enum refuses the switch", async () => {
  const halls = await testObjects<Hall>();
  await halls.at("a").pay();
  const [status, side] = ["Paid was 1 and is now 2", 'Left was "l" and is now "r"'];
  await assert.rejects(halls.switchTo(REORDERED), ({ breaks }: SwitchError) => {
    for (const line of [
      `the stored field status has changed: ${status}`,
      `the stored field counts has changed: ${status}`,
      `the argument status of expire has changed: ${status}`,
      `an event has changed at now: ${status}`,
      `a row of the table orders would be misread at history: ${status}`,
      `a key of the table sides has changed: ${side}`,
      `a stored row of sides has changed at kind: ${side}`,
      `the signal "side" has changed: ${side}`,
    ])
      assert.ok(breaks.join("\n").includes(line), `${line} is not in:\n${breaks.join("\n")}`);
    return true;
  });
});

test("only a value that was read from a row keeps the members of another version", async () => {
  const old = await testObjects<Hall>();
  const halls = await old.switchTo<Hall>(CENTS);
  const ada = { who: "ada", card: "4242" };
  await halls.at("a").book(ada, ["new", "seen", "moved", "edited", "spread", "cloned"]);
  await halls.rollback({ allowBreaking: true });
  await old.at("a").change();
  await old.switchTo(CENTS);
  const [fresh, kept] = [{ who: "bob" }, { who: "bob", card: "4242" }];
  assert.deepEqual(await halls.at("a").all(), {
    ...{ new: fresh, seen: fresh, moved: fresh, best: fresh, list: [fresh, ada] },
    ...{ edited: kept, spread: kept, cloned: kept, loose: { seat: kept } },
  });
});

test("a parent has its child's result in the new unit, and a signal without a value needs no declaration", async () => {
  const halls = await testObjects<Hall>();
  await halls.at("a").place();
  await halls.deliver();
  await halls.switchTo(CENTS);
  await halls.at("a").approve();
  assert.equal((await halls.finish("a", "r")).result, "10 euros");
});
