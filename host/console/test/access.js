/** Tokens, roles, the security policy, the keyboard, and a hidden tab. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, cluster, go, region, row, screenshot, sees, signIn, until, visit } from "./support.js";

export function accessTests() {
  test("a refused token is named as such, and the right one opens the page that was asked for", async (t) => {
    const page = await visit(t, "operations", { user: null });
    await signIn(page, "rkv_wröng");
    await sees(page.getByRole("alert"), "printable ASCII");
    await signIn(page, "rkv_wrong");
    await until("the node's refusal", async () => !/ASCII/.test(await page.getByRole("alert").innerText()));
    await sees(page.getByRole("alert"), "The token was refused");
    await screenshot(page, "sign-in");
    await signIn(page, `\ufeff${cluster.tokens.root} `);
    await sees(page, "No operations yet");
    await page.reload();
    await button(page, "Sign out").click();
    await page.getByLabel("Token").waitFor();
    assert.deepEqual(await page.evaluate(() => [...Object.values(sessionStorage), document.cookie].join("")), "");
  });

  test("a token is not sent to another cluster behind the same proxy", async (t) => {
    const page = await visit(t, "operations");
    await sees(page, "No operations yet");
    const tokens = [];
    await page.route("**/other/**", async (route) => {
      tokens.push(route.request().headers().authorization);
      await route.fulfill({ response: await route.fetch({ url: route.request().url().replace("/other/", "/") }) });
    });
    await page.goto(new URL("/other/console/", page.url()).href);
    await page.getByLabel("Token").waitFor();
    assert.deepEqual([...new Set(tokens)], [undefined]);
    await page.unrouteAll({ behavior: "wait" });
  });

  test("a token that is revoked closes the pages", async (t) => {
    const page = await visit(t, "overview", { user: "leaver" });
    await sees(region(page, "Health"), "Healthy");
    await cluster.cli("user remove leaver");
    await sees(page.getByRole("alert"), "The token was refused");
    assert.equal(await region(page, "Health").count(), 0);
  });

  test("the next user of a tab sees nothing of the last one's", async (t) => {
    const page = await visit(t, "overview", { user: "departed" });
    await region(page, "Health").waitFor();
    await cluster.cli("user remove departed");
    await sees(page.getByRole("alert"), "The token was refused");
    // The new user's first reading never comes.
    await page.route("**/admin/cluster", () => {});
    await signIn(page, cluster.tokens.watcher);
    await sees(page.getByRole("complementary"), "watcher at");
    assert.equal(await page.getByRole("main").innerText(), "Loading…");
  });

  test("a revoked role disables its buttons on an open page", async (t) => {
    const split = button(await visit(t, "shards", { user: "demoted" }), "Split shard_0");
    assert.ok(await split.isEnabled());
    await cluster.cli("user revoke demoted --admin");
    await split.and(split.page().locator("[aria-disabled=true]")).waitFor();
  });

  test("an admin sees the replicated users, with their prefixes as text", async (t) => {
    await cluster.cli("user add listed --read <b>/ --auth-file listed.toml");
    await cluster.cli("user import listed.toml");
    const page = await visit(t, "users");
    await sees(row(page, "listed"), 'read "<b>/" in default');
    await sees(row(page, "listed"), "never expires");
    await sees(page, "Authentication is not required");
    await screenshot(page, "users");
    await sees(await visit(t, "users", { user: "watcher" }), "This page requires the role admin");
  });

  test("a monitor sees the cluster, but neither keys nor logs, and can change nothing", async (t) => {
    const page = await visit(t, "shards", { user: "watcher" });
    assert.ok(await button(page, "Split shard_0").isDisabled());
    await go(page, "Keyspaces");
    await page.getByRole("link", { name: "default" }).click();
    await sees(page, "Browsing this keyspace requires the role read");
    await page.getByRole("link", { name: /^kv / }).click();
    await sees(page, "The log requires the role admin");
  });

  test("a user with prefixes browses those, and is told what the rest requires", async (t) => {
    for (const key of ["orders/1", "prices/tea", "secret"]) await cluster.json(`PUT /kv/${key}`, "1");
    const page = await visit(t, "", { user: "shop" });
    await row(page, "orders/…, prices/…").getByRole("link").click();
    await button(page, "orders/1").waitFor();
    await page.getByLabel("Prefix").fill("prices/");
    await button(page, "Search").click();
    await button(page, "prices/tea").click();
    assert.ok(await button(page, "Save").isDisabled());
    await page.keyboard.press("Escape");
    await page.getByLabel("Prefix").fill("");
    await button(page, "Search").click();
    await sees(page.getByRole("alert"), "user shop lacks the role read");
    await go(page, "Overview");
    await sees(page, "This page requires the role monitor");
    await screenshot(page, "few-roles");
  });

  test("a reader of all keys browses them without knowing the plugin", async (t) => {
    await cluster.json("PUT /kv/a", "read me");
    const page = await visit(t, "keyspaces/default", { user: "reader" });
    await row(page, "read me").waitFor();
    assert.ok(await button(page, "New key…").isDisabled());
    await page.evaluate(() => (location.hash = "#/keyspaces/.."));
    await sees(page, "There is no such page");
  });

  test("the browser refuses markup from strings and inline styles", async (t) => {
    t.breaksPolicy = true;
    const page = await visit(t, "", { user: null });
    await assert.rejects(
      page.evaluate(() => (document.body.innerHTML = "<b>")),
      /TrustedHTML/,
    );
    const violated = await page.evaluate(() => {
      document.body.setAttribute("style", "display: none");
      return getComputedStyle(document.body).display;
    });
    assert.equal(violated, "block");
  });

  test("the keyboard reaches a dialog, and returns from it", async (t) => {
    const page = await visit(t, "overview");
    const focused = () => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.innerText);
    const tabTo = (name) => until(name, async () => (await page.keyboard.press("Tab"), (await focused()) === name));
    await region(page, "Health").waitFor();
    await tabTo("Shards");
    await page.keyboard.press("Enter");
    await tabTo("Theme: system");
    await page.keyboard.press("Enter");
    await page.keyboard.press("Enter");
    await until("the dark theme", () => page.evaluate(() => getComputedStyle(document.body).colorScheme === "dark"));
    await tabTo("Split shard_1");
    await page.keyboard.press("Enter");
    await page.getByRole("dialog").locator("input:focus").waitFor();
    await page.keyboard.press("Escape");
    await until("the focus to return", async () => (await focused()) === "Split shard_1");
  });

  test("a hidden tab sends no requests", async (t) => {
    const page = await visit(t, "overview", { user: null });
    await page.clock.install();
    await signIn(page, cluster.tokens.root);
    await sees(page.getByRole("group", { name: "Requests a second" }), /idle|failed/);
    await page.evaluate(() => {
      const original = fetch;
      window.readings = 0;
      window.fetch = (url, call) => ((window.readings += url.pathname === "/admin/cluster"), original(url, call));
    });
    // A headless browser has no hidden tabs.
    const hide = (hidden) =>
      page.evaluate((hidden) => {
        Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
        return window.readings;
      }, hidden);
    const readings = await hide(true);
    await page.clock.runFor(120_000);
    assert.equal(await hide(false), readings);
    await until("polling to resume", async () => (await page.evaluate(() => window.readings)) > readings);
  });
}
