/** Browsing, editing and following keys. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import {
  button,
  carryOut,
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

const MARKUP = '<img src=x onerror="alert(1)"><script>alert(2)</script>';

const valueOf = async (path) => Buffer.from(await (await cluster.ask(`GET ${path}`)).arrayBuffer());

async function search(page, prefix) {
  await page.getByLabel("Prefix").fill(prefix);
  await button(page, "Search").click();
}

async function submit(page, verb = "Save") {
  await button(page.getByRole("dialog"), verb).click();
  await page.getByRole("dialog").waitFor({ state: "hidden" });
}

export function keyTests() {
  test("a keyspace is created, and its keys are added, paged and deleted after a question", async (t) => {
    const page = await visit(t, "keyspaces");
    await button(page, "New keyspace…").click();
    await page.getByLabel("Name").fill("sessions");
    await carryOut(page, "Create");
    await row(page, /sessions\s*serving/).waitFor();
    await screenshot(page, "keyspaces");
    await page.getByRole("link", { name: "sessions" }).click();
    await sees(page, "No keys yet");
    await button(page, "New key…").click();
    await page.getByRole("dialog").getByLabel("Key", { exact: true }).fill("..");
    await page.getByLabel("Value").fill("dots");
    await submit(page);
    await row(page, "dots").waitFor();

    const put = (number) => cluster.json(`PUT /ks/sessions/kv/user:${100 + number}`, `{"visits":${number}}`);
    await Promise.all(Array.from({ length: 60 }, (_, number) => put(number)));
    await search(page, "user:");
    await button(page, "Next").click();
    await button(page, "user:159").click();
    await page.getByLabel("Value").fill("draft");
    for (const cancel of [() => button(page, "Cancel").click(), () => page.keyboard.press("Escape")]) {
      await button(page, "Delete…").click();
      await sees(page, "This cannot be undone");
      await cancel();
      assert.equal(await page.getByLabel("Value").inputValue(), "draft");
    }
    await button(page, "Delete…").click();
    await sees(page, "This cannot be undone");
    assert.equal((await cluster.ask("GET /ks/sessions/kv/user:159")).status, 200);
    await submit(page, "Delete");
    await button(page, "user:159").waitFor({ state: "detached" });
    assert.equal((await cluster.ask("GET /ks/sessions/kv/user:159")).status, 404);
    await button(page, "Previous").click();
    await button(page, "user:100").waitFor();
  });

  test("markup, control characters and any bytes stay text, and an edit changes nothing else", async (t) => {
    const cases = [
      [encodeURIComponent(MARKUP), MARKUP, Buffer.from(`${MARKUP}\n\\x41 \\\\`)],
      ["a%E2%80%AEgpj.exe%1B", "a\\xe2\\x80\\xaegpj.exe\\x1b", Buffer.from("\ufeffwindows\r\nlines\r\n")],
      ["%FF%00", "\\xff\\x00", Buffer.from(Array.from({ length: 256 }, (_, byte) => byte))],
      ["l".repeat(20_000), "llllllll", Buffer.from("\nbegins with a line feed")],
    ];
    for (const [key, , value] of cases) await cluster.json(`PUT /kv/odd/${key}?ttl=1h`, value);
    const page = await visit(t, "keyspaces/default");
    await search(page, "odd/");
    for (const [key, shown, value] of cases) {
      await page.locator("button", { hasText: `odd/${shown}` }).click();
      await page.getByLabel("Value").press("Control+End");
      await page.keyboard.type("!");
      if (key === "%FF%00") await screenshot(page, "key");
      await submit(page);
      assert.deepEqual(await valueOf(`/kv/odd/${key}`), Buffer.concat([value, Buffer.from("!")]));
      const ttl = Number((await cluster.ask(`GET /kv/odd/${key}`)).headers.get("raftkv-ttl-ms"));
      assert.ok(ttl > 3_000_000 && ttl <= 3_660_000, `${ttl}`);
    }
    await row(page, `${MARKUP}\\x0a`).waitFor();
    assert.equal(await page.locator("main img, main script").count(), 0);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    await screenshot(page, "keys");
  });

  test("a search can be shared, and shows whole keys, ordinary text and expiries", async (t) => {
    const prefix = `tenants/${"0123456789".repeat(7)}/`;
    const text = "❤\ufe0f 👩\u200d💻 می\u200cخواهم 5\u00a0kg";
    await cluster.json(`PUT /kv/${prefix}one?ttl=30d`, text);
    await cluster.json(`PUT /kv/${prefix}two`, '{"id":18446744073709551615,"price":1.0,"tags":["a, b"]}');
    const page = await visit(t, "keyspaces/default");
    await search(page, prefix);
    await page.reload();
    await row(page, /\/two.*never/).waitFor();
    await row(page, /\/one.*\d{4}, \d\d:\d\d/).waitFor();
    assert.deepEqual([await page.locator("tbody tr").count(), await page.locator(".escape").count()], [2, 0]);
    await screenshot(page, "search");

    await button(page, `${prefix}one`).click();
    assert.match(await page.getByLabel("Time to live").inputValue(), /^(30d|29d 23h)/);
    await page.getByLabel("Value").press("Control+End");
    await page.keyboard.type("!");
    await page.keyboard.press("Escape");
    await button(page, "Keep editing").click();
    await page.getByLabel("Time to live").fill("1h 30m");
    await submit(page);
    const stored = await cluster.ask(`GET /kv/${prefix}one`);
    assert.deepEqual([await stored.text(), Math.round(stored.headers.get("raftkv-ttl-ms") / 600_000)], [`${text}!`, 9]);

    await button(page, `${prefix}two`).click();
    const indented = '{\n  "id": 18446744073709551615,\n  "price": 1.0,\n  "tags": [\n    "a, b"\n  ]\n}';
    assert.equal(await page.getByRole("dialog").locator("pre").innerText(), indented);
    await page.getByLabel("Time to live").fill("1s");
    await page.keyboard.press("Escape");
    await screenshot(page, "discard");
    await submit(page, "Discard");
  });

  test("a long value is not edited, and can be downloaded", async (t) => {
    const value = Buffer.alloc(1 << 20, "\xff\r", "latin1");
    await cluster.json("PUT /kv/long", value);
    const page = await visit(t, "keyspaces/default");
    await search(page, "long");
    await button(page, "long").click();
    const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Download").click()]);
    assert.ok(readFileSync(await download.path()).equals(value));
    await page.getByLabel("Time to live").fill("1d");
    await submit(page);
    assert.ok((await valueOf("/kv/long")).equals(value));

    await button(page, "long").click();
    await page.getByLabel("Time to live").fill("2d");
    await cluster.json("PUT /kv/long", "newer");
    await button(page, "Save").click();
    await submit(page, "Set its time to live");
    assert.equal(`${await valueOf("/kv/long")}`, "newer");
  });

  test("an edit does not overwrite another writer unasked, also with versions beyond 2^53", async (t) => {
    // A restore makes versions skip ahead.
    await cluster.cli("keyspace create small --slots 1");
    await cluster.cli("--keyspace small backup create saved");
    await cluster.cli("--keyspace restored restore saved");
    const path = "/ks/restored/kv/doc";
    const { version } = await cluster.json(`PUT ${path}`, "first");
    assert.ok(BigInt(version) > 2n ** 53n, version);
    const page = await visit(t, "keyspaces/restored");
    await button(row(page, version), "doc").click();
    await page.getByLabel("Value").fill("mine");
    const theirs = await cluster.json(`PUT ${path}`, "theirs");
    await button(page, "Save").click();
    await sees(page, `Nothing was written: the key now has version ${theirs.version}`);
    assert.equal(`${await valueOf(path)}`, "theirs");
    await screenshot(page, "conflict");
    await submit(page, "Overwrite");
    assert.equal(`${await valueOf(path)}`, "mine");
  });

  test("a deletion or a new TTL that meets a conflict never writes the old value back", async (t) => {
    await cluster.json("PUT /kv/contested", "old");
    const page = await visit(t, "keyspaces/default?prefix=contested");
    const dialog = page.getByRole("dialog");
    await button(page, "contested").click();
    await button(dialog, "Delete…").click();
    await cluster.json("PUT /kv/contested", "second");
    await button(dialog, "Delete").click();
    await sees(dialog.locator("pre"), "second");
    assert.deepEqual(await dialog.getByRole("button").allInnerTexts(), ["Cancel", "Delete anyway"]);

    await button(dialog, "Cancel").click();
    assert.equal(await page.getByLabel("Value").inputValue(), "second");
    await page.getByLabel("Time to live").fill("1h");
    await cluster.json("PUT /kv/contested", "third");
    await button(dialog, "Set its time to live").click();
    await sees(dialog.locator("pre"), "third");
    await submit(page, "Set its time to live");
    assert.equal(`${await valueOf("/kv/contested")}`, "third");
  });

  test("a list has a time, and drops what a dialog has found to be out of date", async (t) => {
    for (const key of ["changed", "gone"]) await cluster.json(`PUT /kv/dated/${key}`, "old");
    const page = await visit(t, "keyspaces/default?prefix=dated/");
    await button(page, "dated/gone").waitFor();
    await cluster.json("DELETE /kv/dated/gone");
    await button(page, "dated/gone").click();
    await sees(page.getByRole("dialog"), "has been deleted");
    await submit(page, "Close");
    await button(page, "dated/gone").waitFor({ state: "detached" });

    await button(page, "dated/changed").click();
    await page.getByLabel("Value").fill("mine");
    await cluster.json("PUT /kv/dated/changed", "theirs");
    await button(page, "Save").click();
    await button(page, "Overwrite").waitFor();
    await submit(page, "Cancel");
    await row(page, "theirs").waitFor();

    await sees(page, /^As of \d\d:\d\d:\d\d/);
    await cluster.json("PUT /kv/dated/far?ttl=99999999999d", "v");
    await button(page, "Reload").click();
    await row(page, /far.*after the year 9999/).waitFor();
  });

  test("a key outside the list is confirmed, and a wrong TTL is refused in the form's words", async (t) => {
    const page = await visit(t, "keyspaces/default?prefix=inside/");
    const dialog = page.getByRole("dialog");
    await button(page, "New key…").click();
    await dialog.getByLabel("Key", { exact: true }).fill("outside");
    for (const [ttl, refusal] of [
      ["99999999999d", "Time to live: at most 36500d"],
      ["0s", "Time to live has to be above 0"],
    ]) {
      await page.getByLabel("Time to live").fill(ttl);
      await button(dialog, "Save").click();
      await sees(dialog.getByRole("alert"), refusal);
    }
    await page.getByLabel("Time to live").fill("1h");
    await submit(page);
    await sees(region(page, "Outcome"), "The key outside was saved.");
  });

  test("a second Enter or click does not overwrite a key", async (t) => {
    await cluster.json("PUT /kv/taken", "precious");
    const page = await visit(t, "keyspaces/default");
    const sent = await counting(page, "PUT");
    await button(page, "New key…").click();
    await page.getByRole("dialog").getByLabel("Key", { exact: true }).fill("taken");
    await page.keyboard.press("Enter");
    await button(page, "Overwrite").waitFor();
    await page.keyboard.press("Enter");
    await secondClick(button(page, "Overwrite"));
    assert.equal(await sent(), 1);
    assert.equal(`${await valueOf("/kv/taken")}`, "precious");
  });

  test("a write whose answer is lost is not taken for another writer's", async (t) => {
    await cluster.json("PUT /kv/lost", "old");
    const page = await visit(t, "keyspaces/default");
    await search(page, "lost");
    await button(page, "lost").click();
    await page.getByLabel("Value").fill("new");
    await loseAnswer(page, /if_version/);
    await button(page, "Save").click();
    await sees(page, "may have taken effect");
    await button(page, "Save").click();
    await sees(page, "Your earlier attempt may have done this");
    await button(page, "Delete…").click();
    await loseAnswer(page, /if_version/);
    await button(page, "Delete").click();
    await sees(page, "may have taken effect");
    await submit(page, "Delete");
    assert.equal((await cluster.ask("GET /kv/lost")).status, 404);
  });

  test("a write that ends after its dialog was closed keeps the next draft, and reports its failure", async (t) => {
    const page = await visit(t, "keyspaces/default");
    await search(page, "late");
    const held = [];
    await page.route(/if_version/, (route) => void held.push(route));
    const key = page.getByRole("dialog").getByLabel("Key", { exact: true });
    for (const count of [1, 2]) {
      await button(page, "New key…").click();
      await button(page, "Save").click();
      await button(page, "Close").click();
      await until("the request", () => held.length === count);
    }
    await button(page, "New key…").click();
    await key.fill("draft");
    await held[0].continue();
    await page.locator("tbody button", { hasText: "late" }).waitFor();
    await held[1].continue();
    await sees(page, "A request failed after its dialog was closed");
    assert.equal(await key.inputValue(), "draft");
  });

  test("events appear as they happen, and only the last 500 are kept", async (t) => {
    const page = await visit(t, "keyspaces/default/events");
    await sees(region(page, /^Events/), /^live$/);
    await cluster.json(`PUT /kv/${encodeURIComponent(MARKUP)}`, "hello");
    await cluster.json(`DELETE /kv/${encodeURIComponent(MARKUP)}`);
    await row(page, /delete\s*<img src=x/).waitFor();
    await row(page, /put\s*<img src=x.*hello/).waitFor();
    await screenshot(page, "events");
    const operations = Array.from({ length: 100 }, (_, number) => ({ put: { key: `{many}${number}`, value: "v" } }));
    for (let round = 0; round < 6; round++) await cluster.json("POST /kv-atomic", { operations });
    await until("all events", async () => /the last 500 of 60\d/.test(await region(page, /^Events/).innerText()));
    await sees(page, "1 to 50 of 500");
  });
}
