import { Conflict, type Cx, type Int, Table } from "raftkv-plugin";

export default class Diary {
  private rung: Int = 0;
  private written: Int = 0;
  private pages = new Table<Int, string>();

  doom(cx: Cx, count: Int): void {
    for (let at = 0; at < count; at++) cx.timer(`doomed${String(at)}`).after(0, this.refuse);
  }

  private refuse(cx: Cx): void {
    throw new Conflict(`${cx.key} is sold`);
  }

  tick(cx: Cx): void {
    this.rung++;
    cx.timer("tick").after(100, this.tick);
  }

  write(cx: Cx): void {
    this.pages.set(this.written++, "x".repeat(50_000));
    cx.timer("write").after(50, this.write);
  }

  halt(cx: Cx): boolean {
    return cx.timer("write").cancel();
  }

  counts(): Int[] {
    return [this.rung, this.written];
  }
}
