/** Indexes on tables. The Rust SDK keeps them; the builder reads their declarations from the fields' types. */

import { Invalid } from "./errors.js";

/** The engine counts in 32 bits. */
const MAX_ROWS = 2 ** 32 - 1;

type Sortable = string | number | boolean | Date | null | undefined;

/** The members by which rows can be ordered. A row that is no object has the one member "value". */
export type Member<V> = [V] extends [Sortable] ? "value" : SortableName<NonNullable<V>>;
type SortableName<V, Name = keyof V> = Name extends keyof V & string
  ? V[Name] extends Sortable
    ? Name
    : never
  : never;

type ValueOf<V, Name> = [V] extends [Sortable]
  ? NonNullable<V>
  : NonNullable<NonNullable<V>[(Name extends `-${infer Plain}` ? Plain : Name) & keyof NonNullable<V>]>;

/** A value of the first member, or an array with those of the first ones. */
type Prefix<V, M> = M extends readonly [...infer First, infer Last]
  ? { readonly [Place in keyof M]: ValueOf<V, M[Place]> } | (First extends [] ? ValueOf<V, Last> : Prefix<V, First>)
  : never;

/** `Table.index` takes a table's types from `this`: naming its `V` would make `Table` invariant in that. */
export interface AnyTable {
  set(key: never, value: never): void;
}
export type RowOf<T extends AnyTable> = Parameters<T["set"]>[1];

/** A table with one more index. */
export type Indexed<T extends AnyTable, Name extends string, M> = T & {
  readonly by: Record<Name, Index<Parameters<T["set"]>[0], RowOf<T>, M>>;
};

/** Bounds in the order of an index: greater than, at least, less than, at most. */
export interface Bounds<T> {
  gt?: T;
  gte?: T;
  lt?: T;
  lte?: T;
}

/** A part of the rows that were found. */
export interface Page {
  /** Begins with the greatest. */
  reverse?: boolean;
  /** The number of rows to skip, which costs nothing. */
  offset?: number;
  limit?: number;
}

/** An index's way to its table. */
export interface Source {
  /** Answers a `Request` of `indexes.rs` in the engine. */
  ask(request: object): unknown;
  /** A key's JSON. */
  key(key: unknown): string;
}

/** The rows of a table in the order of the members `M`, and then of their keys. A row that lacks a member is left out. */
export class Index<K, V, M> {
  constructor(private readonly source: Source) {}

  /** The greatest rows, from the greatest on. */
  top(count: number): [K, V][] {
    return this.range({ reverse: true, limit: count });
  }

  /** A row's place in `top`, from 1, if the index has it. */
  rank(key: K): number | undefined {
    return (this.source.ask({ rank: this.source.key(key) }) as number | null) ?? undefined;
  }

  /** The rows whose first members have these values. */
  get(value: Prefix<V, M>, page: Page = {}): [K, V][] {
    // `undefined` would be no bound at all, while `null` is refused.
    const exact = bound(value ?? null, undefined);
    return this.rows([exact, exact], page);
  }

  /** The rows within a range, from the least on. */
  range(range: Bounds<Prefix<V, M>> & Page = {}): [K, V][] {
    return this.rows(bounds(range), range);
  }

  /** The number of rows within a range. This reads none of them. */
  count(range: Bounds<Prefix<V, M>> = {}): number {
    return this.source.ask({ count: bounds(range) }) as number;
  }

  private rows(bounds: unknown[], { reverse, offset = 0, limit = MAX_ROWS }: Page): [K, V][] {
    const rows = { bounds, reverse: reverse === true, offset: whole("offset", offset), limit: whole("limit", limit) };
    return this.source.ask({ rows }) as [K, V][];
  }
}

function whole(what: string, count: number): number {
  if (count >= 0 && Math.floor(count) === count) return Math.min(count, MAX_ROWS);
  throw new Invalid(`the ${what} of rows must be a whole number from 0, not ${String(count)}`);
}

function bounds({ gt, gte, lt, lte }: Bounds<unknown>): unknown[] {
  return [bound(gte, gt), bound(lte, lt)];
}

function bound(included: unknown, excluded: unknown): unknown {
  if (excluded === undefined) return included === undefined ? "Unbounded" : { Included: [included].flat() };
  if (included !== undefined) throw new TypeError("a range has one bound on each side");
  return { Excluded: [excluded].flat() };
}
