import assert from "node:assert/strict";
import { test } from "node:test";
import { testObjects } from "raftkv-plugin/testing";

import type Board from "../src/index.js";

test("players are ordered by their best scores, and equal scores share a place", async () => {
  const boards = await testObjects<Board>();
  const board = boards.at("main");
  for (const [player, score] of Object.entries({ ada: 9, bob: 20, cleo: 9, dan: 1 })) await board.submit(player, score);
  await board.submit("dan", 100);
  await board.submit("bob", 2);
  assert.deepEqual(await board.top(2), [
    { name: "dan", score: 100 },
    { name: "bob", score: 20 },
  ]);
  for (const player of ["ada", "cleo"]) {
    assert.deepEqual(await boards.asUser(player).at("main").mine(), { score: 9, place: 3 });
  }
});

test("an end user can play, and cannot choose a score", async () => {
  const ada = (await testObjects<Board>()).asUser("ada").at("main");
  await assert.rejects(ada.submit("ada", 5000), { code: "forbidden" });
  assert.equal(await ada.mine(), null);
  const score = await ada.play();
  assert.deepEqual(await ada.mine(), { score, place: 1 });
});
