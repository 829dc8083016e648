/** Its tests make other versions of it by replacing text. */

import { type Cx, type Int, type Options, Table, type Workflow } from "raftkv-plugin";

export enum Status { New, Paid, Sent }
export enum Side { Left = "l", Right = "r" }

interface Seat {
  who: string;
  // Version 2: card?: string;
}
/** No member tells these apart, so the library reads them, and not the engine. */
type Either = { seat: Seat } | { bench: Seat };

const UNIT = 1;

export default class Hall {
  static options: Options = {};
  private status = Status.New;
  private counts: Partial<Record<Status, Int>> = {};
  private sides = new Table<Side, { kind: Side.Left; n: Int } | { kind: Side.Right; n: Int }>();
  private orders = new Table<string, { history: Status[]; sum: Int }>();
  private seats = new Table<string, Seat>();
  private lists = new Table<string, Seat[]>();
  private loose = new Table<string, Either>();
  private best: Seat = { who: "" };

  pay(cx: Cx<{ now: Status }>): void {
    this.orders.set("a", { history: [Status.New, Status.Paid], sum: 0 });
    cx.timer("late").after(1e9, this.expire, Status.Paid);
  }

  private expire(cx: Cx, status: Status): void {
    this.status = status;
  }

  book(cx: Cx, seat: Seat, keys: string[]): void {
    for (const key of keys) this.seats.set(key, seat);
    this.lists.set("a", [seat, seat]);
    this.loose.set("a", { seat });
    this.best = seat;
  }

  change(cx: Cx): void {
    const [who, at] = ["bob", (key: string): Seat => this.seats.get(key) as Seat];
    this.seats.set("new", { who });
    if (at("seen").who) this.seats.set("seen", { who });
    this.seats.set("moved", { ...at("edited"), who });
    at("edited").who = who;
    this.seats.set("spread", { ...at("spread"), who: "eve" });
    this.seats.set("spread", { ...at("spread"), who });
    this.seats.set("cloned", Object.assign(structuredClone(at("cloned")), { who }));
    this.lists.set("a", [{ who }, ...(this.lists.get("a") ?? []).slice(1)]);
    const either = this.loose.get("a");
    if (either && "seat" in either) either.seat.who = who;
    this.best = { who };
  }

  all(): unknown {
    return { ...Object.fromEntries(this.seats), list: this.lists.get("a"), loose: this.loose.get("a"), best: this.best };
  }

  place(cx: Cx): void {
    cx.start("r", Hall.checkout);
  }

  approve(cx: Cx): void {
    cx.signal("r", "approved");
  }

  static async quote(wf: Workflow): Promise<Int> {
    return 10 * UNIT;
  }

  static async checkout(wf: Workflow): Promise<string> {
    const sum = await wf.child("quote", Hall.quote);
    await wf.signal("approved");
    if (sum < 0) await wf.signal<Side>("side");
    return `${String(sum / UNIT)} euros`;
  }
}
