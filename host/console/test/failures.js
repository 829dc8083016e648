/** Nodes that are killed. */

import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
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
    await sees(page.getByRole("group", { name: "Operations a second" }), "idle");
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
}
