import assert from "node:assert/strict";
import { test } from "node:test";
import { days } from "raftkv-plugin";
import { type MockRequest, testObjects } from "raftkv-plugin/testing";

import type { default as Cart, Order, Stock } from "../src/index.js";

/** A shop with five teas, of which Ada has ordered three. The payment service answers with these statuses. */
async function open(...statuses: number[]) {
  const shop = await testObjects<Cart>();
  const charges: MockRequest[] = [];
  shop.onHttp("payments", (request) => ({ status: statuses[charges.push(request) - 1] ?? 200 }));
  const tea = shop.of<Stock>("Stock").at("tea");
  await tea.supply(5, 250);
  await shop.at("ada").add("tea", 3);
  await shop.at("ada").checkout();
  /** Delivers all messages, and gives an order's status and the teas that are left. */
  const settle = async (order = "ada-1") => {
    await shop.deliver();
    assert.deepEqual(shop.deadLetters(), []);
    return [(await shop.of<Order>("Order").at(order).show()).status, (await tea.show()).available];
  };
  return { shop, tea, charges, settle };
}

test("a charge is retried under one key until it is paid", async () => {
  const { charges, settle } = await open(503);
  assert.deepEqual(await settle(), ["charging", 2]);
  assert.deepEqual(await settle(), ["paid", 2]);
  assert.deepEqual(charges[0]?.json(), { order: "ada-1", amount: 750 });
  assert.equal(new Set(charges.map(({ headers }) => headers["idempotency-key"])).size, 1);
});

test("a declined charge releases the stock", async () => {
  const { settle } = await open(402);
  assert.deepEqual(await settle(), ["declined", 5]);
});

test("a charge with an unknown outcome keeps the stock", async () => {
  const { shop, settle } = await open();
  shop.onHttp("payments", () => ({ status: 503 }));
  await shop.runFor(days(1));
  assert.deepEqual(await settle(), ["unknown", 2]);
});

test("an order that is partly sold out holds nothing, and is not charged", async () => {
  const { shop, charges, settle } = await open();
  for (const count of [1, 3, 1]) await shop.at("bob").add("tea", count);
  assert.deepEqual(await settle(await shop.at("bob").checkout()), ["sold_out", 2]);
  assert.equal(charges.length, 1);
});

test("a client cannot call a handler", async () => {
  const { tea } = await open();
  await assert.rejects(tea.release(1), { code: "unknown_method" });
});
