import type { Cx, Int, Workflow } from "raftkv-plugin";

/** The wrong version has 1. Each kind of call then differs in another way. */
const SLIP: Int = 0;

export default class Till {
  private cash: Int = 0;
  private rings: Int = 0;
  private credits: Int = 0;

  add(cx: Cx, amount: Int): Int {
    this.cash += amount + SLIP;
    return this.cash;
  }

  /** Only transactions call it. */
  deposit(cx: Cx, amount: Int): void {
    this.cash += amount + SLIP;
  }

  announce(cx: Cx<Int>): void {
    cx.emit(SLIP);
  }

  arm(cx: Cx): void {
    cx.timer("ring").after(1, this.ring);
  }

  private ring(cx: Cx): void {
    this.rings += 1 + SLIP;
  }

  report(cx: Cx): void {
    cx.http("api").post(SLIP > 0 ? "/wrong" : "/right", {});
    if (SLIP > 0) {
      cx.to(Till, cx.key).credit(100);
      cx.timer("stray").after(1, this.ring);
    }
  }

  begin(cx: Cx): void {
    cx.start("run", Till.settle);
  }

  static async settle(wf: Workflow): Promise<void> {
    await wf.sleep(1);
    await wf.to(Till, wf.key).credit(1 + SLIP);
  }

  /** @message */
  credit(cx: Cx, amount: Int): void {
    this.credits += amount;
  }

  state(): Int[] {
    return [this.cash, this.rings, this.credits];
  }
}
