import { type Cx, type Int, Table } from "raftkv-plugin";

import { compare } from "./compare.js";

interface Player {
  name: string;
  score: number;
  at: Date;
}

interface Note {
  title?: string;
  votes: Record<string, Int>;
  replies: Note[];
}

const player = (score: number): Player => ({ name: `Player ${score}`, score, at: new Date(1.8e12 + score * 1001) });

export default class Board {
  history: Player[] = [];
  players = new Table<string, Player>();
  notes = new Table<[string, Date], Note>();

  fill(_cx: Cx, first: Int, count: Int): void {
    for (let number = first; number < first + count; number++) this.players.set(`player-${number}`, player(number));
  }

  sum(): number {
    let sum = 0;
    for (const { score } of this.players.values()) sum += score;
    return sum;
  }

  list(count: Int): Player[] {
    const players: Player[] = [];
    for (const one of this.players.values()) if (players.push(one) === count) break;
    return players;
  }

  keys(): Int {
    return [...this.players.keys()].length;
  }

  append(_cx: Cx, count: Int): Int {
    return this.history.push(...Array.from({ length: count }, (_, number) => player(number)));
  }

  tamper(by: Int): void {
    this.history[0] = { ...this.history[0], score: this.history[0].score + by };
  }

  /** An iterator reads its range when it is first advanced, and ends with a loop over it. */
  lazy(): string {
    const range = { gt: "" };
    const keys = this.players.keys(range);
    range.gt = "player-4";
    const [first] = keys;
    return [first, ...keys].join();
  }

  /** Two iterators and `get` share each row. */
  pairs(_cx: Cx): void {
    for (const [key, one] of this.players) {
      for (const other of this.players.values({ reverse: true })) other.score++;
      if (one !== this.players.get(key)) throw new Error(`${key} has two values`);
    }
  }

  /** Gives the note from before the edit. */
  note(_cx: Cx, how: "none" | "title" | "vote" | "rename" | "reply"): string {
    if (this.notes.isEmpty()) this.notes.set(["é\0", new Date(-1)], { votes: {}, replies: [] });
    const [[key, note]] = this.notes;
    const before = [key[0].length, Number(key[1]), note.title, Object.keys(note.votes), note.replies.length].join("/");
    if (how === "title") note.title = "t";
    if (how === "vote") note.votes["a"] = 1;
    if (how === "rename" && delete note.votes["a"]) note.votes["b"] = 1;
    if (how === "reply") note.replies.push({ votes: {}, replies: [] });
    return before;
  }

  /** Whether the plans have decided a fair share of the cases. */
  compare(_cx: Cx, types: Int): boolean {
    return compare(types) > 3 * types;
  }
}
