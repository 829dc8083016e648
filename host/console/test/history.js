/** The timeline, the preview of a restore, and a keyspace during and after one. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { echoModule } from "./echo.js";
import { button, cluster, counting, loseAnswer, row, screenshot, sees, until, visit } from "./support.js";

/** Creates a keyspace for one test. Returns a function that takes a moment, and gives its time. */
async function create(t, keyspace, plugin) {
  await cluster.json("POST /admin/keyspace", { keyspace, plugin, slots: 4 });
  t.after(() => cluster.cli(`keyspace delete ${keyspace} --force`));
  const mark = () => cluster.cli(`--keyspace ${keyspace} history mark`).catch(() => "");
  return async () => (await until("a moment", mark)).trim();
}

async function previewOf(page, time) {
  await page.getByLabel("Time or age").fill(time);
  await button(page, "Preview…").click();
}

export function historyTests() {
  test("a preview restores exactly its moment, which can be undone and resumed", async (t) => {
    const mark = await create(t, "prices", "kv");
    const price = async () => (await cluster.ask("GET /ks/prices/kv/tea")).text();
    for (const key of ["tea", "milk"]) await cluster.json(`PUT /ks/prices/kv/${key}`, "25");
    const good = await mark();
    await cluster.json("PUT /ks/prices/kv/tea", "2500");
    await cluster.json("PUT /ks/prices/kv/%3Cb%3E", "1");
    await cluster.cli("--keyspace prices delete milk");
    const page = await visit(t, "keyspaces/prices");
    const dialog = page.getByRole("dialog");
    await page.getByRole("link", { name: "History" }).click();

    // The same time in another zone.
    await previewOf(page, new Date(Date.parse(good) + 7_200_000).toISOString().replace("Z", "+02:00"));
    await sees(dialog, `Restore prices to ${good}`);
    await sees(dialog, "undoes all writes to prices");
    await sees(dialog, "3 keys would change: 1 changed back, 1 brought back, 1 removed.");
    await sees(row(dialog, "<b>"), "removed");
    await sees(row(dialog, "milk"), "brought back");
    await screenshot(page, "restore");
    assert.equal(await price(), "2500");
    await sees(dialog, `--keyspace prices restore --before ${good} --replace`);
    await cluster.json("PUT /ks/prices/kv/late", "after the preview");
    // The second click repeats the request.
    await loseAnswer(page, /history\/restore\?/);
    await button(dialog, "Restore prices").click();
    await sees(dialog.getByRole("alert"), "does not answer");
    await button(dialog, "Restore prices").click();
    await sees(page, `prices was restored to ${good}`);
    assert.equal(await price(), "25");

    await sees(page, "prices is paused since a restore");
    await screenshot(page, "history");
    await button(page, "Undo…").click();
    const saved = (await dialog.getByRole("heading").textContent()).replace("Restore prices to ", "");
    await button(dialog, "Restore prices").click();
    await sees(page, `prices was restored to ${saved}`);
    assert.equal(await price(), "2500");
    assert.equal(await (await cluster.ask("GET /ks/prices/kv/late")).text(), "after the preview");

    const watcher = await visit(t, "keyspaces/prices/history", { user: "watcher" });
    await sees(watcher, "The history requires the role backup");
    assert.ok(await button(watcher, "Resume…").isDisabled());
    await button(page, "Resume…").click();
    await button(dialog, "Resume").click();
    await dialog.waitFor({ state: "hidden" });
    await button(page, "Resume…").waitFor({ state: "detached" });
    assert.ok(!(await cluster.json("GET /admin/keyspace/prices")).paused);
  });

  test("a deploy is on the timeline, and a time without a moment gets no button", async (t) => {
    await cluster.json("POST /admin/plugin", echoModule("1.0.0", { plugin: "dated" }));
    const mark = await create(t, "dated", "dated");
    await mark();
    await cluster.json("POST /admin/plugin", echoModule("1.1.0", { plugin: "dated" }));
    await cluster.json("POST /ks/dated/admin/plugin/dated/activate", { version: "1.1.0", shards: "all" });
    await mark();
    const page = await visit(t, "keyspaces/dated/history");
    const dialog = page.getByRole("dialog");
    await button(row(page, /deploy.*dated 1\.0\.0 → dated 1\.1\.0/), "Back to before it…").click();
    await sees(dialog, "The plugin returns from dated 1.1.0 to dated 1.0.0.");
    await sees(dialog, "0 objects would change");
    await page.keyboard.press("Escape");

    const posts = await counting(page, "POST");
    await previewOf(page, "2026-05-04T09:30:00");
    await sees(page.getByRole("alert"), "with seconds and a zone");
    assert.equal(await posts(), 0);
    await previewOf(page, "2d");
    await sees(dialog.getByRole("alert"), "the oldest moment is");
    assert.equal(await dialog.getByText("--replace").count(), 0);
    assert.equal(await button(dialog, "Restore dated").count(), 0);
  });

  test("a gap has no button, and a comparison without time does not claim that nothing changes", async (t) => {
    const good = await (await create(t, "gaps", "kv"))();
    const page = await visit(t, "operations");
    // A real gap or timeout takes over 10 s, so the node's answers are edited.
    await page.route("**/admin/history", async (route) => {
      const json = await (await route.fetch()).json();
      json.spans.unshift({ ...json.spans[0], from_unix_ms: 1000, to_unix_ms: 2000, gap_from_unix_ms: 12_000 });
      await route.fulfill({ json });
    });
    await page.route(/timeout=25000ms/, async (route) => {
      await route.fulfill({ json: { ...(await (await route.fetch()).json()), complete: false } });
    });
    await page.evaluate(() => (location.hash = "#/keyspaces/gaps/history"));
    await sees(row(page, "gap"), "1970-01-01T00:00:12.000Z");
    assert.equal(await row(page, "gap").getByRole("button").count(), 0);
    await previewOf(page, good);
    await sees(page, "the number of changes is unknown");
    assert.equal(await page.getByText("would change").count(), 0);
    await button(page, /^Compare for up to/).click();
    await sees(page, "0 keys would change");
    await page.unrouteAll({ behavior: "wait" });
  });

  test("a restore whose node has died is unfinished, and a button finishes it", async (t) => {
    const relaunch = async (failpoints) => {
      await cluster.kill(3);
      cluster.failpoints = failpoints;
      await cluster.launch(3).finally(() => (cluster.failpoints = ""));
    };
    await relaunch("restore-writing=abort");
    await cluster.whole();
    const mark = await create(t, "crashed", "kv");
    await cluster.json("PUT /ks/crashed/kv/tea", "25");
    const good = await mark();
    await cluster.json("PUT /ks/crashed/kv/tea", "2500");
    const page = await visit(t, "keyspaces/crashed/history", { node: 3 });
    const dialog = page.getByRole("dialog");
    try {
      await previewOf(page, good);
      await button(dialog, "Restore crashed").click();
      await until("the node's death", () => cluster.nodes[2].signalCode);
    } finally {
      await relaunch("");
    }
    await sees(page, `The restore of crashed to ${good} is unfinished`);
    assert.equal(await button(page, "Resume…").count(), 0);
    await button(page, "Finish…").click();
    await sees(dialog, `Finish the restore of crashed to ${good}`);
    await button(dialog, "Finish the restore").click();
    await sees(page, `crashed was restored to ${good}`);
    await cluster.whole();
    assert.equal(await (await cluster.ask("GET /ks/crashed/kv/tea")).text(), "25");
  });

  test("a restore whose command has died is shown as unfinished", async (t) => {
    const good = await (await create(t, "halted", "kv"))();
    // At this rate the command takes minutes to save the value, while the keyspace is closed.
    for (const key of ["a", "b", "c"]) await cluster.json(`PUT /ks/halted/kv/${key}`, randomBytes(100_000));
    const kill = new AbortController();
    const restore = cluster.cli(`--keyspace halted restore --before ${good} --replace --rate 1KiB`, kill.signal);
    const ended = restore.catch((error) => error);
    const page = await visit(t, "keyspaces/halted/history");
    try {
      await sees(page, "A restore of halted is unfinished");
    } finally {
      kill.abort();
    }
    assert.equal((await ended).name, "AbortError");
    await sees(page, "repeat that command in the same directory");
    assert.ok(await button(page, "Preview…").isDisabled());
    assert.equal(await button(page, "Resume…").count(), 0);
    await cluster.cli("--keyspace halted restore --abort");
    await page.getByText("A restore of halted is unfinished").waitFor({ state: "detached" });
  });
}
