// A shop without a worker: a cart places an order, which reserves stock and charges at the endpoint `payments`.

import { Conflict, Invalid, Precondition } from "raftkv-plugin";
import type { Cx, HttpResponse, Int, Outcome, Uint32 } from "raftkv-plugin";

interface Line {
  sku: string;
  count: Uint32;
}
type Status = "new" | "reserving" | "charging" | "paid" | "sold_out" | "declined" | "unknown";
class SoldOut extends Conflict {}

/** One customer's cart. */
export default class Cart {
  private lines: Line[] = [];
  private placed: Int = 0;

  add(cx: Cx, sku: string, count: Uint32): void {
    if (sku === "" || sku.length > 100) throw new Invalid("a SKU has 1 to 100 characters");
    if (count < 1 || count > 10_000) throw new Invalid("a count is from 1 to 10,000");
    if (this.lines.length >= 50) throw new Precondition("the cart is full");
    this.lines.push({ sku, count });
  }
  /** Orders the cart's contents, and returns the order's key. */
  checkout(cx: Cx): string {
    if (this.lines.length === 0) throw new Precondition("the cart is empty");
    const order = `${cx.key}-${++this.placed}`;
    cx.to(Order, order).place(this.lines.splice(0));
    return order;
  }
  orders(): Int {
    return this.placed;
  }
}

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

/** One checkout. */
export class Order {
  private status: Status = "new";
  private waiting: Int = 0;
  private held: Line[] = [];
  private amount: Int = 0;

  /** @message */
  place(cx: Cx, lines: Line[]): void {
    [this.status, this.waiting] = ["reserving", lines.length];
    for (const line of lines) cx.to(Stock, line.sku).reply(this.reserved, line).reserve(line.count);
  }
  private reserved(cx: Cx, outcome: Outcome<Int>, line: Line): void {
    this.waiting -= 1;
    if (outcome.kind === "done") this.held.push(line);
    if (outcome.kind === "done" && outcome.answer !== undefined) this.amount += outcome.answer;
    else if (this.status !== "unknown") this.status = outcome.kind === "refused" ? "sold_out" : "unknown";
    if (this.status !== "reserving") return this.releaseAll(cx);
    if (this.waiting > 0) return;
    this.status = "charging";
    // With a key of its own, the order is charged once even if it is placed again after a restore.
    // A restore also gives its number out again, so the key has the amount.
    const payments = cx.http("payments", { idempotencyKey: `charge-${encodeURIComponent(cx.key)}-${this.amount}` });
    payments.reply(this.charged).post("/charges", { order: cx.key, amount: this.amount });
  }
  private charged(cx: Cx, outcome: Outcome<HttpResponse>): void {
    // After "unknown" the customer may have paid, so the items stay held.
    this.status = ({ done: "paid", refused: "declined", unknown: "unknown" } as const)[outcome.kind];
    if (outcome.kind === "refused") this.releaseAll(cx);
  }
  private releaseAll(cx: Cx): void {
    for (const { sku, count } of this.held.splice(0)) cx.to(Stock, sku).release(count);
  }
  show(): { status: Status; waiting: Int; held: Line[]; amount: Int } {
    return { status: this.status, waiting: this.waiting, held: this.held, amount: this.amount };
  }
}

export const types = { Stock, Order };
