/** Tables: the parts of an object that are read and written row by row. */

import { type Check, checked, truncated } from "./checks.js";
import { Invalid } from "./errors.js";
import { host, requireCall, requireCommand, running } from "./host.js";
import { type AnyTable, Index, type Indexed, type Member, type RowOf } from "./indexes.js";
import { parse, stringify } from "./json.js";
import { SWITCH, objectTo, project, requireAlive, warn } from "./strict.js";

/** The rows that an iterator reads at first, and at most. Each page has twice those of the one before. */
const FIRST_PAGE_ROWS = 4;
const MAX_PAGE_ROWS = 512;

/** A key, or the first elements of a tuple, which stand for all keys that begin with them. */
type Bound<K> = K extends readonly [...infer First, unknown] ? K | (First extends [] ? never : Bound<First>) : K;

declare global {
  /** The builder adds `copies` unless the project is strict. */
  interface RaftkvProject {
    isPlugin: true;
  }
}

/** A value that was read from a table. Unless the project is strict, it is a copy, and the build refuses changes. */
export type Copy<V> = RaftkvProject extends { copies: true } ? ReadOnly<V> : V;

type ReadOnly<V> = unknown extends V
  ? V
  : V extends string | number | boolean | Date | null | undefined
    ? V
    : V extends readonly unknown[]
      ? number extends V["length"]
        ? CopiedArray<ReadOnly<V[number]>>
        : { [Place in keyof V]: ReadOnly<V[Place]> }
      : { readonly [Name in keyof V]: ReadOnly<V[Name]> };

/** Unlike a `readonly` array, it can be returned and stored as the array that it was. */
interface CopiedArray<T> extends Array<T> {
  readonly [place: number]: T;
  push: never;
  pop: never;
  shift: never;
  unshift: never;
  splice: never;
}

/** A range of keys: greater than, at least, less than, at most. */
export interface Range<K> {
  gt?: Bound<K>;
  gte?: Bound<K>;
  lt?: Bound<K>;
  lte?: Bound<K>;
  /** Begins with the greatest key. */
  reverse?: boolean;
}

/** A row whose value the author's code holds. */
interface Held {
  key: unknown;
  value: unknown;
  /** The value in storage, which shares no object with the other. Its times may be strings. */
  stored: unknown;
  /** Another copy of the row, in a project that is not strict. */
  earlier: Held | undefined;
}

/** What the class's field says about a table. */
export interface Binding {
  place: number;
  name: string;
  key: Check;
  hasDateKey: boolean;
  refuseKey: (problem: string) => never;
  value: Check;
  /** The shortcuts of the two checks. */
  copyKey: Check;
  copyValue: Check;
  refuseRow: (problem: string) => never;
  refuseNewKey: (problem: string) => never;
  refuseNewRow: (problem: string) => never;
  /** The rows that the call may still edit, by `idOf` their keys. */
  held: Map<unknown, Held>;
  /** Counts writes, so that an iterator can tell that its page is out of date. */
  writes: number;
}

/**
 * A sorted map in an object, as in `seats = new Table<string, Seat>()`. A call pays only for the rows that it touches.
 *
 * Keys are strings, whole numbers, booleans, dates, or tuples of those. In a strict project, an edit of a value is
 * stored, as in a `Map`. In others a value is a copy: `set` a changed one, such as `{ ...seat, isSold: true }`.
 */
export class Table<K, V> {
  /** Set after the object's constructor has run. */
  private binding: Binding | undefined;

  /** Declares an index of one member, as in `players = new Table<string, Player>().index("score")`, for `by.score`. */
  index<T extends AnyTable, Name extends Member<RowOf<T>>>(this: T, member: Name): Indexed<T, Name, [Name]>;
  /** Declares an index of up to three members. A `-` before a member reverses its order. */
  index<T extends AnyTable, Name extends string, const M extends readonly `${"" | "-"}${Member<RowOf<T>>}`[]>(
    this: T,
    name: Name,
    members: M,
  ): Indexed<T, Name, M>;
  index(name: string): unknown {
    if (this.binding) throw new TypeError(`an index is declared with its field, and read as \`by.${name}\``);
    ((this as { by?: Record<string, unknown> }).by ??= {})[name] = new Index({
      ask: (request) => askIndex(this.bound(), name, request),
      key: (key) => JSON.stringify(ownKey(this.bound(), key)),
      row: ([stored, value]) => {
        const table = this.bound();
        const key = readKey(table, stored);
        return [key, read(table, idOf(key), stored, value)];
      },
    });
    return this;
  }

