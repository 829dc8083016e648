import { type Cx, NotFound } from "raftkv-plugin";
import * as z from "zod";

// @ts-expect-error -- it has no types
import { expressions } from "./expressions.js";

const Order = z.object({ count: z.number().min(1) });
type Order = z.infer<typeof Order>;
const validate = (order: Order): Order => Order.parse(order);

class Base {
  later(cx: Cx<string>): void {
    cx.timer("ring").after(1, this.ring);
  }

  protected ring(cx: Cx<string>): void {
    cx.emit("the base rang");
  }
}

class Middle extends Base {}

class SKUNotFound extends NotFound {}

export default class Globals extends Middle {
  compare(cx: Cx, name: string, expected: string): string {
    const found = JSON.stringify([(expressions as Record<string, () => unknown>)[name]?.()]);
    return found === expected ? "as in Node.js" : found;
  }

  stock(count: number): number {
    if (count > 99) throw new SKUNotFound();
    return count;
  }

  checked(order: Order, link: string): string {
    return new URL(String(structuredClone(validate(order)).count), link).href;
  }

  protected override ring(cx: Cx<string>): void {
    cx.emit("the override rang");
  }
}
