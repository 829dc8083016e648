// The build must refuse exactly the lines that end in the words of their error.
import { type Cx, Table, type Workflow } from "raftkv-plugin";
import * as z from "zod";

import { nextId } from "./ids.js";

const Order = z.object({ count: z.number().min(1) });
const Plain = z.object({ note: z.string().optional() });

class Counter {
  value = 0;
  next(): number {
    return ++this.value; // `counter` is reset
  }
}

function makeTickets(): () => number {
  let last = 0;
  return () => ++last; // `last` is reset
}

const counter = new Counter();
const ticket = makeTickets();
const seen = new Set<string>();
const lists = { waiting: [] as string[], totals: [{ sum: 0 }] };
const SALT = Math.random(); // every call gets the same number
const WORD = /\w+/g;
const prepared: string[] = [];
["a"].forEach((name) => prepared.push(name));
let owner: string | undefined;
let isOpen = false;
let rule: RegExp | undefined;
let squares: number[] | undefined;
let runs = 0;
/** @scratch */
const memo = new Map<number, number>();

function enqueue(list: string[], name: string): void {
  list.push(name); // `lists` is reset
}

function sound(name: string, options: { step: number }): number {
  rule ??= new RegExp(prepared.join("|"));
  if (!squares) squares = [1, 2, 3].map((n) => n * n);
  WORD.lastIndex = 0;
  memo.set(1, 1);
  const copy = [...lists.waiting];
  copy.push(name);
  options = { ...options };
  options.step++;
  let { sum } = lists.totals[0] ?? { sum: 0 };
  sum += copy.length;
  return sum + squares.length + Number(rule.test(name));
}
const OPTIONS = { step: 1 };

export default class Slips {
  private static next = 0;
  private rows = new Table<string, number>();

  change(cx: Cx, name: string): number {
    seen.add(name); // `seen` is reset
    owner ??= name; // `owner` is reset
    if (!isOpen) isOpen = true; // `isOpen` is reset
    const { waiting } = lists;
    waiting.push(name); // `lists` is reset
    const totals = lists.totals;
    for (const total of totals) total.sum++; // `lists` is reset
    Object.assign(OPTIONS, { step: 2 }); // `OPTIONS` is reset
    enqueue(lists.waiting, name);
    Slips.next++; // `Slips.next` is reset
    return counter.next() + ticket() + nextId() + sound(name, OPTIONS) + SALT;
  }

  names(): string[] {
    return Object.keys(this.rows); // finds no rows in a table
  }

  order(order: z.infer<typeof Order>, plain: z.infer<typeof Plain>): string { // not by the rules of `Order`
    return JSON.stringify([order, plain]);
  }

  static async count(wf: Workflow): Promise<number> {
    await wf.sleep(1);
    return ++runs; // `runs` is reset
  }
}
