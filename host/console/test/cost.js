/** Prints the CPU time that an open page costs the browser and the nodes: the difference to a blank tab, in turns. */

import { readFileSync, readdirSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { browser, cluster, region, screenshot, start, stop, visit } from "./support.js";

const SHARDS = Number(process.env.SHARDS ?? 4);
const SECONDS = Number(process.env.DURATION ?? 60);
const ROUNDS = Number(process.env.ROUNDS ?? 2);
/** A page is read less often after a minute without input. */
const SETTLE_MS = 60_000;

/** From the scheduler's nanoseconds, since clock ticks are too coarse. */
function cpuSeconds(pid) {
  const ofThread = (thread) => {
    try {
      return Number(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "utf8").split(" ")[0]) / 1e9;
    } catch {
      return 0;
    }
  };
  return new Map(readdirSync(`/proc/${pid}/task`).map((thread) => [thread, ofThread(thread)]));
}

async function percentOfCore(session, settleMs) {
  await sleep(settleMs);
  const { processInfo } = await session.send("SystemInfo.getProcessInfo");
  const groups = [processInfo.map(({ id }) => id), cluster.nodes.map(({ pid }) => pid)];
  const read = () => groups.map((pids) => new Map(pids.flatMap((pid) => [...cpuSeconds(pid)])));
  const before = read();
  await sleep(SECONDS * 1000);
  const grown = (threads, place) =>
    [...threads].reduce((sum, [id, now]) => sum + now - (before[place].get(id) ?? 0), 0);
  return read().map((threads, place) => `${((100 * grown(threads, place)) / SECONDS).toFixed(2)} %`);
}

await start(SHARDS);
try {
  const session = await browser.newBrowserCDPSession();
  const page = await visit({ after() {} }, "overview");
  await region(page, "Health").waitFor();
  const home = page.url().split("#")[0];
  const results = [];
  for (let round = 0; round < ROUNDS; round++) {
    for (const name of ["blank", "overview", "shards"]) {
      await page.goto(name === "blank" ? `${home}licences.txt` : `${home}#/${name}`);
      const [inBrowser, inNodes] = await percentOfCore(session, name === "overview" ? SETTLE_MS : 10_000);
      results.push({ page: name, browser: inBrowser, "three nodes": inNodes });
    }
  }
  await screenshot(page, `shards-${SHARDS}`);
  console.log(`Share of one core with ${SHARDS} idle shards, over ${SECONDS} s:`);
  console.table(results);
} finally {
  await stop();
}
