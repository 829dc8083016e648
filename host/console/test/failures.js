/** Nodes that are killed. */

import assert from "node:assert/strict";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { echoModule } from "./echo.js";
import { button, cluster, go, region, row, screenshot, sees, until, visit } from "./support.js";

export function failureTests() {
  test("an endpoint that only one node has is named", async (t) => {
    const health = region(await visit(t, "overview"), "Health");
    const file = join(cluster.folder, "data/node2/conf.d/endpoints.toml");
    mkdirSync(dirname(file));
    writeFileSync(file, "[endpoints.sandbox]\nurl = 'https://sandbox.invalid'");
    await sees(health, "endpoints.sandbox is on node2, but not on node1 and node3");
    rmSync(file);
    await sees(health, "Healthy");
  });

  test("killed nodes are named with their effect, on another node and on their own page", async (t) => {
    const page = await visit(t, "overview");
    const health = region(page, "Health");
    await sees(page.getByRole("group", { name: "Requests a second" }), "idle");
    await sees(health, "Healthy");
    const own = await visit(t, "keyspaces/default/events", { node: 3 });
    await sees(own, /^live$/);

    await cluster.kill(3);
    await sees(health, "node3 is down");
    await sees(health, "node1 and node2 cannot reach node3");
    await sees(health, "Degraded");
    await row(region(page, "Nodes"), /node3\s*down/).waitFor();
    await screenshot(page, "node-down");
    await sees(own, `http://${cluster.addresses[0]}/console/`);
    await screenshot(own, "own-node-down");
    await until("a write without node3", async () => (await cluster.ask("PUT /kv/meanwhile", "v")).ok);
    await go(page, "Keyspaces");
    await page.getByRole("link", { name: "default" }).click();
    await page.getByLabel("Prefix").fill("meanwhile");
    await button(page, "Search").click();
    await button(page, "meanwhile").waitFor();

    await cluster.launch(3);
    await row(own, "meanwhile").first().waitFor();
    await sees(own.getByRole("complementary"), "Healthy");
  });

  test("around the restart of a node", async (t) => {
    for (const version of ["1.0.0", "1.1.0"])
      await cluster.json("POST /admin/plugin", echoModule(version, { plugin: "pair" }));
    await cluster.json("POST /admin/keyspace", { keyspace: "pair", plugin: "pair", version: "1.0.0", shards: 2 });
    t.after(() => cluster.cli("keyspace delete pair --force"));
    const put = (key) => until(`a write of ${key}`, async () => (await cluster.ask(`PUT /kv/feed/${key}`, "v")).ok);
    const own = await visit(t, "overview", { node: 3 });
    const events = await visit(t, "keyspaces/default/events?prefix=feed/", { node: 3 });
    await sees(region(own, "Health"), "Healthy");
    await sees(events, /^live$/);
    await put("first");
    await row(events, "first").waitFor();
    await cluster.kill(3);

    await t.test("its own overview claims no health, and another names the risk", async (t) => {
      await sees(own.getByRole("complementary"), "No contact");
      assert.equal(await region(own, "Health").getByRole("heading").innerText(), "No contact");
      await screenshot(own, "no-contact");
      await sees(region(await visit(t, "overview"), "Health"), "The loss of one more node can stop the cluster");
    });

    await t.test("an activation warns of a waiting merge, whose reason then names the switch", async (t) => {
      const merge = JSON.stringify({ sources: ["pair.1", "pair.0"], target: "pair.0" });
      await until(
        "the merge to begin",
        async () => (await cluster.ask("POST /admin/shard/merge?timeout=1ms", merge)).ok,
      );
      const page = await visit(t, "plugins/pair");
      await button(page, "Activate…").click();
      await sees(page.getByRole("dialog"), "This change can roll that merge back");
      await screenshot(page, "merge-warning");
      await button(page, "Cancel").click();
      // With both shards, the merge may not look between their switches.
      await cluster.json("POST /ks/pair/admin/plugin/pair/activate", { version: "1.1.0", shards: ["pair.0"] });
      await go(page, "Operations");
      await sees(row(page, /merge pair.*rolled back/), "an activation or a rollback switched a shard");
    });

    await button(region(events, /^Events/), "Try again").click();
    await put("second");
    await cluster.launch(3);
    await cluster.whole();

    await t.test("its list of events loses none to Try again, Stop or Without values", async () => {
      await row(events, "second").first().waitFor();
      await button(events, "Stop").click();
      await put("third");
      await button(events, "Follow").click();
      await events.getByLabel("Without values").check();
      await put("fourth");
      await row(events, "fourth").waitFor();
      const keys = await events.locator("tbody .key").allInnerTexts();
      assert.deepEqual([...new Set(keys)].sort(), ["feed/first", "feed/fourth", "feed/second", "feed/third"]);
    });
  });
}
