// A shop: a cart places an order, whose workflow reserves stock, charges, and waits for the carrier.

import { type Cx, type Int, Invalid, Precondition, type Uint32 } from "raftkv-plugin";

import { type Line, Order } from "./order.js";
import { Stock } from "./stock.js";

/** One customer's cart. */
export default class Cart {
  private lines: Line[] = [];
  private placed: Int = 0;

  add(cx: Cx, sku: string, count: Uint32): void {
    if (sku === "" || sku.length > 100) throw new Invalid("a SKU has 1 to 100 characters");
    if (count < 1 || count > 10_000) throw new Invalid("a count is from 1 to 10,000");
    if (this.lines.length >= 20) throw new Precondition("the cart is full");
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

export const types = { Stock, Order };
