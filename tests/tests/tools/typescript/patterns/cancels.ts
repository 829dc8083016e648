// Workflows with steps that their function does not await.

import { type Cx, type Workflow } from "raftkv-plugin";

const post = (wf: Workflow, name: string) => wf.http("api").post(`/${name}`);

export default class Job {
  begin(cx: Cx, how: string): void {
    cx.start("run", Job.run, how);
  }

  leave(cx: Cx): void {
    cx.start("run", Job.leaving);
    cx.signal("run", "leave");
  }

  static async leaving(wf: Workflow): Promise<void> {
    let hasLeft = false;
    wf.onSignal("leave", async () => {
      hasLeft = true;
      await post(wf, "refund");
      await post(wf, "mail");
    });
    await wf.until(() => hasLeft);
  }

  static async run(wf: Workflow, how: string): Promise<void> {
    const bill = () => wf.keyspace("bills").bytes("k").send(new Uint8Array());
    if (how === "any") await Promise.any([post(wf, "slow"), bill()]);
    else if (how === "handler") await new Promise((resolve) => wf.onSignal("go", resolve));
    else {
      if (how === "race") await Promise.race([post(wf, "slow"), post(wf, "fast")]);
      else void post(wf, "slow");
      await bill();
    }
    await post(wf, "ship");
  }
}
