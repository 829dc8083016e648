import { type Cx, type Int, NotFound, Table } from "raftkv-plugin";

interface Line {
  sku: string;
  count: Int;
  // Version 2: note?: string;
}
interface Order {
  lines: Line[];
  // Version 2: address?: string;
}
interface Account {
  n: Int;
  tags: string[];
  due: Date;
  pos: [Int, Int];
}

const fresh = (): Account => ({ n: 0, tags: ["b", "a"], due: new Date(0), pos: [0, 0] });
const credit = (account: Account): Int => ++account.n;
/** @scratch */
let rings = 0;

export default class State {
  private accounts = new Table<[string, Date], Account>();
  private orders = new Table<string, Order>();
  private loose = new Table<Date, unknown>();
  private last: Order = { lines: [] };
  private coupon?: string | null;
  private rung: Int = 0;
  private mostRings: Int = 0;
  private id = crypto.randomUUID();
  // Version 2: private ends = Date.now() + 1000; trial() { return this.ends; }

  private find(): Account {
    const account = this.accounts.get(["a", new Date(0)]);
    if (!account) throw new NotFound();
    return account;
  }

  open(cx: Cx): void {
    this.accounts.set(["a", new Date(0)], fresh());
  }

  edit(cx: Cx, how: string): void {
    const [key, other]: [[string, Date], Account] = [["a", new Date(0)], fresh()];
    for (const step of how.split(",")) {
      if (step === "helper") this.find().n++;
      if (step === "function") credit(this.find());
      if (step === "assign") Object.assign(this.find(), { n: 5 });
      if (step === "sort") this.find().tags.sort();
      if (step === "length") this.find().tags.length = 0;
      if (step === "date") this.find().due.setUTCDate(20);
      if (step === "tuple") this.find().pos[0] += 1;
      if (step === "iterate") for (const account of this.accounts.values()) credit(account);
      if (step === "direct") for (const [, account] of this.accounts) account.tags.push(String(++account.n));
      if (step === "set") this.accounts.set(key, other);
      if (step === "other") other.n = 9;
      if (step === "delete") this.accounts.delete(key);
      if (step === "clear") this.accounts.clear();
      if (step === "nan") this.find().n = NaN;
      if (step === "cut") this.find().tags.push("😀".slice(0, 1));
      if (step === "end") cx.delete();
      if (step === "field") this.rung++;
    }
  }

  account(): string {
    const { n, tags, due, pos } = this.find();
    return [n, tags.join(""), due.getUTCDate(), pos[0]].join("/");
  }

  sneak(): Int {
    return credit(this.find());
  }

  plan(cx: Cx, order: Order): void {
    cx.timer("order").after(0, this.order, order);
  }

  order(cx: Cx, order: Order): void {
    // Version 2: if (cx.key === "planned") throw new NotFound();
    this.orders.set("a", order);
    this.last = order;
  }

  reorder(cx: Cx): void {
    for (const [key, order] of this.orders)
      this.orders.set(key, { ...order, lines: order.lines.map((line) => ({ ...line, count: 7 })).reverse() });
    this.last.lines.shift();
  }

  put(cx: Cx, at: Date, value: unknown, amount?: number): unknown {
    const before = this.loose.get(at);
    this.loose.set(at, value ?? amount);
    return before;
  }

  redeem(cx: Cx, coupon?: string | null): string {
    const before = String(this.coupon);
    this.coupon = coupon;
    return before;
  }

  identity(): string {
    return this.id;
  }

  token(): string {
    return crypto.randomUUID();
  }

  dice(): boolean {
    return Math.random() < 1;
  }

  arm(cx: Cx, count: Int): void {
    for (let timer = 0; timer < count; timer++) cx.timer(String(timer)).after(0, this.ring);
  }

  private ring(cx: Cx): void {
    this.rung++;
    this.mostRings = Math.max(this.mostRings, ++rings);
  }

  timers(): string {
    return `${String(this.rung)} rang, ${String(this.mostRings)} in one memory`;
  }
}
