/** Waiting messages and dead letters. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { echoModule } from "./echo.js";
import { button, carryOut, cluster, row, screenshot, sees, visit } from "./support.js";

export function outboxTests() {
  test("an operator sees why messages wait, and retries and drops them", async (t) => {
    await cluster.json("POST /admin/plugin", echoModule("1.0.0", { plugin: "sender", sends: true }));
    await cluster.json("POST /admin/keyspace", { keyspace: "mail", plugin: "sender", slots: 1 });
    t.after(() => cluster.cli("keyspace delete mail --force"));
    for (const amount of [1, 2]) await cluster.json("POST /ks/mail/objects/a/echo", { amount });
    const page = await visit(t, "overview");
    await page.getByText("mail has 2 waiting messages").click();
    const dialog = page.getByRole("dialog");
    const mend = async (state, verb, effect) => {
      await button(row(page, state).first(), new RegExp(verb)).click();
      await sees(dialog, effect);
      await button(dialog, verb).click();
      await dialog.waitFor({ state: "hidden" });
    };
    await sees(page, "keyspace overdrawn · echo");
    await sees(page, "<b>overdrawn</b>");
    assert.equal(await page.locator("tbody b").count(), 0);

    await mend("waiting", "Drop", "It may still take effect");
    await sees(page, "dead: unknown");
    await screenshot(page, "outbox");
    await button(page, "Retry dead letters…").click();
    await carryOut(page, "Retry", "0 dead letters retried, 1 skipped");
    await mend("dead: unknown", "Retry", "it may take effect twice");
    await row(page, "dead: unknown").waitFor({ state: "hidden" });

    await cluster.cli("--keyspace mail outbox drop --all --waiting");
    await button(page, "Drop dead letters…").click();
    await carryOut(page, "Drop", "2 dead letters dropped");
    await sees(page, "No messages");
  });
}
