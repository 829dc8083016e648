// Drives Chromium for a test. Each line of stdin is a step, and gets a line of JSON. A failure ends the process.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { type Page, chromium } from "playwright-core";

const STEPS = {
  open: (page: Page, url: string) => page.goto(url).then(() => null),
  click: (page: Page, selector: string) => page.locator(selector).click(),
  fill: (page: Page, text: string) => page.locator("input").fill(text),
  see: (page: Page, selector: string) => page.locator(selector).first().waitFor(),
  texts: (page: Page, selector: string) => page.locator(selector).allTextContents(),
  evaluate: (page: Page, code: string) => page.evaluate(code),
};

async function main(): Promise<void> {
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
  const windows = new Map<string, Page>();
  const thrown: Error[] = [];
  for await (const line of createInterface(process.stdin)) {
    const [name, step, text] = JSON.parse(line) as [string, keyof typeof STEPS, string];
    const page = windows.get(name) ?? (await browser.newPage()).on("pageerror", (error) => thrown.push(error));
    windows.set(name, page);
    page.setDefaultTimeout(90_000);
    try {
      const result = await STEPS[step](page, text);
      assert.deepEqual(thrown, []);
      console.log(JSON.stringify(result ?? null));
    } catch (error) {
      console.error(`${name} shows:`, await page.innerText("body"), thrown);
      throw error;
    }
  }
  await browser.close();
}

void main();
