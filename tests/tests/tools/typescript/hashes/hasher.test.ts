import assert from "node:assert/strict";
import { createHash, createHmac } from "node:crypto";
import { test } from "node:test";
import { testObjects } from "raftkv-plugin/testing";

import type Hasher from "../src/index.js";

// The fuel of `default` and of older keyspaces is the lowest default.
const start = async () => (await testObjects<Hasher>(undefined, { fuel: 100_000_000 })).at("a");
/** They lie around the ends of blocks, where the padding changes and a key is hashed first. */
const LENGTHS = [0, 1, 55, 56, 64, 65, 111, 112, 128, 129, 1000];

test("digests and HMACs are those of Node.js", async () => {
  const hasher = await start();
  for (const algorithm of ["SHA-1", "SHA-256", "SHA-384", "SHA-512"]) {
    for (const length of LENGTHS) {
      const [key, text] = ["k".repeat(length), length === 1 ? "Zoë 🙂" : "t".repeat(length)];
      const expected = [createHash(algorithm), createHmac(algorithm, key)].map((one) => one.update(text).digest("hex"));
      assert.deepEqual(await hasher.direct(algorithm, key, text), expected);
      await hasher.standard(algorithm, key, text);
      assert.deepEqual(await hasher.last(), key ? [...expected, "true", "false", "false"] : ["DataError"]);
    }
  }
});

test("another algorithm is refused", async () => {
  const hasher = await start();
  await assert.rejects(async () => hasher.direct("MD5", "", ""), /@noble\/hashes/);
  await hasher.standard("MD5", "key", "");
  assert.deepEqual(await hasher.last(), ["NotSupportedError"]);
});

test("SHA-256 of 1 MiB fits the default fuel", async () => {
  const hasher = await start();
  assert.equal(await hasher.zeros(1 << 20), createHash("sha256").update(Buffer.alloc(1 << 20)).digest("hex"));
});
