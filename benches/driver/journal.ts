// The plugin of the scenario `age`.

import { type Cx, type Int, Table } from "raftkv-plugin";

/** Keeps its last ten rows. */
export default class Journal {
  private last: Int = 0;
  private rows = new Table<Int, string>();

  add(cx: Cx, count: Int): void {
    for (let added = 0; added < count; added++) {
      this.rows.set(++this.last, "x");
      if (this.last > 10) this.rows.delete(this.last - 10);
    }
  }

  list(): Int[] {
    return [...this.rows.keys()];
  }

  visit(cx: Cx): Int[] {
    return this.list();
  }
}
