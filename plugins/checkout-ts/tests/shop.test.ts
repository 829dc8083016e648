import assert from "node:assert/strict";
import { test } from "node:test";
import { days } from "raftkv-plugin";
import { testObjects } from "raftkv-plugin/testing";

import type Cart from "../src/index.js";
import type { Order } from "../src/order.js";
import type { Stock } from "../src/stock.js";

/** A shop with five teas, of which Ada has ordered these counts. The payment service answers with `status`. */
async function open(status = 200, counts = [1, 2]) {
  const shop = await testObjects<Cart>();
  const requests: string[] = [];
  shop.onHttp("payments", ({ path }) => {
    requests.push(path);
    return { status };
  });
  const tea = shop.of<Stock>("Stock").at("tea");
  await tea.supply(5, 250);
  for (const count of counts) await shop.at("ada").add("tea", count);
  const key = await shop.at("ada").checkout();
  const order = shop.of<Order>("Order").at(key);
  const ship = () => shop.webhook(key, "Order.shipped", { body: JSON.stringify({ order: key, tracking: "Z1" }) });
  /** Delivers all messages, and gives the order's status and the teas that are left. */
  const settle = async () => {
    await shop.deliver();
    assert.deepEqual(shop.deadLetters(), []);
    return [(await order.show()).status, (await tea.show()).available];
  };
  return { shop, order, requests, ship, settle };
}

test("a paid order waits for the carrier, whose report counts once", async () => {
  const { order, requests, ship, settle } = await open();
  assert.deepEqual(await settle(), ["paid", 2]);
  await ship();
  assert.deepEqual(await settle(), ["shipped", 2]);
  await ship();
  assert.deepEqual((await order.show()).history, ["reserving", "charging", "paid", "shipped"]);
  assert.deepEqual(requests, ["/charges"]);
});

test("a declined charge releases the stock", async () => {
  const { ship, settle } = await open(402);
  assert.deepEqual(await settle(), ["declined", 5]);
  await assert.rejects(ship(), { code: "conflict" });
});

test("an order that is partly sold out holds nothing, and is not charged", async () => {
  const { requests, settle } = await open(200, [3, 3]);
  assert.deepEqual(await settle(), ["sold_out", 5]);
  assert.deepEqual(requests, []);
});

test("an order that is not shipped in two weeks is refunded", async () => {
  const { shop, requests, settle } = await open();
  await settle();
  await shop.runFor(days(14));
  assert.deepEqual(await settle(), ["overdue", 5]);
  assert.deepEqual(requests, ["/charges", "/refunds"]);
});

test("a charge with an unknown outcome fails the run, and keeps the stock", async () => {
  const { shop, settle } = await open(503);
  await settle();
  await shop.runFor(days(1));
  assert.deepEqual(await settle(), ["charging", 2]);
  assert.equal((await shop.of<Order>("Order").run("ada-1", "checkout"))?.status, "failed");
});

test("a cancellation waits for a charge that is being retried, and then refunds it", async () => {
  const { shop, order, settle } = await open(503);
  await settle();
  await order.cancel();
  await settle();
  shop.onHttp("payments", () => ({ status: 200 }));
  assert.deepEqual(await settle(), ["cancelled", 5]);
});

test("a cancellation at any moment gives back the stock and the money", async () => {
  for (const status of [200, 402]) {
    const steps = await (await open(status)).shop.deliver();
    for (let step = 1; step < steps; step++) {
      const { shop, order, requests, settle } = await open(status);
      await shop.deliver(step);
      await order.cancel();
      assert.match((await settle()).join(), /^(cancelled|declined),5$/);
      assert.equal(requests.includes("/refunds"), status === 200 && requests.includes("/charges"));
    }
  }
});

test("a shipment that races with a cancellation is either refused or not refunded", async () => {
  for (let steps = 0; steps < 8; steps++) {
    const { shop, order, requests, ship, settle } = await open();
    await settle();
    await order.cancel();
    await shop.deliver(steps);
    const isAccepted = await ship().then(() => true, () => false);
    assert.deepEqual(await settle(), isAccepted ? ["shipped", 2] : ["cancelled", 5]);
    assert.equal(requests.includes("/refunds"), !isAccepted);
  }
});