  /** The value of a key, if it has one. */
  get(key: K): Copy<V> | undefined {
    const table = this.bound();
    const own = ownKey(table, key);
    const held = project.isStrict ? table.held.get(idOf(own)) : undefined;
    if (held) return held.value as Copy<V>;
    const row = host.get(table.place, JSON.stringify(own));
    return row === undefined ? undefined : (read(table, idOf(own), own, parse(row)) as Copy<V>);
  }

  /** Whether a key has a value. */
  has(key: K): boolean {
    const table = this.bound();
    return host.has(table.place, JSON.stringify(ownKey(table, key)));
  }

  /** Sets a key to a value. */
  set(key: K, value: V): void {
    const table = this.writable();
    const own = ownKey(table, key);
    if (table.hasDateKey) checkDates(table, key, own);
    write(table, idOf(own), own, value);
  }

  /** Removes a key, and says whether it had a value. */
  delete(key: K): boolean {
    const table = this.writable();
    const own = ownKey(table, key);
    table.held.delete(idOf(own));
    return host.delete(table.place, JSON.stringify(own));
  }

  /** Removes all rows. */
  clear(): void {
    const table = this.writable();
    table.held.clear();
    host.clear(table.place);
  }

  /** The number of rows. This reads them all: keep the count of a large table in a field. */
  count(): number {
    return host.count(this.bound().place);
  }

  /** Whether it has no rows. */
  isEmpty(): boolean {
    return host.page(this.bound().place, "", "", 1) === "[]";
  }

  /** The keys and values in a range, in the order of the keys. The table may be changed meanwhile. */
  entries(range?: Range<K>): Generator<[K, Copy<V>], void> {
    return rows(this.bound(), "entries", range);
  }

  /** The keys in a range, in order. */
  keys(range?: Range<K>): Generator<K, void> {
    return rows(this.bound(), "keys", range);
  }

  /** The values in a range, in the order of their keys. */
  values(range?: Range<K>): Generator<Copy<V>, void> {
    return rows(this.bound(), "values", range);
  }

  [Symbol.iterator](): Generator<[K, Copy<V>], void> {
    return this.entries();
  }

  private bound(): Binding {
    if (!running.kind) requireCall("a table");
    if (!this.binding) throw new TypeError("a table works only as a field of the object, and after its constructor");
    return this.binding;
  }

  private writable(): Binding {
    const table = this.bound();
    if (running.kind === "query") requireCommand("change a table");
    table.writes++;
    return table;
  }
}

export function bind(table: unknown, binding: Binding): void {
  if (!(table instanceof Table))
    throw new TypeError(`the field ${binding.name} needs its table: write \`= new Table()\``);
  table["binding"] = binding;
}

/** Stores the rows that the call has edited, or warns that they are copies. */
export function storeEdits(table: Binding): void {
  table.held.forEach((last, id) => {
    let row: Held | undefined = last;
    while (row && (host.isUntouched(row.value, row.stored) || !isEdited(table, row))) row = row.earlier;
    if (!row) return;
    if (project.isStrict) {
      requireCommand(`change a row of the table ${table.name}`);
      write(table, id, row.key, row.value);
    } else {
      const remedy = running.kind === "query" ? "a query stores nothing" : `\`set\` the row, or put ${SWITCH}`;
      warn(`an edit of a row of the table ${table.name} is dropped: ${remedy}`);
    }
  });
}

function askIndex(table: Binding, name: string, request: object): unknown {
  if (project.isStrict && running.kind !== "query") storeEdits(table);
  const answer = host.index(table.place, name, JSON.stringify(request));
  // If the SDK has failed the call, its reason replaces this one.
  if (answer === undefined) throw new Invalid(`a bound for the index ${name} has text that is not valid Unicode`);
  return parse(answer);
}

