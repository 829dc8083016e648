// Written by `raft-kv-plugin generate`. Generate it again instead of editing it.

import * as raftkv from "raftkv";

export type Adjacent =
  | { t: "Unit" }
  | { c: string; t: "New" }
  | { c: [number, boolean]; t: "Pair" };

export type Alias = Untagged;

export type AsyncWatch = string;

export type Circle = unknown;

export type Colour =
  | "dark-red"
  | "Self"
  | "1 \"st\"";

/** Collides with a name of the stubs. */
export type Error = {
  "__proto__": string;
  "a-b": number | bigint;
  a_b: [number];
  fn?: boolean;
  /**
   * type: ignore
   * A keyword.
   */
  from: string;
  list: number[];
  self_: number;
};

export type ErrorName_ = number;

export type External =
  /** Nothing. */
  | "Unit"
  | { New: string }
  | { Pair: [number, string] }
  | { Fields: { at: string } }
  | { Again: External };

export type Flat =
  | { id: number; t: "Unit" }
  | { c: string; id: number; t: "New" }
  | { c: [number, boolean]; id: number; t: "Pair" };

export type Forest = Forest[];

export type GrößeU6f22 = { ""?: boolean; "größe"?: number; "漢"?: unknown };

export type Internal =
  | { type: "Unit" }
  | { type: "Fields"; type_: number | bigint }
  | { id?: string | null; type: "New"; x: number };

export type Mixed =
  | "Known"
  | number;

export type None = null;

export type Objects = string | null;

export type Open = { [key: string]: unknown };

export type Patch = { amount?: number | bigint | number; extra?: unknown; note?: string | null };

export type Point = { id?: string | null; x: number };

export type Promise_ = {
  any: unknown;
  by_colour: { "1 \"st\""?: number; Self?: number; "dark-red"?: number };
  by_number: { [key: string]: string };
  fixed: number[];
  unit: null;
};

export type ResultOfUint8OrString =
  | { Ok: number }
  | { Err: string };

export type TagOrPair =
  | { t: "a" }
  | [unknown, unknown];

export type Tree = {
  at?: string | null;
  children: Tree[];
  /** Ends *\/ with a "quote" */
  next?: Tree | null;
};

export type Unknown = unknown;

export type Untagged =
  | null
  | number | bigint
  | { v: string }
  | { v: number }
  | Untagged[];

export type Self = Alias[];

/**
 * Ends *\/ comments, """strings""" and ''' lines    \N
 * \@ts-expect-error
 *
 * ```
 * not code
 * ```
 *
 *     indented "\
 */
