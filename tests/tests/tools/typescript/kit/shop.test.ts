import assert from "node:assert/strict";
import { test } from "node:test";
import { minutes } from "raftkv-plugin";
import { type SwitchError, testObjects } from "raftkv-plugin/testing";

import type Shop from "./shop.js";

const SHOP = "tests/shop.ts";
/** The shop with a gradual step from euros to whole cents. */
const CENTS = "tests/cents.ts";

test("calls have types, errors, a caller and a configuration", async () => {
  const shops = await testObjects<Shop>(SHOP, { config: "eur" });
  const shop = shops.at("a");
  assert.deepEqual(await Promise.all([shop.stock(0, 1, 2), shop.price(0), shop.price(1)]), [null, 2, null]);
  await assert.rejects(shop.sell(7), { name: "CallError", code: "sold_out", status: 409, message: "no item 7" });
  // @ts-expect-error An item is a number.
  await assert.rejects(shop.price("one"), { code: "invalid_argument" });
  await assert.rejects(shop.price(NaN), /JSON cannot hold NaN, at "item"/);
  const exact = [-9007199254740993n, '"9007199254740993', 0.12345678901234568];
  assert.deepEqual(await shop.echo(exact), exact);
  assert.equal(await shops.at("b", { caller: "ada" }).who(), "b ada eur");
  await shops.setConfig("usd");
  await assert.rejects(shops.setConfig("x".repeat(4097)), /at most 4096/);
  await assert.rejects(shops.setConfig("gold"), { name: "SwitchError" });
  assert.equal(await shop.who(), "a undefined usd");
  assert.equal(await (await testObjects<Shop>(SHOP)).state("a"), undefined);
  await assert.rejects(shops.at("").who(), { code: "invalid_argument", status: 400 });
  await assert.rejects(shops.runFor(-1), RangeError);
  await assert.rejects(shops.rollback(), /no previous version/);
  await assert.rejects(testObjects("tests/none.ts"), /none.ts: No such file/);
  await assert.rejects(testObjects("package.json"), /nor a module with objects/);
});

test("a timer fires at its time, and its failure is reported", async () => {
  const time = new Date("2031-05-01T00:00:00Z");
  const shops = await testObjects<Shop>(SHOP, { time });
  await shops.at("a").stock(0, 1, 2);
  assert.deepEqual(await shops.at("a").order(0), time);
  await shops.runFor(minutes(5) - 1);
  assert.deepEqual(shops.logs(), [{ level: "warn", text: "ordered 0" }]);
  assert.equal(shops.events().at(-1)?.event.at, time.toISOString());
  assert.deepEqual(await shops.state("a"), {
    fields: { sales: 0 },
    tables: { prices: [[0, 2]] },
    timers: { sale: { due: "2031-05-01T00:05:00Z", method: "sell", arguments: { item: 0 } } },
  });
  await shops.runFor(1);
  assert.deepEqual(shops.events(), [{ key: "a", event: { type: "sold", at: shops.now() } }]);
  await shops.at("a").order(0);
  await assert.rejects(shops.runFor(minutes(6)), /a timer failed: .*"sale".*no item 0/);
  assert.deepEqual(shops.now(), new Date("2031-05-01T00:11:00Z"));
});

test("a growing call gets a warning before it runs out of fuel", async () => {
  const shops = await testObjects<Shop>(SHOP, { fuel: 5_000_000 });
  for (const method of ["think", "work"] as const) {
    let calls = 0;
    const grow = async (): Promise<void> => {
      for (;;) await shops.at("a")[method](Math.round(100 * 1.5 ** calls++));
    };
    const message = new RegExp(`method ${method}: .* --fuel 20000000`);
    await assert.rejects(grow, { code: "plugin_error", fault: "out_of_fuel", message });
    const warnings = shops.warnings();
    assert.ok(warnings.length <= 2 && warnings[0]?.includes(`${method} used more than half`), warnings.join());
    assert.equal(shops.logs().filter(({ text }) => text === "thinking").length, calls);
  }
});

test("a gradual upgrade and its rollback keep every row", async () => {
  for (const finish of [true, false]) {
    const shops = await testObjects<Shop>(SHOP, { config: "eur" });
    for (let from = 0; from < 1500; from += 100) await shops.at("a").stock(from, 100, 1.5);
    const before = await shops.state("a");
    assert.equal(before?.tables["prices"]?.length, 1500);
    const cents = await shops.switchTo<Shop>(CENTS, { finish, config: "cents" });
    assert.equal(/is converted/.test(JSON.stringify(cents.logs())), finish);
    assert.equal(await cents.at("a").price(1499), 150);
    await cents.rollback();
    assert.deepEqual(await shops.state("a"), before);
    assert.equal(await shops.at("a").who(), "a undefined eur");
  }
});

test("a switch with breaks changes nothing unless they are allowed", async () => {
  const shops = await testObjects<Shop>(SHOP);
  await shops.at("a").stock(0, 1, 0.125);
  await assert.rejects(shops.switchTo(CENTS), ({ breaks }: SwitchError) => /down/.test(breaks.join()));
  await assert.rejects(shops.switchTo("src/index.ts"), ({ breaks }: SwitchError) => /stock/.test(breaks.join()));
  await assert.rejects(shops.switchTo(CENTS, { memoryBytes: 1, allowBreaking: true }), /no instance/);
  assert.equal(await shops.at("a").price(0), 0.125);
  await shops.switchTo(CENTS, { allowBreaking: true });
  assert.equal(await shops.at("a").price(0), 13);
});
