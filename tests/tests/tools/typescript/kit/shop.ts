import { Conflict, type Cx, type Int, type Options, type QueryCx, Table, minutes } from "raftkv-plugin";

type Change = { type: "sold"; at: Date } | { type: "noted"; at: string };

class SoldOut extends Conflict {}

export default class Shop {
  static options: Options = { layout: 1, validateConfig: (text) => text !== "gold" };

  private sales: Int = 0;
  private prices = new Table<Int, number>();

  stock(cx: Cx, from: Int, count: Int, price: number): void {
    for (let item = from; item < from + count; item++) this.prices.set(item, price);
  }

  price(item: Int): number | undefined {
    return this.prices.get(item);
  }

  order(cx: Cx<Change>, item: Int): Date {
    console.warn("ordered", item);
    cx.emit({ type: "noted", at: new Date().toISOString() });
    cx.timer("sale").after(minutes(5), this.sell, item);
    return new Date();
  }

  sell(cx: Cx<Change>, item: Int): void {
    if (!this.prices.delete(item)) throw new SoldOut(`no item ${item}`);
    this.sales++;
    cx.emit({ type: "sold", at: new Date() });
  }

  echo(value: unknown): unknown {
    return value;
  }

  who(cx: QueryCx): string {
    return `${cx.key} ${cx.caller} ${cx.config}`;
  }

  think(rounds: Int): void {
    console.log("thinking");
    while (rounds > 0) rounds--;
  }

  work(cx: Cx, rounds: Int): void {
    this.think(rounds);
  }
}
