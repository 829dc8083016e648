import type { Cx, Workflow } from "raftkv-plugin";

const PLANS: Record<string, { cents: number }> = { basic: { cents: 500 } };

function price(plan: string): number {
  return PLANS[plan]!.cents;
}

export class Book {
  private cents = 0;

  /** @message */
  note(cx: Cx, cents: number): void {
    this.cents += cents;
  }

  total(): number {
    return this.cents;
  }
}

export const types = { Book };

export default class Member {
  join(cx: Cx): void {
    cx.start("run", Member.renew, "basic");
  }

  wake(cx: Cx): void {
    cx.signal("run", "wake");
  }

  static async renew(wf: Workflow, plan: string): Promise<number> {
    await wf.signal("wake");
    const cents = price(plan);
    await wf.to(Book, "main").note(cents);
    return cents;
  }

  order(cx: Cx): void {
    cx.start("run", Member.pay);
    // With a further input, its first turn needs a letter.
    cx.signal("run", "wake");
  }

  static async pay(wf: Workflow): Promise<void> {
    for (let item = 0; item < 250; item++) await wf.to(Book, "main").note(1);
    await wf.http("api").post("/charge");
  }
}
