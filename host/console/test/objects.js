/** Objects, and calls of plugins. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { echoModule } from "./echo.js";
import {
  PHONE,
  button,
  cluster,
  counting,
  loseAnswer,
  region,
  row,
  screenshot,
  secondClick,
  sees,
  until,
  visit,
} from "./support.js";

const answer = (page) => page.getByRole("status", { name: "Answer" }).locator("pre").innerText();

async function open(page, key) {
  await region(page, "Objects").getByLabel("Key").fill(key);
  await button(page, "Open").click();
}

export function objectTests() {
  test("an author calls methods from forms, and sees state, errors and events", async (t) => {
    await cluster.json("POST /admin/plugin", readFileSync(process.env.SEATS));
    await cluster.json("POST /admin/keyspace", { keyspace: "shows", plugin: "seats" });
    const events = await visit(t, "keyspaces/shows/events");
    await sees(events, /^live$/);
    const page = await visit(t, "keyspaces/shows");
    await sees(page, "No objects found");
    await open(page, "hamlet/<i>1?");
    await sees(page, "This object does not exist yet");
    await page.getByLabel("Method").selectOption("hold");
    await page.getByLabel("seat", { exact: true }).fill("A1");
    await page.getByLabel("who").fill("Ada");
    await button(page, "Run command").click();
    const token = JSON.parse(await answer(page));
    await row(region(page, "Table seats"), token).waitFor();
    await row(region(page, "Timers"), "release").waitFor();
    await region(page, "Timers").getByRole("cell", { name: "release", exact: true }).waitFor();
    await page.getByRole("link", { name: "hamlet/<i>1?" }).waitFor();
    await screenshot(page, "objects");
    await row(events, /hamlet\/<i>1\?.*"held"/).waitFor();

    // A refusal ends the retries of a command.
    const ids = [];
    page.on("request", (request) => request.url().endsWith("/hold") && ids.push(request.headers()["idempotency-key"]));
    await loseAnswer(page, "**/hold");
    for (const outcome of ["may have taken effect", /^taken: /, /^taken: /]) {
      await Promise.all([page.waitForRequest("**/hold"), button(page, "Run command").click()]);
      await sees(page.getByRole("alert"), outcome);
    }
    assert.deepEqual(
      ids.map((id) => id === ids[0]),
      [true, true, false],
    );
    await page.getByLabel("Method").selectOption("taken");
    await button(page, "Run query").click();
    assert.deepEqual(JSON.parse(await answer(page)), ["A1"]);
  });

  test("arguments of each type arrive as typed, and 64-bit numbers are not rounded", async (t) => {
    await cluster.json("POST /admin/plugin", echoModule("0.1.0"));
    await cluster.json("POST /admin/keyspace", { keyspace: "mirror", plugin: "echo", version: "0.1.0" });
    const page = await visit(t, "keyspaces/mirror?key=a");
    await page.getByLabel("amount").fill("1.5");
    await button(page, "Run command").click();
    await sees(page.getByRole("alert"), "amount has to be a whole number");
    await page.getByLabel("amount").fill("18446744073709551615");
    await page.getByLabel("colour").selectOption('"green"');
    await page.getByLabel("urgent", { exact: true }).selectOption("false");
    assert.match(await page.getByLabel("lines").inputValue(), /^\[\{"next":/);
    await page.getByLabel("lines").fill('[{"price": 9007199254740993}]');
    await button(page, "Run command").click();
    const expected =
      '{"amount":18446744073709551615,"colour":"green","lines":[{"price":9007199254740993}],"urgent":false}';
    assert.equal((await answer(page)).replace(/\s/g, ""), expected);
    await screenshot(page, "form");
    for (const json of ["null", '""']) {
      await page.getByLabel("If note is empty").selectOption(json);
      await button(page, "Run command").click();
      await sees(page.getByRole("status", { name: "Answer" }), `"note": ${json}`);
    }
  });

  test("the last object of a long list opens in view, also on a phone", async (t) => {
    await cluster.json("POST /admin/plugin", readFileSync(process.env.BOARD));
    await cluster.json("POST /admin/keyspace", { keyspace: "many", plugin: "board", slots: 1 });
    t.after(() => cluster.cli("keyspace delete many --force"));
    const add = (_, number) => cluster.json(`POST /ks/many/objects/show${10 + number}/add`, { amount: 1 });
    await Promise.all(Array.from({ length: 48 }, add));
    const page = await visit(t, "keyspaces/many");
    for (const [name, size] of Object.entries({ show57: page.viewportSize(), show56: PHONE })) {
      await page.setViewportSize(size);
      await page.getByRole("link", { name }).click();
      const method = region(page, name).getByLabel("Method");
      await until(`the form of ${name} to be in view`, async () => {
        const { y, height } = await method.boundingBox();
        return y >= 0 && y + height <= size.height;
      });
      assert.ok(size === PHONE || (await region(page, "Objects").evaluate((list) => list.scrollTop > 0)));
      await screenshot(page, name, ["light"]);
    }
  });

  test("a struct has a field for each member, and a list shows its type", async (t) => {
    const properties = { shade: { $ref: "#/$defs/Colour" }, size: { type: "integer" }, label: { type: "string" } };
    const more = [{ name: "box", required: true, schema: { type: "object", properties, required: ["shade", "size"] } }];
    await cluster.json("POST /admin/plugin", echoModule("0.1.0", { plugin: "boxes", more }));
    await cluster.json("POST /admin/keyspace", { keyspace: "boxes", plugin: "boxes" });
    t.after(() => cluster.cli("keyspace delete boxes --force"));
    const page = await visit(t, "keyspaces/boxes?key=a");
    await sees(page, /Array<\{ .*price\?: integer/);
    await page.getByLabel("amount").fill("1");
    await page.getByLabel("box.shade").selectOption('"green"');
    await button(page, "Run command").click();
    await sees(page.getByRole("alert"), "box.size has to be a whole number");
    await page.getByLabel("box.size").fill("3");
    await button(page, "Run command").click();
    assert.deepEqual(JSON.parse(await answer(page)).box, { shade: "green", size: 3 });
    await screenshot(page, "struct");
  });

  test("a failure names its key and method, in the log and on the object's page", async (t) => {
    await cluster.json("POST /admin/keyspace", { keyspace: "faulty", plugin: "seats" });
    t.after(() => cluster.cli("keyspace delete faulty --force"));
    await cluster.json("POST /ks/faulty/admin/plugin/seats/activate", {
      version: "0.1.0",
      shards: "all",
      fuel: 500_000,
    });
    const heavy = JSON.stringify({ seat: "A1", who: "\n".repeat(200_000) });
    for (const key of ["%3Cb%3Ea", "other"])
      assert.equal((await cluster.ask(`POST /ks/faulty/objects/${key}/hold`, heavy)).status, 500);
    const page = await visit(t, "plugins/faulty");
    // A failure's backtrace follows a moment later, in a row with the same key and method.
    const failure = (card, text) => row(region(page, card), text).filter({ hasNotText: "backtrace: " });
    await failure("Log", /other\s*hold/).waitFor();
    await screenshot(page, "log");
    await failure("Log", "hold").getByRole("link", { name: "<b>a" }).click();
    await failure("Recent failures", /hold.*fuel.*<b>a/).waitFor();
    assert.equal(await failure("Recent failures", "hold").count(), 1);
    await screenshot(page, "object-failures");
  });

  test("the chosen type applies to the list, the state, the methods and the events", async (t) => {
    await cluster.json("POST /admin/plugin", echoModule("0.1.0", { plugin: "store", added: ["Stock"] }));
    await cluster.json("POST /admin/keyspace", { keyspace: "store", plugin: "store" });
    const page = await visit(t, "keyspaces/store");
    const asks = (route, action) =>
      Promise.all([page.waitForRequest(new RegExp(`/${route}\\?.*type=Stock`)), action()]);
    await asks("objects", () => page.getByLabel("Type", { exact: true }).selectOption("Stock"));
    await asks("objects/-", () => open(page, "tea"));
    assert.deepEqual(await page.getByLabel("Method").locator("option").allTextContents(), ["Stock.echo (command)"]);
    await screenshot(page, "types");
    await asks("watch", () => page.getByRole("link", { name: "Events" }).click());
  });

  test("a plugin without an interface takes raw requests, and a command whose answer is lost runs once", async (t) => {
    await cluster.json("POST /admin/keyspace", { keyspace: "jobs", plugin: "queue" });
    const page = await visit(t, "keyspaces/jobs/call");
    await page.getByLabel("Key", { exact: true }).fill("mail");
    await page.getByLabel("Request").fill('{"op": "send", "body": "hello"}');
    await page.getByLabel("Send it as a command").check();
    await loseAnswer(page, "**/apply/");
    await button(page, "Run command").click();
    await sees(page.getByRole("alert"), "may have taken effect");
    // A look in between, and another form.
    await page.getByRole("link", { name: "Events" }).click();
    await page.getByRole("link", { name: "Call" }).click();
    await page.getByLabel("Key", { exact: true }).fill("mail");
    await page.getByLabel("Request").fill('{"op": "status"}');
    await button(page, "Run query").click();
    assert.match(await answer(page), /"messages":1/);
    await page.getByLabel("Request").fill('{"op": "send", "body": "hello"}');
    await page.getByLabel("Send it as a command").check();
    await button(page, "Run command").click();
    assert.match(await answer(page), /^\{"id":/);
    await screenshot(page, "call");
    assert.equal((await cluster.json("POST /ks/jobs/query/mail", { op: "status" })).messages, 1);

    const sent = await counting(page, "POST");
    await secondClick(button(page, "Run command"));
    assert.equal(await sent(), 0);
    await page.getByLabel("Key", { exact: true }).focus();
    await page.keyboard.down("Enter");
    await answer(page);
    await page.keyboard.down("Enter");
    assert.equal(await sent(), 1);
    assert.equal((await cluster.json("POST /ks/jobs/query/mail", { op: "status" })).messages, 2);
  });
}
