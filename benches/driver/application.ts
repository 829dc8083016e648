// The plugin of the scenarios `workflows`, `sleepers` and `live`.

import { days } from "raftkv-plugin";
import type { Cx, Int, QueryCx, Workflow } from "raftkv-plugin";

/** The steps at each end of a run that are timed. */
const TIMED = 200;

export default class Counter {
  private sum: Int = 0;

  add(cx: Cx): Int {
    return ++this.sum;
  }
  /** @web */
  total(): Int {
    return this.sum;
  }
  /** @web */
  personal(cx: QueryCx): Int {
    return cx.user ? this.sum : -1;
  }

  begin(cx: Cx, steps: Int, first: Int, counters: Int): void {
    cx.start("run", Counter.steps, steps, first, counters);
  }
  /** Gives the milliseconds of the first and of the last steps. */
  static async steps(wf: Workflow, steps: Int, first: Int, counters: Int): Promise<{ early: number; late: number }> {
    const times = [Date.now()];
    for (let step = 0; step < steps; step++) {
      await wf.to(Counter, `counter-${(first + step) % counters}`).add();
      times.push(Date.now());
    }
    const span = (part: number[]): number => (part.at(-1) ?? 0) - (part[0] ?? 0);
    return { early: span(times.slice(0, TIMED + 1)), late: span(times.slice(-TIMED - 1)) };
  }

  retire(cx: Cx, runs: Int): void {
    for (let run = 0; run < runs; run++) cx.start(`run-${run}`, Counter.sleeper);
  }
  static async sleeper(wf: Workflow): Promise<void> {
    await wf.sleep(days(30));
  }
}
