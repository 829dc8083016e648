import { Cron } from "croner";
import type { Cx, Workflow } from "raftkv-plugin";

export class Schedule {
  begin(cx: Cx, pattern: string, timezone: string): void {
    cx.start("run", Schedule.run, pattern, timezone);
  }
  static async run(wf: Workflow, pattern: string, timezone: string): Promise<void> {
    const cron = new Cron(pattern, { timezone });
    for (let next = cron.nextRun(); next; next = cron.nextRun()) {
      await wf.sleep(next);
      await wf.http("api").post("/reports", { at: next });
    }
  }
}
