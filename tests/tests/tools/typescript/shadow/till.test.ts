import assert from "node:assert/strict";
import { test } from "node:test";
import { testObjects } from "raftkv-plugin/testing";

import type Till from "../src/index.js";

for (const method of ["add", "deposit", "announce", "ring", "report", "settle"]) {
  test(`the example of ${method} fails only on the wrong version`, async () => {
    const right = await (await testObjects<Till>("0.1.0.wasm")).replay(`${method}.record`);
    assert.ok(right.passes, right.report);
    const edited = await (await testObjects<Till>("0.1.1.wasm")).replay(`${method}.record`);
    assert.ok(edited.passes, edited.report);
    const wrong = await (await testObjects<Till>("0.2.0.wasm")).replay(`${method}.record`);
    assert.ok(!wrong.passes, wrong.report);
  });
}
