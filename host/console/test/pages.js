/** Every page and tab: on a phone, and without a majority. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { PHONE, cluster, region, row, screenshot, sees, until, visit } from "./support.js";

const PLUGINS = ["kv", "queue", "lock", "etcd", "board"];
/** Each page about the cluster, with what it says itself when two of three nodes are down. */
const CLUSTER_PAGES = {
  overview: /^0 of \d+$/,
  "nodes/node1": "leads 0 shards",
  "nodes/node2": "node2 is down",
  shards: /^no leader$/,
  "shards/my-kv.0": "none answered",
  keyspaces: /^unavailable$/,
  plugins: /^unavailable$/,
  "plugins/my-board": "Without the lines of node2, node3",
  operations: "Running and recent",
  users: "Replicated users",
};

const nameOf = (route) => route.replaceAll(/\W+/g, "-");

/** Resolves when the page has its answers. */
async function open(page, route) {
  await page.evaluate(async (route) => {
    location.hash = `#/${route}`;
    for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame);
  }, route);
  await page.locator("h1").waitFor();
  await until(`${route} to load`, async () => !(await page.getByText("Loading…").count()));
}

/** A tab of the browser for each plugin, with the routes of its keyspace. */
const browseAll = (t) =>
  Promise.all(
    PLUGINS.map(async (plugin) => {
      const page = await visit(t, `keyspaces/my-${plugin}`);
      await page.locator(".tabs").waitFor();
      const routes = await page.locator(".tabs a").evaluateAll((links) => links.map(({ hash }) => hash.slice(2)));
      if (plugin === "kv") routes.push("keyspaces/my-kv/history");
      if (plugin === "board")
        routes.push("keyspaces/my-board?key=hall", "keyspaces/my-board/workflows?key=hall&run=vote");
      // The last is the one that is open.
      return { page, routes: routes.reverse() };
    }),
  );

async function checkOnPhone(page, route) {
  const wide = page.viewportSize();
  await open(page, route);
  await screenshot(page, `page-${nameOf(route)}`, ["light"]);
  await page.setViewportSize(PHONE);
  await screenshot(page, `phone-${nameOf(route)}`, ["light"]);
  assert.ok((await page.getByRole("complementary").boundingBox()).height < PHONE.height / 8);
  const hidden = await page
    .locator("main :is(td, button, input, select, .tabs a)")
    .evaluateAll(
      (all, width) => all.filter((one) => one.getBoundingClientRect().right > width).map((one) => one.outerHTML),
      PHONE.width,
    );
  assert.deepEqual(hidden, [], route);
  await page.setViewportSize(wide);
}

async function checkOutage(page, route) {
  await open(page, route);
  await sees(region(page, route === "overview" ? "Health" : "Outage"), "its majority is lost");
  await sees(page.getByRole("complementary"), /^Unavailable$/);
  if (route in CLUSTER_PAGES) await sees(page.getByRole("main"), CLUSTER_PAGES[route]);
  await screenshot(page, `outage-${nameOf(route)}`, ["light"]);
  const green = page.locator(".good").filter({ hasNotText: /^(up|done)$/ });
  assert.deepEqual(await green.allInnerTexts(), [], route);
  // This prompt has the same style, but says nothing about the data.
  const empty = page.locator(".empty").filter({ hasNotText: /^Choose an object/ });
  if (!(route in CLUSTER_PAGES)) assert.deepEqual(await empty.allInnerTexts(), [], `${route} claims to be empty`);
}

export function pageTests() {
  before(async () => {
    await cluster.json("POST /admin/plugin", readFileSync(process.env.BOARD));
    for (const plugin of PLUGINS) await cluster.json("POST /admin/keyspace", { keyspace: `my-${plugin}`, plugin });
    await cluster.json(`PUT /ks/my-kv/kv/tenants/${"0123456789".repeat(8)}/name`, "A value that a phone has to show");
    await cluster.json("POST /ks/my-queue/apply/mail", { op: "send", body: "hello" });
    await cluster.json("POST /ks/my-etcd/v3/kv/put", { key: btoa("/registry/a"), value: btoa("b") });
    await cluster.json("POST /ks/my-board/objects/hall/begin", { name: "vote" });
  });
  after(() => Promise.all(PLUGINS.map((plugin) => cluster.cli(`keyspace delete my-${plugin} --force`))));

  test("a phone shows every cell and control below a small header", async (t) => {
    const first = { page: await visit(t, ""), routes: Object.keys(CLUSTER_PAGES) };
    for (const { page, routes } of [first, ...(await browseAll(t))])
      for (const route of routes) await checkOnPhone(page, route);
  });

  test("every page reports a lost majority, shows nothing as well or empty, and recovers", async (t) => {
    const tabs = await browseAll(t);
    await Promise.all([cluster.kill(2), cluster.kill(3)]);
    const page = await visit(t, "keyspaces");
    try {
      await sees(page.getByRole("complementary"), /^Unavailable$/);
      assert.match(await cluster.cli("keyspace list"), /^my-kv .* unavailable$/m);
      await open(page, "overview");
      await sees(region(page, "Health"), /its majority is lost: missing are node[23]/);
      await row(region(page, "Busiest shards"), "no leader").first().waitFor();
      const tours = [{ page, routes: Object.keys(CLUSTER_PAGES) }, ...tabs].map(async ({ page, routes }) => {
        for (const route of routes) await checkOutage(page, route);
      });
      const failures = (await Promise.allSettled(tours)).flatMap(({ reason }) => reason?.message ?? []);
      assert.deepEqual(failures, []);
      await page.evaluate(() => (location.hash = "#/keyspaces/my-queue"));
      await page.getByRole("button", { name: "Try again" }).waitFor();
    } finally {
      await Promise.all([cluster.launch(2), cluster.launch(3)]);
      await cluster.whole();
    }
    await page.getByRole("link", { name: "mail" }).waitFor();
    await open(page, "keyspaces");
    await row(page, /my-kv\s*serving/).waitFor();
    await region(page, "Outage").waitFor({ state: "detached" });
    await sees(page.getByRole("complementary"), "Healthy");
  });
}
