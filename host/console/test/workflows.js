/** Runs and their steps. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { button, cluster, go, region, row, screenshot, sees, visit } from "./support.js";

export function workflowTests() {
  test("an operator finds runs, follows their steps, and cancels them", async (t) => {
    await cluster.json("POST /admin/plugin", readFileSync(process.env.BOARD));
    await cluster.json("POST /admin/keyspace", { keyspace: "boards", plugin: "board", slots: 4 });
    t.after(() => cluster.cli("keyspace delete boards --force"));
    const call = (method, args) => cluster.json(`POST /ks/boards/objects/hall/${method}`, args);
    const marked = "<b>a/b ?&#</b>";
    for (const name of [marked, "..", "forced"]) await call("begin", { name });
    const page = await visit(t, "keyspaces/boards?key=hall");
    const [steps, dialog] = [region(page, "Steps"), page.getByRole("dialog")];
    const open = (name) => region(page, "Runs").getByRole("link", { name, exact: true }).click();

    await open(marked);
    await sees(row(steps, "verdict"), "waiting");
    await sees(row(steps, "sleep"), "until");
    await call("answer", { name: marked, verdict: "<b>yes</b>" });
    await sees(region(page, `Run ${marked}`), "<b>yes</b>");
    assert.equal(await page.locator(".card b").count(), 0);
    await screenshot(page, "run");

    for (const [name, calls] of Object.entries({ "..": 2, forced: 1 })) {
      await go(page, "Workflows");
      await open(name);
      await sees(row(steps, "verdict"), "waiting");
      await button(page, "Cancel run…").click();
      await dialog.getByLabel("End it at once").setChecked(name === "forced");
      await button(dialog, "Stop the run").click();
      await sees(region(page, `Run ${name}`), /^cancelled$/);
      assert.equal(await row(steps, "add").count(), calls);
    }

    await go(page, "Workflows");
    await row(page, "forced").waitFor();
    await screenshot(page, "runs");
    await page.getByLabel("Status").selectOption("running");
    await sees(page, "No runs found");
  });

  test("a cancelled run says what it waits for, and the list keeps its filter", async (t) => {
    await cluster.json("POST /admin/plugin", readFileSync(process.env.BOARD));
    await cluster.json("POST /admin/keyspace", { keyspace: "shields", plugin: "board", slots: 1 });
    t.after(() => cluster.cli("keyspace delete shields --force"));
    for (const name of ["shielded", "caught"]) await cluster.json("POST /ks/shields/objects/hall/begin", { name });
    const page = await visit(t, "keyspaces/shields/workflows");
    const cancel = async (name) => {
      await page.getByRole("link", { name, exact: true }).click();
      await sees(region(page, "Steps"), "waiting");
      await button(page, "Cancel run…").click();
      await button(page, "Stop the run").click();
    };
    await page.getByLabel("Status").selectOption("running");
    await cancel("shielded");
    const notice = region(page, "Run shielded").getByRole("status");
    await sees(notice, /^The run waits for step 1 \(sleep until /);
    await sees(notice, "nothing is compensated");
    await screenshot(page, "shielded");
    await button(page, "End it at once…").click();
    await button(page, "Stop the run").click();
    await sees(region(page, "Run shielded"), /^cancelled$/);

    await page.goBack();
    await region(page, "Runs").waitFor();
    assert.equal(await page.getByLabel("Status").inputValue(), "running");
    await cancel("caught");
    await sees(region(page, "Run caught"), "it was caught");
    await go(page, "Workflows");
    await sees(row(page, "caught"), /^cancelled$/);
  });

  test("a held run shows its cause and is retried, and a long one has pages", async (t) => {
    await cluster.json("POST /admin/plugin", readFileSync(process.env.BOARD));
    await cluster.json("POST /admin/keyspace", { keyspace: "held", plugin: "board", slots: 4 });
    t.after(() => cluster.cli("keyspace delete held --force"));
    for (const name of ["buggy", "long"]) await cluster.json("POST /ks/held/objects/hall/begin", { name });
    const page = await visit(t, "");
    await page.getByRole("link", { name: /held has 1 held run/ }).click();
    await sees(row(page, "buggy"), "a <b>bug</b>");
    assert.equal(await row(page, "long").count(), 0);
    await page.getByRole("link", { name: "buggy", exact: true }).click();
    await sees(region(page, "Run buggy"), /^held$/);
    const retried = page.waitForResponse(/\/retry\?/);
    await button(page, "Retry now").click();
    assert.deepEqual(await (await retried).json(), { retried: true });

    await go(page, "Workflows");
    await page.getByRole("link", { name: "long", exact: true }).click();
    await sees(page, "Steps 254 to 453 of 453");
    for (const [name, text] of [
      ["Previous", "Steps 54 to 253"],
      ["Previous", "Steps 1 to 200"],
      ["Next", "Steps 201 to 400"],
      ["Next", "Steps 254 to 453"],
    ]) {
      await button(page, name).click();
      await sees(page, text);
    }
  });
}
