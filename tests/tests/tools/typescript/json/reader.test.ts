import assert from "node:assert/strict";
import { test } from "node:test";
import { testObjects } from "raftkv-plugin/testing";

import type Reader from "../src/index.js";
import { parse } from "../target/sdk/testing/values.js";

// The fuel of `default` and of older keyspaces is the lowest default.
const start = () => testObjects<Reader>(undefined, { fuel: 100_000_000 });

/** The longest array of these items within so many KiB, less some room for names and headers. */
function list(item: (place: number) => string, kib: number): [json: string, length: number] {
  const items: string[] = [];
  for (let bytes = 500; bytes < kib * 1024; bytes += Buffer.byteLength(items.at(-1) ?? "") + 1)
    items.push(item(items.length));
  return [`[${items.join(",")}]`, items.length];
}

const id = (place: number): string => String(820_982_911_946_154_508n + BigInt(place));
const order = (key: string): string => `{"id":${key},"name":"Zoë \\"${key.slice(-4)}\\"","price":19.99,"paid":true}`;
const USUAL: Record<string, (place: number) => string> = {
  "small ids": (place) => order(String(10_000_000_000 + place)),
  "64-bit ids": (place) => order(id(place)),
  "only ids": id,
  fractions: (place) => String(Math.sin(place)),
};

for (const [name, item] of Object.entries(USUAL)) {
  test(`256 KiB with ${name} are read with the default fuel`, async () => {
    const [objects, [body, length]] = [await start(), list(item, 256)];
    const reader = objects.at("a");
    assert.equal(await objects.webhook("a", "hook", { body }), length);
    assert.equal(await reader.take(parse(body)), length);
    if (body.startsWith("[{")) assert.equal(await reader.orders(parse(body) as never), length);
    objects.onHttp("api", () => ({ status: 200, body: `\uFEFF${body}` }));
    await reader.fetch();
    await reader.begin();
    assert.equal((await objects.finish("a", "run")).result, length);
    assert.equal(await reader.answer(), length);
    await assert.rejects(objects.webhook("a", "hook", { body: body.slice(0, -1) }), { status: 400 });
  });
}

test("a step's argument has all the floats that fit 256 KiB, with the fuel of a new keyspace", async () => {
  for (const item of [(place: number) => String(Math.sin(place)), () => "0.5"]) {
    const [objects, [json, length]] = [await testObjects<Reader>(), list(item, 256)];
    await objects.at("a").relay(JSON.parse(json) as number[]);
    assert.equal((await objects.finish("a", "run")).result, length);
  }
});

test("a step that runs out of fuel is named with its key", async () => {
  const objects = await start();
  await objects.at("a").stall();
  const message = /step 1, a call of "spin", failed at "b": .*100000000 units of fuel/;
  await assert.rejects(objects.finish("a", "run"), { code: "held", message });
});

test("64-bit ids are stored and returned exactly, with the default fuel", async () => {
  const [reader, value] = [(await start()).at("a"), parse(list((place) => order(id(place)), 128)[0])];
  await reader.keep(value);
  assert.deepEqual(await reader.get(), value);
});

test("any 8 KiB are read or refused with the default fuel", async () => {
  const reader = (await start()).at("a");
  const nested = "[".repeat(90) + "]".repeat(90);
  for (const item of ["0", "{}", nested, "9".repeat(1000)]) {
    const value = parse(list(() => item, 8)[0]) as unknown[];
    await reader.keep(value);
    await assert.rejects(reader.numbers([...value, ""] as never), { status: 400 });
    await assert.rejects(reader.take([...value, "\ud800"]), { status: 400 });
  }
});

test("deep nesting is read or refused", async () => {
  const objects = await start();
  const nested = (depth: number): string => "[".repeat(depth) + "]".repeat(depth);
  assert.equal(await objects.at("a").take(JSON.parse(nested(150))), 1);
  await assert.rejects(objects.at("a").take(JSON.parse(nested(1000))), { status: 400, message: /nested too deeply/ });
  assert.equal(await objects.webhook("a", "hook", { body: nested(5000) }), 1);
  await assert.rejects(objects.webhook("a", "hook", { body: nested(30_000) }), { status: 400 });
});

test("the parser agrees with that of Node.js", async () => {
  const objects = await start();
  const marked = (_: string, value: unknown): unknown =>
    typeof value === "bigint" ? `${value}n` : typeof value === "number" ? `${value} ${1 / value > 0}` : value;
  const compare = async (body: string): Promise<void> => {
    let expected = "400";
    try {
      JSON.parse(body);
      expected = JSON.stringify(parse(body), marked);
    } catch {
      // It is no JSON.
    }
    const refused = (error: unknown): string => String((error as { status: number }).status);
    assert.equal(await objects.webhook("a", "show", { body }).catch(refused), expected, body.slice(0, 300));
  };
  const texts = String.raw`0 -0 -0.0 01 - 1. .5 1.e1 1e 1e+ +1 1E-2 1e999 -1e999 5e-324 0.1234567890123456789012345 1.0
    123456789012345.6 tru nulll [] {} [,] [1,] [1}] {"a":1,} {"a"} {a:1} {"a":1] [[] "" " "\" "\x" "\u12" "\u+123"
    "\ud83d\ude00" "\ud83d" "\ude00\ud83dx" "é😀한\u0000\b\f\n\r\t\/" {"b":1,"2":2,"1":3,"b":4,"":5,"01":6}
    {"__proto__":{"a":1}} {"Ã©":1,"é":2,"\u00e9":3} [{"a":[{},[1,[2]],3]},4] 1,2 []]`.split(/\s+/);
  for (const text of [...texts, "", " ", '"\t"', '\t[ 1 ,\r\n{ "a" : 2 , "b" : [ ] } ] ', "\f1"]) await compare(text);

  const integers: bigint[] = [];
  for (let bits = 52n; bits <= 72n; bits++) {
    for (let place = 0n; place < 6n; place++) {
      const near = (1n << bits) + ((place * 0x9e3779b97f4a7c15n) % (1n << bits));
      const written = BigInt(Number(near).toLocaleString("en", { useGrouping: false }));
      for (const unit of [1n, 10n, 100n, 1000n, 10_000n])
        for (const step of [-1n, 0n, 1n]) integers.push((written / unit + step) * unit, -near - step);
    }
  }
  for (let digits = 15n; digits <= 23n; digits++) integers.push(10n ** digits - 1n, 10n ** digits, 9n * 10n ** digits);
  while (integers.length > 0) await compare(`[${integers.splice(0, 500).join(",")}]`);
});
