import type { Cx, Int, Options } from "raftkv-plugin";

/** The stored units of one euro. */
const UNIT: Int = 1;

export default class Purse {
  static options: Options = { layout: 1 };
  private cash: Int = 0;

  add(cx: Cx, euros: Int): Int {
    this.cash += euros * UNIT;
    return this.cash / UNIT;
  }
}
