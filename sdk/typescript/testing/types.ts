/** The types and errors that a test sees. */

import type { Cx, WithoutContext } from "../src/cx.js";

/** JSON has no `undefined`. */
type Answer<R> = R extends void ? null : R;

/** The public methods of the class `T`, without their context. Each rejects with a `CallError` if the call fails. */
export type Handle<T> = {
  readonly [K in keyof T as T[K] extends (...values: never) => unknown ? K : never]: T[K] extends (
    ...values: infer P
  ) => infer R
    ? (...values: WithoutContext<P>) => Promise<Answer<R>>
    : never;
};

/** The type of events that the public commands of `T` name. */
export type EventOf<T> = {
  [K in keyof T]-?: T[K] extends (cx: infer First, ...values: never) => unknown
    ? unknown extends First
      ? never
      : First extends Cx<infer Event>
        ? Event
        : never
    : never;
}[keyof T];

/** The settings of an activation. A switch keeps those that it is not given. */
export interface Settings {
  /** The keyspace's configuration, at most 4 KiB. */
  config?: string;
  /** The fuel of one call; by default that of a new keyspace. */
  fuel?: number;
  /** The memory of one call. */
  memoryBytes?: number;
}

export interface StartOptions extends Settings {
  /** By default 2030-01-01 00:00 UTC. */
  time?: Date;
  /** The name that other keyspaces see in `cx.sender`; by default `test`. */
  name?: string;
}

export interface SwitchOptions extends Settings {
  /** Switches in spite of breaks, as `deploy --allow-breaking` does. */
  allowBreaking?: boolean;
  /** With `false`, a gradual step converts no rows until `runFor`, so calls meet rows of the old layout. */
  finish?: boolean;
}

export interface LogLine {
  level: "error" | "warn" | "info" | "debug";
  text: string;
}

/** The result of a recorded call, and the numbers of its effects. */
export interface ReplayOutcome {
  /** The answer as JSON text; `null` if the call fails. */
  answer: string | null;
  /** The kind is `failed` for the plugin's own error, and otherwise that of a fault, such as `panic`. */
  failure: { kind: string; code: number; message: string } | null;
  writes: number;
  events: number;
  messages: number;
  /** The plugin's functions at a fault, innermost first. */
  backtrace: string[];
}

/** A recorded call, with its outcomes on the node and with this build. */
export interface Replayed {
  /** The name of the plugin that ran the call on the node. */
  plugin: string;
  /** That plugin's version. */
  version: string;
  key: string;
  method: string;
  /** The method's name and its arguments. */
  request: string;
  recorded: ReplayOutcome;
  outcome: ReplayOutcome;
  differences: ("answers" | "writes" | "events" | "messages" | "faults")[];
  /** Whether the rows were migrated from an older layout. Writes are then not compared. */
  migrated: boolean;
  verdict: "same" | "mended" | "differs" | "faults";
  /** Whether the verdict is `same` or `mended`. */
  passes: boolean;
  /** All of this as lines for people. */
  report: string;
}

/** An object as it is stored: plain JSON under the stored names. */
export interface State {
  fields: Record<string, unknown>;
  tables: Record<string, [key: unknown, value: unknown][]>;
  timers: Record<string, { due: string; method: string; arguments: Record<string, unknown> }>;
  /** The callbacks that await their outcomes, if there are any. */
  callbacks?: unknown[];
}

/** A run of a workflow, as the HTTP API shows it. Its values are plain JSON, but for the dates in its result. */
export interface RunState {
  key: string;
  name: string;
  workflow: string;
  status: "running" | "done" | "failed" | "cancelled";
  cancelling: boolean;
  started_ms: number;
  ended_ms?: number;
  arguments: Record<string, unknown>;
  result?: unknown;
  error?: { name: string; message: string };
  /** The last 200. A longer run has their number, and the place of the first of these. */
  steps: StepState[];
  step_count?: number;
  first_step?: number;
}

export interface StepState {
  kind: "call" | "http" | "sleep" | "signal" | "patch";
  target: string;
  method: string;
  status: "waiting" | "done" | "refused" | "unknown" | "cancelled";
  started_ms: number;
  ended_ms?: number;
  due_ms?: number;
  outcome?: unknown;
  child?: true;
}

export interface WebhookOptions {
  /** JSON, unless it is a string or a `Uint8Array`. */
  body?: unknown;
  headers?: Record<string, string>;
  /** By default that of the method. */
  name?: string;
}

/** A message, or a request to an endpoint. */
export interface SentMessage {
  /** The sender's key. */
  from: string;
  /** A message within the keyspace has neither of these two. */
  keyspace?: string;
  endpoint?: string;
  request?: MockRequest;
  /** The target's key. */
  key?: string;
  /** Such as `Stock.reserve`, with its arguments as plain JSON. */
  method?: string;
  arguments?: Record<string, unknown>;
  /** A command that is not the call of a method. */
  payload?: Uint8Array;
  /** Why it waits, or is a dead letter. */
  error?: string;
}

export interface MockRequest {
  method: string;
  path: string;
  /** By their names in lower case, with `idempotency-key`. */
  headers: Record<string, string | undefined>;
  body: Uint8Array;
  text(): string;
  json(): unknown;
}

export interface MockResponse {
  status: number;
  headers?: Record<string, string>;
  /** JSON, unless it is a string or a `Uint8Array`. */
  body?: unknown;
  /**
   * The response arrives once the test has let this many milliseconds pass. The attempt gets no response if its
   * timeout is over by then. The real time that a mock takes does not count.
   */
  delay?: number;
}

/** The settings that an operator would give an endpoint. */
export interface EndpointSettings {
  /** The milliseconds for one attempt; by default 10,000. */
  timeout?: number;
  /** Further statuses to retry. */
  retryStatuses?: number[];
  /** Whether a 503 without `Retry-After` proves that the service has not acted. */
  trust503?: boolean;
}

export type HttpMock = (request: MockRequest) => MockResponse | Promise<MockResponse>;

/** Gives the answer, which is JSON unless it is a `Uint8Array`. It refuses by throwing a `CallError`. */
export type KeyspaceMock = (message: SentMessage) => unknown;

/** A call or a timer failed, and changed nothing. */
export class CallError extends Error {
  override readonly name = "CallError";
  /** In a transaction, the position of the call that failed, from 0. */
  declare call?: number;
  /** The kind of a fault, such as `panic` or `out_of_fuel`. */
  declare fault?: string;
  /** The plugin's functions at a method's fault, innermost first. They are also at the end of `stack`. */
  declare backtrace?: string[];

  constructor(
    /** The error's name, such as `not_found` or `already_here`, or `plugin_error` for a fault. */
    readonly code: string,
    /** The HTTP status of the error's kind; 500 for a fault. */
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

/** An upgrade, a rollback or a configuration was refused, and changed nothing. */
export class SwitchError extends Error {
  override readonly name = "SwitchError";

  constructor(
    reason: string,
    /** The changes that would break callers or data. */
    readonly breaks: string[],
  ) {
    super([reason, ...breaks].join("\n  - "));
  }
}
