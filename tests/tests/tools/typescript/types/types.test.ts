import assert from "node:assert/strict";
import { test } from "node:test";
import { testObjects } from "raftkv-plugin/testing";

import type Cart from "../src/index.js";
import type { Inventory } from "../src/shelf.js";

test("each type has its own methods, events and state", async () => {
  const carts = await testObjects<Cart>("2.wasm");
  const stock = carts.of<Inventory>("Stock");
  await carts.at("a/b").greet();
  assert.equal(await stock.state("a/b"), undefined);
  await stock.at("a/b").reserve("ada");
  await assert.rejects(stock.at("a/b").reserve("bob"), { code: "sold_out" });
  assert.deepEqual(stock.of<Cart>("Cart").events(), [{ key: "a/b", event: { at: carts.now().toISOString() } }]);
  assert.deepEqual(stock.events(), [{ key: "a/b", event: { at: carts.now() } }]);
  await carts.at("a/b").remove();
  assert.deepEqual((await stock.state("a/b"))?.tables, { held: [["ada", true]], prices: [] });
  assert.throws(() => carts.of("Inventory"), /the types are Cart, Stock, Order/);
});

test("a failed or refused transaction changes nothing, and emits nothing", async () => {
  const [carts, other] = [await testObjects<Cart>("2.wasm"), await testObjects<Cart>("2.wasm")];
  const stock = carts.of<Inventory>("Stock");
  const reserve = (...keys: string[]) => carts.transact((tx) => keys.map((key) => tx.object(stock, key).reserve(key)));
  const greet = (second: typeof carts) =>
    carts.transact((tx) => [tx.object(carts, "a").greet(), tx.object(second, "b").greet()]);
  await assert.rejects(reserve("a", "b", "b"), { code: "sold_out", call: 2 });
  await assert.rejects(reserve("a", ""), /must not be empty/);
  await assert.rejects(reserve(...Array.from({ length: 129 }, (_, n) => `${n}`)), /129 calls/);
  await assert.rejects(greet(other), /call 1 is for another keyspace/);
  await assert.rejects(greet(carts.asUser("ada")), /call 1 is an end user's/);
  // @ts-expect-error This call is not the transaction's.
  const outside = carts.transact(() => [carts.at("a").greet()]);
  await assert.rejects(outside, /tx.object/);
  assert.deepEqual([await stock.state("a"), stock.events(), carts.events()], [undefined, [], []]);
  await reserve("a", "b");
  assert.equal(stock.events().length, 2);
});

test("rows and timers sleep after a rollback during a gradual step, and resume", async () => {
  const carts = await testObjects<Cart>("2.wasm");
  const [cart, stock] = [carts.at("tea"), carts.of<Inventory>("Stock").at("tea")];
  await Promise.all([cart.fill(3, 1), stock.fill(3, 2), cart.remind(1000), stock.remind(1000)]);
  await carts.switchTo("3.wasm", { finish: false, allowBreaking: true });
  await stock.fill(1, 500);
  assert.deepEqual(await stock.totals(), [500, 900, 0]);

  await assert.rejects(carts.switchTo("1.wasm"), /the type Stock is removed/);
  await carts.switchTo("1.wasm", { allowBreaking: true });
  await carts.runFor(2000);
  assert.deepEqual(await cart.totals(), [1, 3, 1]);
  await assert.rejects(stock.totals(), { code: "unknown_method" });

  await carts.rollback({ allowBreaking: true });
  await carts.runFor(1);
  assert.deepEqual(await cart.totals(), [10, 30, 1]);
  assert.deepEqual(await stock.totals(), [500, 900, 1]);
});
