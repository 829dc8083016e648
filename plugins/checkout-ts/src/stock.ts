import { Conflict, type Cx, type Int, type Uint32 } from "raftkv-plugin";

class SoldOut extends Conflict {}

/** One article. */
export class Stock {
  private level = { supplied: 0 as Int, available: 0 as Int, price: 0 as Uint32 };

  supply(cx: Cx, count: Uint32, price: Uint32 = 100): void {
    this.level = { supplied: this.level.supplied + count, available: this.level.available + count, price };
  }
  /** Takes items from the shelf, and returns their price. @message */
  reserve(cx: Cx, count: Uint32): Int {
    if (count > this.level.available) throw new SoldOut(`${cx.key} has ${this.level.available} left`);
    this.level.available -= count;
    return count * this.level.price;
  }
  /** @message */
  release(cx: Cx, count: Uint32): void {
    this.level.available += count;
  }
  show(): { supplied: Int; available: Int; price: Uint32 } {
    return this.level;
  }
}
