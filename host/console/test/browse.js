/** Queues, locks and etcd's keys. */

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { button, cluster, go, region, row, screenshot, sees, visit } from "./support.js";

/** Makes a keyspace for one test, and gives a function that posts to it. */
async function create(t, keyspace, plugin, more) {
  await cluster.json("POST /admin/keyspace", { keyspace, plugin, ...more });
  t.after(() => cluster.cli(`keyspace delete ${keyspace} --force`));
  return (path, body) => cluster.json(`POST /ks/${keyspace}/${path}`, body);
}

const numbered = (prefix, length) => Array.from({ length }, (_, number) => `${prefix}${100 + number}`);

/** The first column of all pages of a search. */
async function found(page, prefix) {
  await page.getByLabel("Prefix").fill(prefix);
  await button(page, "Search").click();
  const names = [];
  for (let number = 1; ; number++) {
    await sees(page, `Page ${number}`);
    names.push(...(await page.locator("tbody td:first-child").allTextContents()));
    if (await button(page, "Next").isDisabled()) return names.sort();
    await button(page, "Next").click();
  }
}

export function browseTests() {
  test("queues of all slots are listed, and their messages are shown without being received", async (t) => {
    const post = await create(t, "post", "queue");
    const mail = (op, more) => post("apply/mail%FF%00", { op, ...more });
    await mail("configure", { max_deliveries: 1 });
    const { id } = await mail("send", { body: "<b>poison</b>" });
    await mail("receive", { visibility_ms: 3_600_000 });
    await mail("extend", { id, delivery: 1, visibility_ms: 0 });
    await mail("send", { body: "taken" });
    await mail("receive", { visibility_ms: 3_600_000 });
    for (const hours of [5, 3, 0, 6, 2, 4]) await mail("send", { body: `in ${hours}`, delay_ms: hours * 3_600_000 });
    const page = await visit(t, "keyspaces/post");
    await row(page, /mail\\xff\\x00\s*7\s*1\s*1\s*ready/).waitFor();
    await screenshot(page, "queues");
    await page.getByRole("link", { name: "mail" }).click();
    await row(region(page, "Dead letters"), "<b>poison</b>").waitFor();
    for (const state of [/in 0\s*ready/, /taken\s*received/, /in 2\s*delayed/]) await row(page, state).waitFor();
    const bodies = await region(page, /^Queue mail/)
      .locator(".json")
      .allTextContents();
    assert.equal(bodies.join(), "in 0,taken,in 2,in 3,in 4,in 5,in 6");
    await screenshot(page, "queue");
    assert.equal((await mail("receive", { visibility_ms: 1 })).messages[0].delivery, 1);

    const names = [...numbered("q", 60), ...numbered("q{slot}", 60)];
    await Promise.all(names.map((name) => post(`apply/${name}`, { op: "send", body: "" })));
    await go(page, "Queues");
    assert.deepEqual(await found(page, "q"), names);

    await cluster.json("POST /admin/plugin", await readFile(process.env.OLD_QUEUE));
    await post("admin/plugin/queue/activate", { version: "0.1.2", shards: "all" });
    await page.reload();
    await sees(page, "plugin activate queue 0.1.6 --keyspace post");
    await cluster.cli("plugin activate queue 0.1.6 --keyspace post");
  });

  test("a message is sent from the list of queues, and from the example of a call", async (t) => {
    const post = await create(t, "letters", "queue", { slots: 1 });
    const page = await visit(t, "keyspaces/letters");
    const dialog = page.getByRole("dialog");
    await button(page, "Send…").click();
    await dialog.getByLabel("Queue").fill("a");
    await dialog.getByLabel("Body").fill('say "hi"');
    await button(dialog, "Send").click();
    await sees(region(page, "Outcome"), "was sent to the queue a");
    await row(page, /^a1/).waitFor();
    await screenshot(page, "sent");

    await go(page, "Call");
    await button(page, "A command").click();
    await button(page, "Run command").click();
    await sees(page.getByRole("status", { name: "Answer" }), '"id"');
    const { messages } = await post("query/a", { op: "peek" });
    assert.deepEqual(
      messages.map(({ body }) => body),
      ['say "hi"', "hello"],
    );

    await page.getByLabel("Send it as a command").uncheck();
    await button(page, "Run query").click();
    await sees(page.getByRole("alert"), "Send it as a command");
    assert.doesNotMatch(await page.getByRole("alert").innerText(), /`/);
  });

  test("the held locks of all slots are listed", async (t) => {
    const post = await create(t, "doors", "lock");
    const acquire = (lock) => post(`apply/${lock}`, { op: "acquire", lock, owner: "<b>ann</b>", ttl_ms: 3_600_000 });
    const { token } = await acquire("front");
    const page = await visit(t, "keyspaces/doors");
    await row(page, `front<b>ann</b>${token}`).waitFor();
    await screenshot(page, "locks");
    const names = [...numbered("l", 60), ...numbered("l{slot}", 60)];
    await Promise.all(names.map(acquire));
    assert.deepEqual(await found(page, "l"), names);
  });

  test("an etcd keyspace shows its keys, revision and leases, and nothing advises to replace its plugin", async (t) => {
    const post = await create(t, "kube", "etcd");
    const { ID: lease } = await post("v3/lease/grant", { ID: "9007199254740993", TTL: 3600 });
    await post("v3/kv/put", { key: btoa("/leader\xff"), value: btoa('{"by":"<b>a</b>"}'), lease });
    const page = await visit(t, "keyspaces/kube");
    await sees(page, "Revision 2 · 1 key");
    await screenshot(page, "etcd");
    await button(page, /leader/).click();
    await sees(page.getByRole("dialog"), '"by": "<b>a</b>"');
    await page.keyboard.press("Escape");
    const names = numbered("/a/", 60);
    await Promise.all(names.map((name) => post("v3/kv/put", { key: btoa(name) })));
    assert.deepEqual(await found(page, "/a/"), names);

    await go(page, "Leases");
    await button(row(page, "1h"), "0020000000000001").click();
    await sees(page.getByRole("dialog"), "/leader\\xff");
    await screenshot(page, "leases");
    await page.keyboard.press("Escape");
    await go(page, "Connect");
    await sees(page, "--etcd-ports kube=2379");
    await screenshot(page, "connect");
    const { error } = await (await cluster.ask("GET /ks/kube/watch?topic_prefix=")).json();
    assert.match(error.message, /emits no events: use etcd's API, as with `etcdctl watch`$/);
  });
}
