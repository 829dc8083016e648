// A run that answers questions, and one that reads long answers.

import { type Cx, type Int, Invalid, type Workflow, hours } from "raftkv-plugin";

export default class Tab {
  open(cx: Cx): void {
    cx.start("r", Tab.count, 0);
  }

  ask(cx: Cx, signal: string, value: Int): string {
    return cx.ask("r", signal, value);
  }

  askMany(cx: Cx, signal: string, count: Int): string[] {
    return Array.from({ length: count }, () => cx.ask("r", signal, 1));
  }

  tell(cx: Cx, signal: string, value: Int): void {
    cx.signal("r", signal, value);
  }

  static async count(wf: Workflow, first: Int): Promise<Int> {
    let sum = first;
    wf.onSignal<Int>("add", (more) => {
      if (more < 0) throw new Invalid("it is negative");
      return (sum += more);
    });
    wf.onSignal<Int>("later", async () => {
      await wf.sleep(hours(1));
      return sum;
    });
    let isOpen = false;
    wf.onSignal<Int>("gate", () => (isOpen = true));
    wf.onSignal<Int>("gated", async (more) => {
      await wf.until(() => isOpen);
      return (sum += more);
    });
    wf.onSignal<Int>("odd", () => () => sum);
    wf.onSignal<Int>("slip", () => JSON.parse("{") as unknown);
    if ((await wf.signal<Int>("close")) > 0) return wf.restart(sum);
    return sum;
  }

  fetch(cx: Cx, count: Int): void {
    cx.start("long", Tab.read, count);
  }

  static async read(wf: Workflow, count: Int): Promise<Int[]> {
    const length = async (): Promise<Int> => ((await wf.http("api").get("/")).json() as unknown[]).length;
    const lengths = await Promise.all(Array.from({ length: count }, length));
    return [...new Set(lengths)];
  }
}
