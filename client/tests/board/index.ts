// The plugin that the Python and TypeScript clients and the console are tested with.

import { Cancelled, Conflict, type Cx, type Int, type Workflow, seconds } from "raftkv-plugin";

class TooHigh extends Conflict {}

export default class Board {
  private sum: Int = 0;

  /** @web */
  add(cx: Cx, amount: Int): Int {
    return (this.sum += amount);
  }

  /** @web */
  total(most: Int = 1000): Int {
    if (this.sum > most) throw new TooHigh(`the sum exceeds ${most}`);
    return this.sum;
  }

  /** @web */
  echo(text: string): string {
    return text;
  }

  unmarked(): Int {
    return this.sum;
  }

  begin(cx: Cx, name: string): void {
    cx.start(name, Board.review, 5);
  }

  answer(cx: Cx, name: string, verdict: string): void {
    cx.signal(name, "verdict", verdict);
  }

  /** Adds the amount, and takes it back unless a verdict comes. */
  static async review(wf: Workflow, amount: Int): Promise<string> {
    if (wf.name === "long") await Promise.all(Array.from({ length: 450 }, () => wf.sleep(0)));
    if (wf.name === "shielded") await wf.shield(() => wf.sleep(seconds(3600)));
    if (wf.name === "caught") {
      try {
        return await wf.signal<string>("verdict");
      } catch (error) {
        if (error instanceof Cancelled) return "it was caught";
        throw error;
      }
    }
    await wf.to(Board, wf.key).add(amount);
    if (wf.name === "buggy") throw new TypeError("a <b>bug</b>");
    try {
      const verdict = await Promise.race([wf.signal<string>("verdict"), wf.sleep(seconds(3600))]);
      if (typeof verdict !== "string" || verdict === "no") throw new TooHigh("it was not approved");
      return verdict;
    } catch (error) {
      await wf.to(Board, wf.key).add(-amount);
      throw error;
    }
  }
}
