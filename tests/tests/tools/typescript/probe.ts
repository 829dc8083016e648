import { type Cx, type Int, type Options, Precondition, type QueryCx, Table, type Uuid, seconds } from "raftkv-plugin";

interface Tree {
  name: string;
  children?: Tree[];
}
type Shape = { kind: "circle"; radius: number } | { kind: "square"; side: number };
class TooEarly extends Precondition {}
/** @scratch */
let calls = 0;
const depth = (left: number): number => (left === 0 ? 0 : 1 + depth(left - 1));
const mapped = (left: number): number => (left === 0 ? 0 : 1 + ([left - 1].map(mapped)[0] ?? 0));

function broken(value: unknown): string {
  return (value as { missing: { text: string } }).missing.text; // The line of the exception.
}

export default class Probe {
  static options: Options = { validateConfig };

  private count: Int = 0;
  private last?: Date;
  private rows = new Table<[string, number], { at: Date; note?: string }>();

  bump(cx: Cx): [Int, Int] {
    this.last = new Date();
    return [++this.count, ++calls];
  }

  lastYear(): Int | undefined {
    return this.last?.getUTCFullYear();
  }

  draw(cx: Cx): [number, string, Int[]] {
    return [Math.random(), crypto.randomUUID(), [...crypto.getRandomValues(new Uint8Array(8))]];
  }

  echo(tree: Tree, shape: Shape | null, wide?: { a: Int } | { a: Int; b: Record<string, Date> }) {
    console.log("echo", tree, new TextDecoder().decode(new TextEncoder().encode("ü😀")), btoa("hi"));
    return { tree, shape, wide };
  }

  fill(cx: Cx, group: string, count: Int): void {
    for (let place = 0; place < count; place++) this.rows.set([group, place - 2], { at: new Date(0) });
  }

  ranges(): unknown[] {
    const keys = [...this.rows.keys({ gt: ["a", -2], lte: ["a"], reverse: true })];
    return [keys.length, keys[0], keys.at(-1), this.rows.count(), [...this.rows.values({ gte: ["b"] })][0]?.at.getTime()];
  }

  /** Deletes the row after each one that it visits. */
  thin(cx: Cx): Int {
    let visited = 0;
    for (const [[group, place]] of this.rows) {
      this.rows.delete([group, place + 1]);
      visited++;
    }
    return visited;
  }

  nest(calls: Int): Int[] {
    return [depth(calls), mapped(calls)];
  }

  later(cx: Cx<Date>): Date | undefined {
    cx.timer("ring").after(seconds(2), this.ring, new Date(5));
    return cx.due("ring");
  }

  private ring(cx: Cx<Date>, time: Date): void {
    cx.emit(new Date(time.getTime() + 1));
  }

  who(cx: QueryCx): string[] {
    return [cx.key, cx.caller ?? "nobody"];
  }

  sneak(): void {
    this.count++;
  }

  fail(cx: Cx, how: "throw" | "refuse" | "loop" | "allocate" | "recurse" | "json" | "nan" | "fetch" | "wait"): void {
    this.count = 1000;
    const globals = globalThis as unknown as Record<string, () => void>;
    const kept: ArrayBuffer[] = [];
    if (how === "throw") broken({});
    if (how === "refuse") throw new TooEarly("come back");
    if (how === "loop") for (;;);
    if (how === "allocate") for (;;) kept.push(new ArrayBuffer(1 << 20));
    if (how === "recurse") depth(1e9);
    if (how === "json") JSON.parse("[".repeat(1e5));
    if (how === "nan") this.count = NaN;
    if (how === "fetch") globals["fetch"]?.();
    if (how === "wait") globals["setTimeout"]?.();
  }

  private loose = new Table<string, unknown>();
  private holds = new Table<string, { tags: string[]; until: Record<Uuid, Date> }>();

  lose(cx: Cx, how: "promise" | "caught" | "set" | "nan" | "map" | "prototype" | "locale"): void {
    const refuse = (): never => {
      throw new TooEarly("in a promise");
    };
    const until: Record<string, Date> = {};
    if (how === "promise") void Promise.resolve().then(refuse);
    if (how === "caught") Promise.reject(new Error()).catch(() => undefined);
    if (how === "set") this.loose.set("a", { tags: new Set(["a"]) });
    if (how === "nan") this.loose.set("a", [NaN]);
    if (how === "map") this.holds.set("a", { tags: [], until: new Map() as never });
    if (how === "prototype") until["__proto__"] = new Date();
    if (how === "prototype") this.holds.set("a", { tags: [], until });
    if (how === "locale") (1.5).toLocaleString("de");
  }

  hold(cx: Cx) {
    this.holds.set("a", { tags: ["x"], until: { id: new Date(7) } });
    const held = this.holds.get("a");
    if (held) this.holds.set("b", { ...held, tags: [...held.tags, "y"] });
    return { time: held?.until["id"]?.getTime(), tags: this.holds.get("b")?.tags };
  }

  patch(note?: string | null, limit: Int | null = 10, other: unknown = 1): unknown[] {
    return [note === undefined, limit, other];
  }

  /** Inserts and changes rows ahead of its walk, and clears the table at the fifth. */
  wander(cx: Cx, reverse: boolean): string[] {
    const [step, seen] = [reverse ? -1 : 1, [] as string[]];
    const set = (place: number, note: string) => this.rows.set(["w", place * step], { at: new Date(0), note });
    this.rows.clear();
    for (let place = 2; place < 40; place += 2) set(place, "old");
    for (const [[, place], row] of this.rows.entries({ reverse })) {
      if (seen.push(`${place} ${row.note ?? ""}`) === 5) this.rows.clear();
      if (seen.length === 2) set(5, "added");
      if (seen.length === 3) set(8, "changed");
    }
    return seen;
  }
}

function validateConfig(config: string): boolean {
  if (config === "early") throw new TooEarly("not yet");
  return config === "" || JSON.parse(config) === 1;
}
