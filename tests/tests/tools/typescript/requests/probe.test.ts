import assert from "node:assert/strict";
import { test } from "node:test";
import { testObjects } from "raftkv-plugin/testing";

import type Probe from "../src/index.js";

test("a request gives up as on a node", async () => {
  for (const [status, kind] of [[429, "refused"] as const, [500, "unknown"] as const]) {
    const [probes, keys] = [await testObjects<Probe>(), [] as unknown[]];
    probes.onHttp("api", ({ path, headers }) => {
      if (path.endsWith("callback")) keys.push(headers["idempotency-key"]);
      return { status, body: "why" };
    });
    await probes.at("a").ask(status);
    for (let round = 0; round < 4; round++) await probes.deliver();
    assert.deepEqual(await probes.at("a").noted(), [`${kind} why`, `${kind} why`]);
    assert.deepEqual(keys, [`own-${status}`, `own-${status}`]);
  }
});

test("a forced cancellation ends the run's requests", async () => {
  const probes = await testObjects<Probe>();
  probes.onHttp("api", () => ({ status: 503 }));
  for (const name of ["kept", "ended"]) await probes.at("a").insist(name);
  await probes.cancel("a", "ended", { force: true });
  await probes.deliver();
  assert.equal(probes.outbox().length, 1);
});
