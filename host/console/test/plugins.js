/** The life of a plugin's versions. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { echoModule } from "./echo.js";
import { button, carryOut, cluster, editCluster, region, row, screenshot, sees, visit } from "./support.js";

const SHOWN_PANIC = "<b>overdrawn</b>\\x1b[31m";

async function versionsIn(keyspace) {
  const { shards } = await cluster.json("GET /admin/shard");
  return shards.filter((shard) => shard.keyspace === keyspace).map((shard) => shard.plugin.version);
}

async function echoKeyspace(t, keyspace, version) {
  await cluster.json("POST /admin/plugin", echoModule(version));
  await cluster.json("POST /admin/keyspace", { keyspace, plugin: "echo", version, shards: 2 });
  cluster.load(t, (count) => [`POST /ks/${keyspace}/objects/k${count % 16}/echo`, "{}"], 40);
}

async function upload(page, buffer) {
  await page
    .getByLabel("Module", { exact: true })
    .setInputFiles({ name: "echo.wasm", mimeType: "application/wasm", buffer });
}

export function pluginTests() {
  test("an upload is tried by a dry run, and its canary is rolled back if it fails", async (t) => {
    await echoKeyspace(t, "trial", "1.0.0");
    const page = await visit(t, "plugins");
    const dialog = page.getByRole("dialog");
    await button(page, "Upload…").click();
    await upload(dialog, Buffer.from("no module"));
    await button(dialog, "Upload").click();
    await dialog.getByRole("alert").waitFor();
    await upload(dialog, echoModule("1.1.0", { panics: true }));
    await carryOut(page, "Upload");

    await button(page, "Activate echo 1.1.0").click();
    await dialog.getByLabel("Keyspace").selectOption("trial");
    await dialog.getByLabel("Canary").selectOption("trial.1");
    await button(dialog, "Dry run").click();
    await row(dialog, /trial.0\s*would switch/).waitFor();
    await screenshot(page, "activate");
    await button(dialog, "Activate").click();
    await sees(dialog.getByRole("listitem"), "Rolled back");
    await sees(dialog, SHOWN_PANIC);
    await screenshot(page, "canary");
    await button(dialog, "Close").click();
    assert.deepEqual(await versionsIn("trial"), ["1.0.0", "1.0.0"]);
    await row(region(page, "Modules"), /echo 1.1.0.*panic/).waitFor();
    await button(page, "Activate echo 1.1.0").click();
    await sees(dialog, "This version has failed before");
    await button(dialog, "Cancel").click();

    // A second upload of a module changes nothing.
    await cluster.json("POST /admin/plugin", echoModule("1.2.0"));
    await button(page, "Upload…").click();
    await upload(dialog, echoModule("1.2.0"));
    await carryOut(page, "Upload");
    await button(page, "Activate echo 1.2.0").click();
    await dialog.getByLabel("Keyspace").selectOption("trial");
    await dialog.getByLabel("Canary").selectOption("trial.1");
    await dialog.getByLabel("Watch it for").fill("5s");
    await carryOut(page, "Activate");
    assert.deepEqual(await versionsIn("trial"), ["1.2.0", "1.2.0"]);
    await button(page, "Delete echo 1.1.0").click();
    await button(dialog, "Delete").click();
    await button(page, "Delete echo 1.1.0").waitFor({ state: "detached" });
  });

  test("an activation keeps the limits, and a rollback acts only on the version that it names", async (t) => {
    for (const version of ["1.3.0", "1.4.0", "1.5.0"]) await cluster.json("POST /admin/plugin", echoModule(version));
    const limits = { fuel: 2_000_000_000, memory_bytes: 1 << 27 };
    await cluster.json("POST /admin/keyspace", {
      keyspace: "heavy",
      plugin: "echo",
      version: "1.3.0",
      shards: 2,
      ...limits,
    });
    const page = await visit(t, "plugins/heavy");
    const activate = async (label) => {
      await button(page, "Activate…").click();
      await page.getByRole("dialog").getByLabel("Version").selectOption({ label });
    };
    await activate("echo 1.4.0");
    await carryOut(page, "Activate");
    const limitsOf = async (wanted) => {
      const { plugins } = await cluster.json("GET /admin/plugin");
      const { active } = plugins.find(({ version }) => version === wanted);
      return active.map(({ fuel, memory_bytes }) => ({ fuel, memory_bytes }));
    };
    assert.deepEqual(await limitsOf("1.4.0"), [limits, limits]);

    await button(page, "Roll back 1.4.0…").click();
    await cluster.json("POST /ks/heavy/admin/plugin/echo/activate", { version: "1.5.0" });
    await button(page, "Roll back").click();
    await sees(page.getByRole("alert"), "have changed meanwhile");
    await button(page, "Cancel").click();

    await cluster.json("POST /ks/heavy/admin/plugin/echo/activate", {
      version: "1.5.0",
      shards: ["heavy.0"],
      fuel: 1_000_000_000,
    });
    await sees(page, "echo 1.5.0 on 2 shards");
    await activate("echo 1.3.0");
    await carryOut(page, "Downgrade");
    assert.deepEqual(await limitsOf("1.3.0"), [limits, limits]);
  });

  test("an activation proposes the highest version, and a downgrade is named and can be reversed", async (t) => {
    const module = (version) => echoModule(version, { plugin: "aged" });
    for (const version of ["0.10.0", "0.9.0", "0.10.0-rc.1", "0.2.0"])
      await cluster.json("POST /admin/plugin", module(version));
    await cluster.json("POST /admin/keyspace", { keyspace: "aged", plugin: "aged", version: "0.2.0", slots: 1 });
    t.after(() => cluster.cli("keyspace delete aged --force"));
    const page = await visit(t, "plugins/aged");
    const dialog = page.getByRole("dialog");
    const version = dialog.getByLabel("Version");
    await button(page, "Activate…").click();
    assert.equal(await version.locator("option:checked").textContent(), "aged 0.10.0");
    await version.selectOption({ label: "aged 0.2.0" });
    await sees(dialog, "All shards of this keyspace already run");
    await cluster.json("POST /ks/aged/admin/plugin/aged/activate", { version: "0.9.0" });
    await sees(dialog, "aged 0.2.0 is older than aged 0.9.0, which runs now.");
    await button(dialog, "Dry run").click();
    await sees(dialog, "No migration has rows to convert");
    await carryOut(page, "Downgrade");
    await button(page, "Activate 0.9.0 again…").click();
    await carryOut(page, "Activate");
    assert.deepEqual(await versionsIn("aged"), ["0.9.0"]);

    await sees(page, "aged 0.9.0 on 1 shard");
    await page.getByRole("heading").getByRole("link", { name: "Plugins" }).click();
    await button(page, "Upload…").click();
    await upload(dialog, module("0.9.0"));
    await carryOut(page, "Upload", "runs it on 1 shard");
  });

  test("a switch with breaks names them, and waits until they are accepted", async (t) => {
    await cluster.json("POST /admin/plugin", echoModule("1.6.0"));
    await cluster.json("POST /admin/plugin", echoModule("1.7.0", { method: "renamed" }));
    await cluster.json("POST /admin/keyspace", { keyspace: "carts", plugin: "echo", version: "1.6.0", shards: 2 });
    const page = await visit(t, "plugins/carts");
    for (const asksForDryRun of [false, true]) {
      const accept = async (verb, removed, before, after) => {
        await button(page, asksForDryRun ? "Dry run" : verb).click();
        await sees(region(page, "Breaking changes"), removed);
        assert.ok(await button(page, `${verb} anyway`).isDisabled());
        assert.equal(await page.getByText("would switch").count(), 0);
        assert.deepEqual(await versionsIn("carts"), [before, before]);
        await page.getByLabel("I accept").check();
        await screenshot(page, "breaks");
        await carryOut(page, `${verb} anyway`);
        assert.deepEqual(await versionsIn("carts"), [after, after]);
        await sees(page, `echo ${after} on 2 shards`);
      };
      await button(page, "Activate…").click();
      await page.getByRole("dialog").getByLabel("Version").selectOption({ label: "echo 1.7.0" });
      await accept("Activate", "echo", "1.6.0", "1.7.0");
      await button(page, "Roll back 1.7.0…").click();
      await accept("Roll back", "renamed", "1.7.0", "1.6.0");
    }

    await page.route("**/activate*", async (route) => {
      const { trials } = await (await route.fetch()).json();
      await route.fulfill({
        json: { breaks: [], trials: trials.map((one) => ({ ...one, breaks: [], complete: false })) },
      });
    });
    await button(page, "Activate…").click();
    await button(page, "Activate").click();
    await sees(page.getByRole("dialog"), "did not check all rows");
    await page.getByLabel("I accept").check();
    await page.getByRole("dialog").getByLabel("Keyspace").selectOption("default");
    await button(page, "Activate anyway").waitFor({ state: "detached" });
  });

  test("a partial undo is shown as such, and a keyspace with all versions that it runs", async (t) => {
    for (const version of ["1.7.1", "1.7.2"]) await cluster.json("POST /admin/plugin", echoModule(version));
    await cluster.json("POST /admin/keyspace", { keyspace: "half", plugin: "echo", version: "1.7.1", shards: 2 });
    const { id } = await cluster.json("POST /ks/half/admin/plugin/echo/activate", {
      version: "1.7.2",
      shards: ["half.1"],
    });
    const page = await visit(t, "keyspaces");
    await row(page, /half(?=.*echo 1.7.1)(?=.*echo 1.7.2)/).waitFor();
    const end = { state: "rolled_back", partly_undone: ["half.1"] };
    await editCluster(page, ({ operations }) =>
      Object.assign(
        operations.find((one) => one.id === id),
        end,
      ),
    );
    await page.getByRole("link", { name: "Operations" }).click();
    await button(row(page, "partly undone"), "Steps").click();
    await sees(page.getByRole("dialog"), "not switched back: half.1");
    assert.doesNotMatch(await page.getByRole("dialog").innerText(), /rolled back/i);
    await page.unrouteAll({ behavior: "ignoreErrors" });
  });

  test("a running operation shows its step, and is cancelled after a question", async (t) => {
    await echoKeyspace(t, "slow", "1.8.0");
    await cluster.json("POST /admin/plugin", echoModule("1.9.0"));
    const terms = JSON.stringify({ version: "1.9.0", canary: "slow.0", canary_time: "1h" });
    assert.equal((await cluster.ask("POST /ks/slow/admin/plugin/echo/activate?timeout=1ms", terms)).status, 202);
    const page = await visit(t, "operations");
    const running = row(page, /echo 1.9.0 on all shards of keyspace slow.*running/);
    await button(running, "Steps").click();
    await sees(page.locator("[aria-current=step]"), "Watch the canary");
    await screenshot(page, "steps");
    await button(page, "Close").click();
    await button(running, "Roll back…").click();
    await carryOut(page, "Roll back", /^Rolled back/);
    assert.deepEqual(await versionsIn("slow"), ["1.8.0", "1.8.0"]);
  });

  test("an operator finds a failing version and rolls it back", async (t) => {
    await echoKeyspace(t, "orders", "2.0.0");
    await cluster.json("POST /admin/plugin", echoModule("2.1.0", { panics: true }));
    await cluster.json("POST /ks/orders/admin/plugin/echo/activate", { version: "2.1.0" });

    const page = await visit(t, "");
    await sees(region(page, "Health"), SHOWN_PANIC);
    await screenshot(page, "overview-failing");
    await region(page, "Health").getByRole("link", { name: "echo 2.1.0 fails in orders" }).click();
    await row(region(page, "Versions by shard"), /orders.0\s*echo 2.1.0\s*echo 2.0.0/).waitFor();
    await row(region(page, "Log"), SHOWN_PANIC).first().waitFor();
    assert.equal(await page.locator("main td :is(b, i)").count(), 0);
    const message = await row(region(page, "Log"), SHOWN_PANIC).first().locator("td").last().innerText();
    assert.ok(message.includes(`${SHOWN_PANIC}\n    at <i>pay</i>\n    at echo`), message);
    await screenshot(page, "plugin");
    await page.getByRole("heading").getByRole("link", { name: "Plugins" }).click();
    await row(region(page, "Modules"), /echo 2.1.0.*100 % panic/).waitFor();
    await screenshot(page, "plugins");

    await button(row(region(page, "Running"), "failing"), "Roll back…").click();
    await sees(page.getByRole("dialog"), "2 shards will run echo 2.0.0 again");
    await carryOut(page, "Roll back");
    assert.deepEqual(await versionsIn("orders"), ["2.0.0", "2.0.0"]);
    assert.ok(await button(row(region(page, "Running"), /orders\s*echo 2.0.0\s*working/), "Roll back…").isDisabled());
    await sees(page.getByRole("complementary"), "Healthy");
  });
}
