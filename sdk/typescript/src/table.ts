/** Tables: the parts of an object that are read and written row by row. */

import { type Check, checked, encode } from "./checks.js";
import { host, requireCall, requireCommand, unreadable } from "./host.js";

/** The rows that an iterator reads at first, and at most. Each page has twice those of the one before. */
const FIRST_PAGE_ROWS = 4;
const MAX_PAGE_ROWS = 512;

/** A key, or the first elements of a tuple, which stand for all keys that begin with them. */
type Bound<K> = K extends readonly [...infer First, unknown] ? K | (First extends [] ? never : Bound<First>) : K;

/** A value that was read from a table. It is a copy, so the compiler refuses changes that would not be stored. */
export type Copy<V> = unknown extends V
  ? V
  : V extends string | number | boolean | Date | null | undefined
    ? V
    : V extends readonly unknown[]
      ? number extends V["length"]
        ? CopiedArray<Copy<V[number]>>
        : { [Place in keyof V]: Copy<V[Place]> }
      : { readonly [Name in keyof V]: Copy<V[Name]> };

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

/** What the class's field says about a table. */
export interface Binding {
  place: number;
  name: string;
  key: Check;
  hasDateKey: boolean;
  refuseKey: (problem: string) => never;
  value: Check;
  /** Counts writes, so that an iterator can tell that its page is out of date. */
  writes: number;
}

/**
 * A sorted map in an object, as in `seats = new Table<string, Seat>()`. A call pays only for the rows that it touches.
 *
 * Keys are strings, whole numbers, booleans, dates, or tuples of those. A value that was read is a read-only copy:
 * `set` a changed one, such as `{ ...seat, isSold: true }`.
 */
export class Table<K, V> {
  /** Set after the object's constructor has run. */
  private binding: Binding | undefined;

  /** The value of a key, if it has one. */
  get(key: K): Copy<V> | undefined {
    const table = this.bound();
    const row = host.get(table.place, encodeKey(table, key));
    return row === undefined ? undefined : (read(table, JSON.parse(row)) as Copy<V>);
  }

  /** Whether a key has a value. */
  has(key: K): boolean {
    const table = this.bound();
    return host.has(table.place, encodeKey(table, key));
  }

  /** Sets a key to a value. */
  set(key: K, value: V): void {
    const table = this.writable();
    host.set(table.place, encodeKey(table, key), encode(table.value, value, `the value for ${table.name}`));
  }

  /** Removes a key, and says whether it had a value. */
  delete(key: K): boolean {
    const table = this.writable();
    return host.delete(table.place, encodeKey(table, key));
  }

  /** Removes all rows. */
  clear(): void {
    host.clear(this.writable().place);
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
  *entries(range?: Range<K>): Generator<[K, Copy<V>], void> {
    const table = this.bound();
    for (const [key, value] of rows(table, range)) yield [readKey(table, key) as K, read(table, value) as Copy<V>];
  }

  /** The keys in a range, in order. */
  *keys(range?: Range<K>): Generator<K, void> {
    const table = this.bound();
    for (const [key] of rows(table, range)) yield readKey(table, key) as K;
  }

  /** The values in a range, in the order of their keys. */
  *values(range?: Range<K>): Generator<Copy<V>, void> {
    // The keys are read too, since the next page must not start from a rounded one.
    for (const entry of this.entries(range)) yield entry[1];
  }

  [Symbol.iterator](): Generator<[K, Copy<V>], void> {
    return this.entries();
  }

  private bound(): Binding {
    requireCall("a table");
    if (!this.binding) throw new TypeError("a table works only as a field of the object, and after its constructor");
    return this.binding;
  }

  private writable(): Binding {
    const table = this.bound();
    requireCommand("change a table");
    table.writes++;
    return table;
  }
}

export function bind(table: unknown, binding: Binding): void {
  if (!(table instanceof Table))
    throw new TypeError(`the field ${binding.name} needs its table: write \`= new Table()\``);
  table["binding"] = binding;
}

function encodeKey(table: Binding, key: unknown): string {
  return encode(table.key, key, `the key for ${table.name}`);
}

/** A plugin in Rust can store keys that JavaScript would round, and then not find again. */
function readKey(table: Binding, stored: unknown): unknown {
  const key = checked(table.key, stored, table.refuseKey);
  if (!table.hasDateKey) return key;
  const [parts, texts] = (Array.isArray(key) ? [key, stored] : [[key], [stored]]) as [unknown[], string[]];
  const finer = texts.find((text, place) => parts[place] instanceof Date && /\.\d{4}/.test(text));
  return finer === undefined ? key : table.refuseKey(`expected whole milliseconds, found ${finer}`);
}

function read(table: Binding, value: unknown): unknown {
  return checked(table.value, value, (problem) => unreadable(`a row of the table ${table.name}`, problem));
}

function bound(included: unknown, excluded: unknown): string {
  if (excluded !== undefined && included !== undefined) throw new TypeError("a range has one bound on each side");
  if (excluded !== undefined) return `(${JSON.stringify(excluded)}`;
  return included === undefined ? "" : `[${JSON.stringify(included)}`;
}

function* rows(
  table: Binding,
  range: { [Name in keyof Range<unknown>]: unknown } = {},
): Generator<[unknown, unknown], void> {
  let [start, end] = [bound(range.gte, range.gt), bound(range.lte, range.lt)];
  for (let limit = FIRST_PAGE_ROWS, hasMore = true; hasMore; limit = Math.min(2 * limit, MAX_PAGE_ROWS)) {
    const page = JSON.parse(host.page(table.place, start, end, range.reverse ? -limit : limit)) as (
      [unknown, unknown] | null
    )[];
    const { writes } = table;
    let last: unknown;
    hasMore = false;
    for (const row of page) {
      hasMore = row === null;
      if (row === null) break;
      last = row[0];
      yield row;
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
