/** Shards and their operations. */

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  PHONE,
  button,
  carryOut,
  cluster,
  editCluster,
  go,
  region,
  row,
  screenshot,
  sees,
  until,
  visit,
} from "./support.js";

const shard = (name) => cluster.json(`GET /admin/shard/${name}`);

export function shardTests() {
  test("an operator finds the hot shard and splits it", async (t) => {
    const indexes = async () => (await cluster.json("GET /admin/shard")).shards;
    const before = await indexes();
    for (let count = 0; count < 20; count++) await cluster.json("PUT /kv/{hot}", "v");
    const hot = (await indexes()).find((one, place) => one.applied_index >= before[place].applied_index + 20).shard_id;
    // The page's own node gets only a third of it.
    for (let caller = 0; caller < 4; caller++)
      cluster.load(t, (count) => (count % 10 ? [`GET /kv/{hot}`] : [`PUT /kv/cold/${count % 40}`, "v"]), 40);

    const page = await visit(t, "");
    await sees(region(page, "Health"), "Healthy");
    const found = row(region(page, "Busiest shards"), "hot");
    assert.equal(await found.getByRole("link").innerText(), hot);
    for (const node of ["node1", "node2", "node3"]) {
      await row(region(page, "Nodes"), new RegExp(`^${node}up.*\\d ms`)).waitFor();
    }
    await screenshot(page, "overview");
    await go(page, "Shards");
    await row(region(page, "All shards"), /./)
      .first()
      .filter({ hasText: `${hot} hot` })
      .waitFor();
    await screenshot(page, "shards");

    await button(page, `Split ${hot}`).click();
    const dialog = page.getByRole("dialog");
    await dialog.getByLabel("Name of the new shard").fill("no good");
    await button(dialog, "Split").click();
    await dialog.getByRole("alert").waitFor();
    await screenshot(page, "split");
    await dialog.getByLabel("Name of the new shard").fill("..");
    await button(dialog, "Split").and(page.locator("[aria-disabled=true]")).waitFor();
    await dialog.getByLabel("Name of the new shard").fill("half");
    await button(dialog, "Split").click();
    await sees(dialog, /^Done in/);
    await sees(dialog, "Hand half of the slots to the new shard");
    await screenshot(page, "split-done");
    await button(dialog, "Close").click();
    await page.getByRole("link", { name: "half" }).waitFor();
    assert.equal((await shard("half")).keyspace, "default");
    await page.getByRole("link", { name: hot }).click();
    await row(region(page, "Changes"), "done").waitFor();
    await screenshot(page, "shard");
  });

  test("a replica is moved, a leader changed, and a shard merged after a question", async (t) => {
    await cluster.json("POST /admin/shard/shard_0/split", { new_shards: ["shard_0", "guest"] });
    const page = await visit(t, "shards/guest");
    await button(row(page, "node1"), "Move…").click();
    await sees(page, "No node can take this replica");
    await button(page, "Close").click();

    await cluster.json("DELETE /admin/shard/guest/replica/node3?replicas=2");
    await page.reload();
    await sees(page.getByRole("complementary"), "Degraded");
    await button(row(region(page, "Replicas"), "node2"), "Move…").click();
    await carryOut(page, "Move");
    assert.deepEqual((await shard("guest")).replicas.sort(), ["node1", "node3"]);

    await row(region(page, "Replicas"), "node2").waitFor({ state: "detached" });
    await sees(page.locator(".page-head"), "degraded");
    const follower = row(region(page, "Replicas"), "follower");
    const name = await follower.locator("td").first().innerText();
    await button(follower, "Make leader…").click();
    await button(page, "Transfer").click();
    await until("the new leader", async () => (await shard("guest")).leader === name);

    await button(page, "Merge…").click();
    await button(page, "Cancel").click();
    await button(page, "Merge…").click();
    await page.getByLabel("Into").selectOption("shard_0");
    await carryOut(page, "Merge");
    await sees(page, "This shard has been merged");
    await go(page, "Operations");
    await region(page, "Running and recent").waitFor();
    assert.equal(await row(page, /merge .*guest/).count(), 1);
    await screenshot(page, "operations");
  });

  test("a leader transfer warns of the balancer, and leaves a trace", async (t) => {
    const page = await visit(t, "shards/shard_1");
    // A real balancer would change the other tests' shards.
    await editCluster(page, (json) => (json.balancer = true));
    await page.reload();
    const follower = row(region(page, "Replicas"), "follower").first();
    const [from, to] = [(await shard("shard_1")).leader, await follower.locator("td").first().innerText()];
    await button(follower, "Make leader…").click();
    await sees(page.getByRole("dialog"), "The balancer is on, and may transfer the leadership again");
    await button(page, "Transfer").click();
    await sees(region(page, "Outcome"), `${to} has taken over as the leader of shard_1`);
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await row(region(await visit(t, "operations"), "Leader transfers"), `shard_1${from}${to}`)
      .first()
      .waitFor();
  });

  test("a shard has only its own changes, merges back by default, and then leads to the target", async (t) => {
    const name = "n".repeat(64);
    const splitFrom = (parent) => cluster.json(`POST /admin/shard/${parent}/split`, { new_shards: [parent, name] });
    await splitFrom("shard_2");
    await cluster.json("POST /admin/shard/merge", { sources: [name, "shard_2"], target: "shard_2" });
    await splitFrom("shard_3");
    const page = await visit(t, `shards/${name}`);
    await row(region(page, "Changes"), "split shard_3").waitFor();
    assert.equal(await row(region(page, "Changes"), /./).count(), 1);

    await go(page, "Shards");
    await page.setViewportSize(PHONE);
    await page.locator(".tile", { hasText: name }).first().waitFor();
    const overflowing = (tiles) => tiles.filter((one) => one.getBoundingClientRect().right > innerWidth).length;
    assert.equal(await page.locator(".tile, .tile *").evaluateAll(overflowing), 0);
    await page.goBack();
    await button(page, "Split…").click();
    await page.getByLabel("Name of the new shard").fill(name);
    await button(page, "Split").click();
    await sees(page.getByRole("alert"), "Name of the new shard has to differ");
    await button(page, "Cancel").click();

    await button(page, "Merge…").click();
    assert.equal(await page.getByLabel("Into").inputValue(), "shard_3");
    await carryOut(page, "Merge");
    await page.locator(".empty").getByRole("link", { name: "shard_3" }).click();
    await row(region(page, "Changes"), `merge ${name}`).waitFor();
  });

  test("a thousand shards are paged, filtered and drawn with a bounded number of elements", async (t) => {
    const page = await visit(t, "shards");
    // The real answer, with copies of a shard: `check.sh cost` runs real ones.
    await page.route("**/admin/cluster", async (route) => {
      const json = await cluster.json("GET /admin/cluster");
      json.shards = Array.from({ length: 1000 }, (_, place) => ({
        ...json.shards[place % 4],
        shard_id: `s${place}`,
        data_bytes: place,
      }));
      await route.fulfill({ json });
    });
    await sees(page, "1 to 50 of 1,000");
    assert.ok((await page.locator("main *").count()) < 3000);
    await button(region(page, "All shards"), /^Size/).click();
    await page.getByRole("link", { name: "s999" }).waitFor();
    await button(page, "Next").click();
    await page.getByRole("link", { name: "s949" }).waitFor();
    await page.getByLabel("Filter").fill("s123");
    await until("one row", async () => (await row(region(page, "All shards"), /./).count()) === 1);
    await page.unrouteAll({ behavior: "wait" });
  });
}