export interface Watch {
  colour(args: { value: Colour }, options?: raftkv.ReadOptions): Promise<Colour>;
  external(args: { value: External }, options?: raftkv.ReadOptions): Promise<External>;
  internal(args: { value: Internal }, options?: raftkv.ReadOptions): Promise<Internal>;
  adjacent(args: { value: Adjacent }, options?: raftkv.ReadOptions): Promise<Adjacent>;
  untagged(args: { value: Untagged }, options?: raftkv.ReadOptions): Promise<Untagged>;
  mixed(args: { value: Mixed }, options?: raftkv.ReadOptions): Promise<Mixed>;
  tree(args: { value: Tree }, options?: raftkv.ReadOptions): Promise<Tree>;
  forest(args: { value: Forest }, options?: raftkv.ReadOptions): Promise<Forest>;
  flat(args: { value: Flat }, options?: raftkv.ReadOptions): Promise<Flat>;
  open(args: { value: Open }, options?: raftkv.ReadOptions): Promise<Open>;
  error(args: { value: Error }, options?: raftkv.ReadOptions): Promise<Error>;
  promise(args: { value: Promise_ }, options?: raftkv.ReadOptions): Promise<Promise_>;
  objects(args: { value: Objects }, options?: raftkv.ReadOptions): Promise<Objects>;
  list(args: { value: ([string, ResultOfUint8OrString | null])[] }, options?: raftkv.ReadOptions): Promise<([string, ResultOfUint8OrString | null])[]>;
  /**
   * Ends *\/ comments, """strings""" and ''' lines    \N
   * \@ts-expect-error
   *
   * ```
   * not code
   * ```
   *
   *     indented "\
   *
   * Errors: `self`, `name`, `taken`, `Taken`.
   */
  then(args: { self: string; stale: string; from: string; type: string; "_call"?: None | null; str?: string | null | Date }, options?: raftkv.CallOptions): Promise<unknown>;
  call(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  key(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  show(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  watch(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  delete(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  "new"(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  import(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  clone(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  "__init__"(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  toJSON(args?: { [name: string]: never }, options?: raftkv.CallOptions): Promise<null>;
  inline(args?: { value?: { circle?: Circle; kind?: "a" | "b" | null } | null }, options?: raftkv.CallOptions): Promise<(number | bigint | string)[]>;
  edit(args: { coupon?: string | null; extra?: unknown; count: number | bigint }, options?: raftkv.CallOptions): Promise<number>;
  patch(args: { value: Patch }, options?: raftkv.ReadOptions): Promise<Patch>;
}

export interface Async {
  paint(args: { colour: Colour }, options?: raftkv.CallOptions): Promise<unknown>;
}

export interface Tree_ {
}

/** The names of the errors that the methods declare. */
export type ErrorName =
  /** *\/ """ */
  | "Taken"
  /** Something exists already, or is taken. */
  | "conflict"
  /** A bound is reached for now. */
  | "exhausted"
  /** The caller may not do this. */
  | "forbidden"
  /** The plugin or its data has a fault. */
  | "internal"
  /** The method refuses an argument. */
  | "invalid"
  /** An argument is wrong, missing or unknown. */
  | "invalid_argument"
  /** *\/ """ */
  | "name"
  /** The call names something that does not exist. */
  | "not_found"
  /** The object is not in the state that the call requires. */
  | "precondition"
  /** *\/ """ */
  | "self"
  /** *\/ """ */
  | "taken"
  /** The running version has no such method. */
  | "unknown_method";

/** Whether a method refused a call with this error. */
export function isError<N extends ErrorName>(error: unknown, name: N): error is raftkv.ObjectError & { name: N } {
  return error instanceof raftkv.ObjectError && error.name === name;
}

const shapes: raftkv.Shapes = {
  results: { ".colour": 4, ".external": 7, ".internal": 11, ".adjacent": 0, ".untagged": 23, ".mixed": 12, ".tree": 21, ".forest": 9, ".flat": 8, ".open": 15, ".error": 5, ".promise": 18, ".objects": 14, ".list": { "*": { ".1": 19 } }, ".then": "exact", ".inline": { "*": ["exact"] }, ".patch": 16 },
  events: { "*": 7 },
  definitions: [
    [],
    23,
    [],
    "exact",
    [],
    { ".a-b": "exact" },
    [],
    [{ ".Again": 7 }],
    [],
    { "*": 9 },
    { ".größe": "float", ".漢": "exact" },
    [{ ".type_": "exact" }, { ".x": "float" }],
    [],
    [],
    [],
    { "*": "exact" },
    { ".amount": ["exact", "float"], ".extra": "exact" },
    { ".x": "float" },
    { ".any": "exact", ".fixed": { "*": "float" } },
    [],
    [{ ".0": "exact", ".1": "exact" }],
    { ".children": { "*": 21 }, ".next": 21 },
    "exact",
    ["exact", { "*": 23 }],
    { "*": 1 },
  ],
};

/** The objects of a keyspace, by default of the client's. */
export function objects(client: raftkv.Client, keyspace?: string): raftkv.Objects<Watch, External[] | null> {
  return client.objects(keyspace).typed(shapes);
}

const asyncShapes: raftkv.Shapes = {
  results: { ".paint": "exact" },
  events: "float",
  definitions: [
    [],
    23,
    [],
    "exact",
    [],
    { ".a-b": "exact" },
    [],
    [{ ".Again": 7 }],
    [],
    { "*": 9 },
    { ".größe": "float", ".漢": "exact" },
    [{ ".type_": "exact" }, { ".x": "float" }],
    [],
    [],
    [],
    { "*": "exact" },
    { ".amount": ["exact", "float"], ".extra": "exact" },
    { ".x": "float" },
    { ".any": "exact", ".fixed": { "*": "float" } },
    [],
    [{ ".0": "exact", ".1": "exact" }],
    { ".children": { "*": 21 }, ".next": 21 },
    "exact",
    ["exact", { "*": 23 }],
    { "*": 1 },
  ],
};

/** The objects of a keyspace, by default of the client's. */
export function asyncObjects(client: raftkv.Client, keyspace?: string): raftkv.Objects<Async, number> {
  return client.objects(keyspace).ofType("Async").typed(asyncShapes);
}

const treeShapes: raftkv.Shapes = {
  results: [],
  events: "exact",
  definitions: [
    [],
    23,
    [],
    "exact",
    [],
    { ".a-b": "exact" },
    [],
    [{ ".Again": 7 }],
    [],
    { "*": 9 },
    { ".größe": "float", ".漢": "exact" },
    [{ ".type_": "exact" }, { ".x": "float" }],
    [],
    [],
    [],
    { "*": "exact" },
    { ".amount": ["exact", "float"], ".extra": "exact" },
    { ".x": "float" },
    { ".any": "exact", ".fixed": { "*": "float" } },
    [],
    [{ ".0": "exact", ".1": "exact" }],
    { ".children": { "*": 21 }, ".next": 21 },
    "exact",
    ["exact", { "*": 23 }],
    { "*": 1 },
  ],
};

/** The objects of a keyspace, by default of the client's. */
export function treeObjects(client: raftkv.Client, keyspace?: string): raftkv.Objects<Tree_, unknown> {
  return client.objects(keyspace).ofType("Tree").typed(treeShapes);
}
