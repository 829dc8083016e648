import { type Cx, type Int, Table } from "raftkv-plugin";

function priceOf(card: string): Int {
  if (card !== "") throw new Error("no price");
  return 0;
}

function spin(turns: Int): Int {
  let state = 1;
  for (let turn = 0; turn < turns; turn++) state = (state * 31 + turn) % 1009;
  return state;
}

function hoard(): Int {
  const all: ArrayBuffer[] = [];
  while (all.length < 10_000) all.push(new ArrayBuffer(4 << 20));
  return all.length;
}

export default class Cart {
  private sum: Int = 0;

  checkout(cx: Cx, card: string): void {
    this.sum += priceOf(card);
  }

  work(cx: Cx, turns: Int): void {
    this.sum += spin(turns);
  }

  grow(cx: Cx): void {
    this.sum += hoard();
  }

  private prices = new Table<string, Int>();

  list(cx: Cx, item: string): void {
    this.prices.set(item, 3);
  }
}
