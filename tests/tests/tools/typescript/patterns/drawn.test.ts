import assert from "node:assert/strict";
import { test } from "node:test";
import { minutes } from "raftkv-plugin";
import { testObjects } from "raftkv-plugin/testing";

import type { default as Drawn, Operation } from "./drawn.js";

const VERSIONS = ["tests/drawn.ts", "tests/redrawn.ts"] as const;
const LEAVES = ["work", "work", "sleep", "race"];
const HANDLERS = ["catch", "undo", "fallback", "finally", "finally"];
const KINDS = [...LEAVES, ...HANDLERS, "each", "all", "all", "settled", "limit", "child", "detached"];

function generator(seed: number): (below: number) => number {
  let state = seed + 1;
  return (below) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * below);
  };
}

/** A restart is never beside another branch, whose work it would leave half done. It would also skip a refund. */
function draw(random: (below: number) => number): Operation[] {
  let count = 0;
  const operation = (depth: number, isAlone: boolean): Operation => {
    const alone = depth === 0 ? ["restart"] : ["restart", "refund", "refund"];
    const kinds = [...(depth === 0 ? LEAVES : KINDS), ...(isAlone ? alone : [])];
    const [kind = "", id] = [kinds[random(kinds.length)], ++count];
    const length = LEAVES.includes(kind) || kind === "restart" ? 0 : 1 + random(3);
    const staysAlone = isAlone && !["all", "settled", "limit", "refund"].includes(kind);
    return { kind, id, parts: Array.from({ length }, () => operation(depth - 1, staysAlone)) };
  };
  return [1, 2, 3].map(() => operation(3, true));
}

test("a drawn program does its work once, and only cleans up after a cancellation", async () => {
  const objects = await testObjects<Drawn>(VERSIONS[0]);
  const ends: Record<string, number> = {};
  let requests: { run: string; what: string; id: string; key: string | undefined }[] = [];
  objects.onHttp("api", ({ path, headers }) => {
    const [, run = "", what = "", id = ""] = path.split("/");
    requests.push({ run, what, id, key: headers["idempotency-key"] });
    return { status: what === "refused" ? 400 : 200 };
  });
  const ids = (what: string) => requests.filter((one) => one.what === what).map(({ id }) => id).sort();
  let isNext = false;
  for (let seed = 0; seed < 40; seed++) {
    const [random, key] = [generator(seed), String(seed)];
    const [object, rounds] = [objects.at(key), draw(random)];
    const program = `seed ${seed}: ${JSON.stringify(rounds)}`;
    const isRunning = async (name: string) => (await objects.run(key, name))?.status === "running";
    let stoppedAt: number | undefined;
    requests = [];
    await object.begin(rounds);
    for (let input = 0; await isRunning("run"); input++) {
      assert.ok(input < 2000, program);
      const choice = random(30);
      if (choice < 18) await objects.deliver(1);
      else if (choice < 24) await objects.runFor(minutes(1), { deliver: false });
      else if (choice < 27) await object.give(input);
      else if (choice < 29 && seed % 2 === 1 && (await object.stop())) stoppedAt ??= requests.length;
      // A switch also discards the suspended functions, as a killed leader does.
      else if (choice === 29 && random(4) === 0) await objects.switchTo(VERSIONS[(isNext = !isNext) ? 1 : 0]);
    }
    await objects.deliver();
    const settledAt = requests.length;
    for (let round = 0; round < 60; round++) {
      await objects.runFor(minutes(1));
      await objects.deliver();
    }
    const { status = "", error, result } = (await objects.run(key, "run")) ?? {};
    const isWork = ({ what }: { what: string }) => what !== "enter" && what !== "leave";
    assert.deepEqual(ids("leave"), ids("enter"), program);
    assert.deepEqual(ids("acquire").filter((id) => !ids("leave").includes(id)), [], program);
    assert.equal(new Set(requests.map(({ what, id }) => `${what} ${id}`)).size, requests.length, program);
    assert.equal(new Set(requests.map((one) => one.key)).size, requests.length, program);
    if (stoppedAt === undefined) {
      assert.equal(status, "done", program);
      // The last round has no steps, so it takes no signal.
      assert.equal(result, ids("handle").length, program);
    } else {
      assert.deepEqual(requests.slice(stoppedAt).filter((one) => one.run === "run" && isWork(one)), [], program);
      assert.deepEqual(requests.slice(settledAt).filter(isWork), [], program);
      assert.ok(status === "done" || error?.name === "cancelled", `${program}: ${JSON.stringify(error)}`);
    }
    ends[status] = (ends[status] ?? 0) + 1;
  }
  assert.ok((ends["done"] ?? 0) >= 10 && (ends["cancelled"] ?? 0) >= 10, JSON.stringify(ends));
});
