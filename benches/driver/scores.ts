// The rows and the computation of the scenarios `objects` and `cores`. scores.rs is the same in Rust.

import { type Cx, type Int, Table } from "raftkv-plugin";

interface Row {
  name: string;
  score: Int;
  at: Date;
}

export default class Scores {
  private rows = new Table<Int, Row>();
  private last: Int = 0;

  fill(cx: Cx, first: Int, end: Int): Int {
    for (let score = first; score < end; score++) this.rows.set(score, { name: `player-${score}`, score, at: new Date() });
    return end;
  }

  sum(): Int {
    let sum = 0;
    for (const row of this.rows.values()) sum += row.score;
    return sum;
  }

  /** Marsaglia's xorshift32. */
  compute(steps: Int): Int {
    let state = 1;
    for (let step = 0; step < steps; step++) {
      state ^= state << 13;
      state ^= state >>> 17;
      state ^= state << 5;
    }
    return state >>> 0;
  }

  store(cx: Cx, steps: Int): Int {
    return (this.last = this.compute(steps));
  }
}
