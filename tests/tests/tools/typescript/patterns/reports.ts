// The workflows of bug reports in other durable-execution systems. `reports.test.ts` names their sources.

import { type Cx, type Int, type Workflow, hours, seconds } from "raftkv-plugin";

/** The test builds a second version, in which this is true. */
const IS_NEXT: boolean = false;

const step = (wf: Workflow, name: string) => wf.http("api").post(`/${name}`);

const SCENARIOS = {
  async lateRejection(wf: Workflow) {
    const early = step(wf, "a");
    await wf.sleep(seconds(10));
    return early.then(
      () => "unhandled",
      () => "handled",
    );
  },
  async bugAfterSleep(wf: Workflow) {
    await step(wf, "a");
    await wf.sleep(seconds(10));
    return (JSON.parse(IS_NEXT ? '{"plan":"pro"}' : "null") as { plan: string }).plan;
  },
  async bugBeforeUndo(wf: Workflow) {
    await step(wf, "a");
    try {
      await step(wf, (JSON.parse(IS_NEXT ? '{"path":"b"}' : "null") as { path: string }).path);
    } catch (error) {
      await step(wf, "undo");
      throw error;
    }
    await step(wf, "c");
  },
  async cancelBesideResult(wf: Workflow) {
    await step(wf, "a");
    await wf.sleep(hours(1));
    await step(wf, "b");
  },
  async shieldedWait(wf: Workflow) {
    let isAcknowledged = false;
    wf.onSignal("go", () => (isAcknowledged = true));
    try {
      await wf.sleep(hours(1));
    } finally {
      await wf.shield(async () => {
        await wf.until(() => isAcknowledged, seconds(10));
        await step(wf, "release");
      });
    }
  },
  async expiredWaits(wf: Workflow) {
    for (let round = 0; round < 3; round++) await wf.signal<Int>("value", { timeout: seconds(1) });
    for (let round = 0; round < 3; round++) await Promise.race([wf.signal<Int>("value"), wf.sleep(seconds(1))]);
    return wf.signal<Int>("value");
  },
  async falseOnWaking(wf: Workflow) {
    let [isBusy, done] = [false, 0];
    wf.onSignal<Int>("value", async (job) => {
      await wf.until(() => !isBusy);
      isBusy = true;
      await step(wf, `begin${job}`);
      await step(wf, `end${job}`);
      isBusy = false;
      done++;
    });
    await wf.until(() => done === 3);
  },
  async failedJoin(wf: Workflow) {
    const tasks = ["a", "bad", "b", "c"].map((name) => step(wf, name));
    await Promise.all(tasks).catch(() => undefined);
    const results = [];
    for (const task of tasks) results.push(await task.then(({ status }) => status).catch(() => "refused"));
    return results;
  },
  async eviction(wf: Workflow) {
    console.log("start");
    try {
      await wf.signal("go");
    } finally {
      console.log("end");
      await step(wf, `release/${wf.key}`);
    }
  },
  async winner(wf: Workflow) {
    const winner = await Promise.race(["slow", "fast"].map((name) => step(wf, name).then(() => name)));
    await step(wf, `record/${winner}`);
    await wf.signal("go");
    return winner;
  },
  async swapped(wf: Workflow) {
    await step(wf, IS_NEXT ? "c" : "a");
    await step(wf, "b");
    await wf.signal("go");
  },
  async shortened(wf: Workflow) {
    await step(wf, "a");
    if (IS_NEXT) return;
    await step(wf, "b");
    await wf.signal("go");
  },
  async patchedBranch(wf: Workflow) {
    const branch = async () => {
      if (IS_NEXT && wf.patched("b")) await step(wf, "b");
      await step(wf, "a");
    };
    await Promise.all([branch(), wf.sleep(hours(1))]);
  },
};

export default class Report {
  begin(cx: Cx, scenario: keyof typeof SCENARIOS): void {
    cx.start("run", Report.run, scenario);
  }
  static async run(wf: Workflow, scenario: keyof typeof SCENARIOS): Promise<unknown> {
    return (await SCENARIOS[scenario](wf)) ?? null;
  }
  go(cx: Cx): boolean {
    return cx.signal("run", "go");
  }
  send(cx: Cx, values: Int[]): void {
    for (const value of values) cx.signal("run", "value", value);
  }

  collect(cx: Cx): void {
    cx.start("run", Report.collecting, []);
  }
  static async collecting(wf: Workflow, carried: Int[]): Promise<Int[]> {
    const items = [...carried];
    wf.onSignal<Int>("value", (value) => items.push(value));
    await wf.until(() => items.length > carried.length);
    return items.length < 4 ? wf.restart(items) : items;
  }

  beginParent(cx: Cx): void {
    cx.start("run", Report.parent);
  }
  beginStranger(cx: Cx): void {
    cx.start("x", Report.sleeper);
  }
  static async parent(wf: Workflow): Promise<void> {
    await wf.child("x", Report.sleeper);
  }
  static async sleeper(wf: Workflow): Promise<void> {
    await wf.sleep(hours(1));
  }
}