/** Compares only the members that would be stored. */
function isEdited(table: Binding, row: Held): boolean {
  const before = table.copyValue(row.stored) ?? table.value(row.stored);
  if (host.isUntouched(row.value, before)) return false;
  return stringify(table.copyValue(row.value) ?? checked(table.value, row.value, String)) !== stringify(before);
}

/** A checked copy of a key. */
function ownKey(table: Binding, key: unknown): unknown {
  return table.copyKey(key) ?? checked(table.key, key, table.refuseNewKey);
}

/** A primitive that is the same for equal keys. */
function idOf(key: unknown): unknown {
  if (typeof key !== "object") return key;
  return Array.isArray(key) ? JSON.stringify(key.map(idOf)) : (key as Date).getTime();
}

/** Two times within one millisecond are the same key. */
function checkDates(table: Binding, key: unknown, own: unknown): void {
  if (truncated.size === 0 || ![key].flat().some((part) => truncated.has(part))) return;
  if (project.isStrict || host.has(table.place, JSON.stringify(own))) {
    objectTo(
      `a key for ${table.name} is finer than a millisecond, so it collides with others: ` +
        "pass whole milliseconds, or round it with `new Date(time)`",
      Invalid,
    );
  }
}

/** A plugin in Rust can store keys that JavaScript would round, and then not find again. */
function readKey(table: Binding, stored: unknown): unknown {
  const key = table.copyKey(stored) ?? checked(table.key, stored, table.refuseKey);
  if (!table.hasDateKey) return key;
  const [parts, texts] = (Array.isArray(key) ? [key, stored] : [[key], [stored]]) as [unknown[], string[]];
  const finer = texts.find((text, place) => parts[place] instanceof Date && /\.\d{4}/.test(text));
  return finer === undefined ? key : table.refuseKey(`expected whole milliseconds, found ${finer}`);
}

function read(table: Binding, id: unknown, key: unknown, stored: unknown): unknown {
  const earlier = table.held.get(id);
  if (earlier && project.isStrict) return earlier.value;
  const value = table.copyValue(stored) ?? checked(table.value, stored, table.refuseRow);
  if (typeof value === "object" && value !== null) table.held.set(id, { key, value, stored, earlier });
  return value;
}

function write(table: Binding, id: unknown, key: unknown, value: unknown): void {
  if (running.isDeleted) requireAlive();
  const stored = table.copyValue(value) ?? checked(table.value, value, table.refuseNewRow);
  host.set(table.place, JSON.stringify(key), stringify(stored ?? null));
  if (typeof value === "object" && value !== null) table.held.set(id, { key, value, stored, earlier: undefined });
  else if (table.held.size > 0) table.held.delete(id);
}

function bound(included: unknown, excluded: unknown): string {
  if (excluded !== undefined && included !== undefined) throw new TypeError("a range has one bound on each side");
  if (excluded !== undefined) return `(${JSON.stringify(excluded)}`;
  return included === undefined ? "" : `[${JSON.stringify(included)}`;
}

/** One generator serves all iterators, since each layer would cost fuel for every row. */
function* rows<T>(
  table: Binding,
  part: "entries" | "keys" | "values",
  range: { [Name in keyof Range<unknown>]: unknown } = {},
): Generator<T, void> {
  let [start, end] = [bound(range.gte, range.gt), bound(range.lte, range.lt)];
  for (let limit = FIRST_PAGE_ROWS, hasMore = true; hasMore; limit = Math.min(2 * limit, MAX_PAGE_ROWS)) {
    const page = parse(host.page(table.place, start, end, range.reverse ? -limit : limit)) as (
      [unknown, unknown] | null
    )[];
    const { writes } = table;
    let last: unknown;
    hasMore = false;
    for (const row of page) {
      hasMore = row === null;
      if (row === null) break;
      last = row[0];
      // Each key is checked, since the next page must not start from a rounded one.
      const key = readKey(table, last);
      const value = part === "keys" ? key : read(table, idOf(key), last, row[1]);
      yield (part === "entries" ? [key, value] : value) as T;
      hasMore = table.writes !== writes;
      if (hasMore) {
        limit = 1;
        break;
      }
    }
    if (range.reverse) end = bound(undefined, last);
    else start = bound(undefined, last);
  }
}
