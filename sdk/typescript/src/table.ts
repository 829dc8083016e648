/** Tables: the parts of an object that are read and written row by row. */

import { type Check, type Checks, checked, checkedJson, truncated, wrongType } from "./checks.js";
import { type Schema, keyParts } from "./description.js";
import { Invalid } from "./errors.js";
import { host, requireCall, requireCommand, running, unreadable } from "./host.js";
import { type AnyTable, Index, type Indexed, type Member, type RowOf } from "./indexes.js";
import { parse } from "./json.js";
import { requireAlive } from "./strict.js";

const HIDDEN = { writable: true, configurable: true };

/** A key, or the first elements of a tuple, which stand for all keys that begin with them. */
type Bound<K> = K extends readonly [...infer First, unknown] ? K | (First extends [] ? never : Bound<First>) : K;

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
  property: string;
  key: Check;
  keyPlan: number;
  hasDateKey: boolean;
  refuseNewKey: (problem: string) => never;
  value: Check;
  /** Throws if the call may not store an edited row. */
  checkEdit: () => void;
}

/**
 * A sorted map in an object, as in `seats = new Table<string, Seat>()`. A call pays only for the rows that it touches.
 *
 * Keys are strings, whole numbers, booleans, dates, or tuples of those. An edit of a value is stored, as in a `Map`.
 */
export class Table<K, V> {
  /** The engine sets it after the object's constructor has run. Like `by`, it is not enumerable. */
  declare private binding: Binding | undefined;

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
    Object.defineProperty(this, "by", HIDDEN);
    ((this as { by?: Record<string, unknown> }).by ??= {})[name] = new Index({
      ask: (request) => askIndex(this.bound(), name, request),
      key: (key) => keyJson(this.bound(), key),
    });
    return this;
  }

  /** The value of a key, if it has one. */
  get(key: K): V | undefined {
    const table = this.bound();
    return host.get(table.place, keyJson(table, key)) as V | undefined;
  }

  /** Whether a key has a value. */
  has(key: K): boolean {
    const table = this.bound();
    return host.has(table.place, keyJson(table, key));
  }

  /** Sets a key to a value. */
  set(key: K, value: V): void {
    const table = this.writable();
    const json = keyJson(table, key);
    if (table.hasDateKey) checkDates(table, key);
    if (running.isDeleted) requireAlive();
    host.set(table.place, json, value);
  }

  /** Removes a key, and says whether it had a value. */
  delete(key: K): boolean {
    const table = this.writable();
    return host.delete(table.place, keyJson(table, key));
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
    return host.isEmpty(this.bound().place);
  }

  /** The keys and values in a range, in the order of the keys. The table may be changed meanwhile. */
  entries(range?: Range<K>): Generator<[K, V], void> {
    return rows(this.bound(), "entries", range);
  }

  /** The keys in a range, in order. */
  keys(range?: Range<K>): Generator<K, void> {
    return rows(this.bound(), "keys", range);
  }

  /** The values in a range, in the order of their keys. */
  values(range?: Range<K>): Generator<V, void> {
    return rows(this.bound(), "values", range);
  }

  [Symbol.iterator](): Generator<[K, V], void> {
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
    return table;
  }
}

/** Hands the next table of the declaration to the engine. */
export function addTable(property: string, schemas: { key: Schema; value: Schema }, checks: Checks): Binding {
  const [key, value] = [checks.of(schemas.key), checks.of(schemas.value)];
  const refuseKey = (problem: string): never => unreadable(`a key of the table ${property}`, problem);
  const refuseRow = (problem: string): never => unreadable(`a row of the table ${property}`, problem);
  const refuseNewRow = wrongType(`the value for ${property}`);
  const place = host.addTable(
    { plan: key.plan, read: (json) => readKey(key, parse(json), refuseKey) },
    {
      plan: value.plan,
      read: (json) => checked(value, parse(json), refuseRow),
      write: (row) => checkedJson(value, row, refuseNewRow),
    },
  );
  return {
    place,
    property,
    key,
    keyPlan: key.plan as number,
    hasDateKey: keyParts(schemas.key).includes("date-time"),
    refuseNewKey: wrongType(`the key for ${property}`),
    value,
    checkEdit() {
      requireCommand(`change a row of the table ${property}`);
      requireAlive();
    },
  };
}

export function requireTable(table: unknown, { property }: Binding): void {
  if (!(table instanceof Table)) throw new TypeError(`the field ${property} needs its table: write \`= new Table()\``);
}

/** Stores the rows that the call has edited. */
export function storeEdits(table: Binding): void {
  host.storeEdits(table.place, table.checkEdit);
}

function askIndex(table: Binding, name: string, request: object): unknown {
  if (running.kind !== "query") storeEdits(table);
  const answer = host.index(table.place, name, JSON.stringify(request));
  // If the SDK has failed the call, its reason replaces this one.
  if (answer === undefined) throw new Invalid(`a bound for the index ${name} has text that is not valid Unicode`);
  return answer;
}

function keyJson(table: Binding, key: unknown): string {
  return host.write(table.keyPlan, key) ?? checkedJson(table.key, key, table.refuseNewKey);
}

/** Two times within one millisecond are the same key. */
function checkDates(table: Binding, key: unknown): void {
  if (truncated.size === 0 || ![key].flat().some((part) => truncated.has(part))) return;
  throw new Invalid(
    `a key for ${table.property} is finer than a millisecond, so it collides with others: ` +
      "pass whole milliseconds, or round it with `new Date(time)`",
  );
}

/** A plugin in Rust can store keys that JavaScript would round, and then not find again. */
function readKey(check: Check, stored: unknown, refuse: (problem: string) => never): unknown {
  const key = checked(check, stored, refuse);
  const [parts, texts] = (Array.isArray(key) ? [key, stored] : [[key], [stored]]) as [unknown[], string[]];
  const finer = texts.find((text, place) => parts[place] instanceof Date && /\.\d{4}/.test(text));
  return finer === undefined ? key : refuse(`expected whole milliseconds, found ${finer}`);
}

function bound(included: unknown, excluded: unknown): string {
  if (excluded !== undefined && included !== undefined) throw new TypeError("a range has one bound on each side");
  if (excluded !== undefined) return `(${JSON.stringify(excluded)}`;
  return included === undefined ? "" : `[${JSON.stringify(included)}`;
}

/** Makes the engine's iterators act as generators. Real ones would cost a fifth more fuel for each row. */
export function declareIterators(): void {
  host.declareIterators({
    __proto__: Object.getPrototypeOf(function* () {}.prototype) as unknown,
    return(value: unknown) {
      host.endIterator(this);
      return { value, done: true };
    },
    throw(thrown: unknown) {
      host.endIterator(this);
      throw thrown;
    },
  });
}

function rows<T>(
  table: Binding,
  part: "entries" | "keys" | "values",
  range: { [Name in keyof Range<unknown>]: unknown } = {},
): Generator<T, void> {
  return host.rows(table.place, part, () => [bound(range.gte, range.gt), bound(range.lte, range.lt), range.reverse]);
}
