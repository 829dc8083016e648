// The plugin of the scenarios `workflows`, `sleepers` and `live`.

import { days } from "raftkv-plugin";
import type { Cx, Int, QueryCx, Workflow } from "raftkv-plugin";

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

  begin(cx: Cx, counters: string[]): void {
    cx.start("run", Counter.steps, counters);
  }
  static async steps(wf: Workflow, counters: string[]): Promise<string> {
    for (const key of counters) await wf.to(Counter, key).add();
    return "counted";
  }

  retire(cx: Cx, runs: Int): void {
    for (let run = 0; run < runs; run++) cx.start(`run-${run}`, Counter.sleeper);
  }
  static async sleeper(wf: Workflow): Promise<void> {
    await wf.sleep(days(30));
  }
}
