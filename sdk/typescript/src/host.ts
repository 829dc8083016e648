/** The engine's functions, and the state of the running call. */

import type { Codec } from "./checks.js";
import type { Kind } from "./description.js";
import type { Served } from "./object.js";

/** `program.rs` in the engine reads this. */
export interface Declaration {
  /** The main type is the first, and has the name "". */
  types: {
    name: string;
    methods: { name: string; kind: Kind | "handler" | "callback" | "webhook"; web: boolean; arguments: string[] }[];
    fields: string[];
    workflows: string[];
  }[];
  tables: { of: string; name: string; key: (string | undefined)[]; indexes?: object[] }[];
  code: number | undefined;
  layout: number;
  steps: { layout: number; of: string; gradual: boolean }[];
  pending: object[];
  interface: string;
}

/** Types, tables and methods are named by their places in the declaration. */
interface Host {
  /** `Lines` as JSON. */
  lines: string;
  /** A hash of the bundle. */
  code?: number;
  declare(declaration: string): void;
  log(level: number, line: string): void;
  /** Logs a warning with the call's key and method. */
  warn(problem: string): void;
  /** Whether a version of this plugin wrote the call's arguments, as it does for a timer or a message. */
  isOwnWork(): boolean;
  /** Whether the object was stored before the call. */
  exists(): boolean;
  /** A bit for each source of time or entropy that was used since the last look. */
  takeDraws(): number;
  shiftTime(ms: number): void;
  /** Hands over the next type of the declaration. */
  serve(type: Served): void;
  /** These two take a `Plan` of `plans.ts`. */
  define(place: number, plan: unknown): void;
  plan(plan: unknown): number;
  /** These two give `undefined` if the plan gives up. */
  read(plan: number, json: string): unknown;
  write(plan: number, value: unknown): string | undefined;
  parse(json: string | Uint8Array): unknown;
  random(): number;
  uuid(): string;
  /** These two are far faster than regular expressions, and accept what a Rust plugin does. */
  parseUuid(text: string): string | undefined;
  parseTime(text: string): number | undefined;
  key(): string;
  caller(): string | undefined;
  config(): string;
  emit(event: string): void;
  deleteObject(): void;
  setTimer(name: string, timeMs: number, method: number, values: (string | undefined)[]): void;
  cancelTimer(name: string): boolean;
  due(name: string): number | undefined;
  /** Hands over the next table of the declaration, and gives its place. Keys cross as JSON. */
  addTable(key: Codec, value: Codec): number;
  get(table: number, key: string): unknown;
  has(table: number, key: string): boolean;
  set(table: number, key: string, value: unknown): void;
  delete(table: number, key: string): boolean;
  clear(table: number): void;
  count(table: number): number;
  isEmpty(table: number): boolean;
  index(table: number, name: string, request: string): unknown;
  rows<T>(table: number, part: string, range: () => [start: string, end: string, reverse: unknown]): Generator<T, void>;
  /** Takes the prototype of those iterators, and adds `next` to it. */
  declareIterators(prototype: object): void;
  endIterator(iterator: unknown): void;
  storeEdits(table: number, check: () => void): void;
  /** Runs the callbacks of promises, and throws what none of them has caught. */
  runJobs(): void;
}

/** The engine calls these. */
interface Hooks {
  explain: (thrown: unknown) => string;
  frames: (thrown: unknown) => string;
  validateConfig: (config: string) => string | undefined;
  /** Its answer is `End` in `workflows/replay.ts`. */
  replay: (type: number, workflow: number, values: string) => string[];
  /** Goes on with the latest replay. */
  resume: () => string[];
  /** These two read JSON as its type, and write it again. */
  rewriteRow: (table: number, json: string) => string | undefined;
  rewriteField: (type: number, field: number, json: string) => string | undefined;
  checkRow: (table: number, row: string) => string | undefined;
  convertPending: (place: number, isUp: boolean, value: string) => string[];
  step: (place: number, isUp: boolean, key: string, table: string | undefined, value: string) => string[];
}

export const host = (globalThis as unknown as { __raftkv: Host & Hooks }).__raftkv;

export const running: {
  /** None while the plugin loads, in a step and in a workflow. */
  kind?: Kind | undefined;
  /** Why stored data could not be read. It fails the call even if the method catches the exception. */
  unreadable?: string | undefined;
  object?: Record<string, unknown> | undefined;
  isDeleted?: boolean;
  isWorkflow?: boolean;
} = { kind: undefined, unreadable: undefined, object: undefined, isDeleted: false, isWorkflow: false };

/** Ends the promises of work that has failed. The rows of a step share a memory, so the next would run them. */
export function abandonJobs(): void {
  try {
    host.runJobs();
  } catch {
    // The first failure counts.
  }
}

/** Throws unless a method is running. */
export function requireCall(what: string): void {
  if (running.kind) return;
  const now = running.isWorkflow ? "in a workflow" : "while the plugin loads or in a step";
  throw new TypeError(`${what} works only in a method, not ${now}`);
}

/** Throws unless the running method may write. */
export function requireCommand(what: string): void {
  requireCall(what);
  if (running.kind === "query") {
    throw new TypeError(`a query cannot ${what}: give the method a first parameter \`cx: Cx\` to make it a command`);
  }
}

/** Fails the call for stored data that is not of its type. */
export function unreadable(what: string, problem: string): never {
  const advice = "a changed type needs a new layout with a step that converts it";
  throw new TypeError((running.unreadable ??= `${what} cannot be read: ${problem}; ${advice}`.toWellFormed()));
}
