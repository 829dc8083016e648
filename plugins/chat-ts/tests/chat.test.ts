import assert from "node:assert/strict";
import { test } from "node:test";
import { seconds } from "raftkv-plugin";
import { testObjects } from "raftkv-plugin/testing";

import type Room from "../src/index.js";

async function open() {
  const chat = await testObjects<Room>();
  return { chat, ada: chat.asUser("ada", { name: "Ada" }).at("hall"), bob: chat.asUser("bob").at("hall") };
}

test("the history has the latest messages, with their authors", async () => {
  const { ada, bob } = await open();
  await ada.say("one");
  await bob.say("two");
  await ada.say("three");
  await assert.rejects(bob.say(" "), { code: "invalid" });
  const lines = (await bob.history(2)).map(({ from, text }) => `${from.name}: ${text}`);
  assert.deepEqual(lines, ["bob: two", "Ada: three"]);
});

test("a person is present until the heartbeats stop", async () => {
  const { chat, ada, bob } = await open();
  await ada.heartbeat();
  await bob.heartbeat();
  await chat.runFor(seconds(20));
  await ada.heartbeat();
  assert.equal((await ada.present()).length, 2);
  await chat.runFor(seconds(20));
  assert.deepEqual(await ada.present(), [{ id: "ada", name: "Ada" }]);
});

test("only an operator removes a message", async () => {
  const { chat, ada } = await open();
  const number = await ada.say("spam");
  await assert.rejects(ada.remove(number), { code: "forbidden" });
  await chat.at("hall").remove(number);
  assert.deepEqual(await ada.history(), []);
});
