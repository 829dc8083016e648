/** Sizes, old faults and a node's figures. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { echoModule, stuckModule } from "./echo.js";
import { cluster, go, region, row, screenshot, sees, until, visit } from "./support.js";

export function figureTests() {
  test("a keyspace and its only shard have one size, and its creation names the user", async (t) => {
    await cluster.json("POST /admin/keyspace", { keyspace: "sized" });
    t.after(() => cluster.cli("keyspace delete sized --force"));
    await cluster.json("PUT /ks/sized/kv/k", "x".repeat(300 << 10));
    const page = await visit(t, "keyspaces");
    await sees(row(page, "sized"), /^300 KiB$/);
    await go(page, "Shards");
    await sees(row(region(page, "All shards"), "sized.0"), /^300 KiB$/);
    await go(page, "Operations");
    await sees(row(page, "sized"), /^root$/);
  });

  test("the root leads to the console, and a node's page has figures from before it was opened", async (t) => {
    const page = await visit(t, "operations");
    await page.locator("h1", { hasText: "Operations" }).waitFor();
    await page.goto(new URL("/", page.url()).href);
    await until("samples", async () => (await cluster.json("GET /admin/node/node2/history")).samples.length > 1);
    await region(page, "Nodes").getByRole("link", { name: "node2" }).click();
    await sees(page.getByRole("group", { name: "CPU" }), /\d %$/);
    await sees(region(page, "Memory"), /\d MiB$/);
    await sees(region(page, "Other nodes"), "Connected 2");
  });

  test("the overview names a timer that keeps failing", async (t) => {
    await cluster.json("POST /admin/plugin", stuckModule());
    await cluster.json("POST /admin/keyspace", { keyspace: "stuck", plugin: "stuck" });
    t.after(() => cluster.cli("keyspace delete stuck --force"));
    assert.equal((await cluster.ask("POST /ks/stuck/apply/a", "arm")).status, 200);
    await until("the warning", async () => /a timer/.test(await cluster.cli("keyspace show stuck")));
    await sees(region(await visit(t, "overview"), "Health"), /stuck has a warning – a timer .* on stuck.0/);
  });

  test("a plugin's fault is a dated warning that fades", async (t) => {
    await cluster.json("POST /admin/plugin", echoModule("1.0.0", { plugin: "flaky", panics: true }));
    await cluster.json("POST /admin/keyspace", { keyspace: "flaky", plugin: "flaky" });
    t.after(() => cluster.cli("keyspace delete flaky --force"));
    assert.equal((await cluster.ask("POST /ks/flaky/objects/a/echo", "{}")).status, 500);
    const page = await visit(t, "overview");
    const health = region(page, "Health");
    await sees(health, /fails in flaky – Last at .*\d\d:\d\d/);
    await sees(health, "Degraded");

    // The real answer, as it will be after some minutes.
    let minutes = 2;
    await page.route("**/admin/activity", async (route) => {
      const later = (name, value) => (/^(uptime|last_fault_age)_ms$/.test(name) ? value + minutes * 60_000 : value);
      await route.fulfill({ json: JSON.parse(await (await route.fetch()).text(), later) });
    });
    await sees(health, "failed in flaky");
    await sees(health, "Healthy");
    await screenshot(page, "old-fault");
    minutes = 11;
    await health.getByRole("link", { name: "flaky" }).waitFor({ state: "detached" });
    await page.unrouteAll({ behavior: "wait" });
  });
}
