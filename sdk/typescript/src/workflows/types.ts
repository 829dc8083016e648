/** The types of workflows. `docs/workflows.md` is the manual. */

import type { WithoutContext } from "../cx.js";
import type { HttpOptions, HttpResponse, KvKey, Queue, RawKey, Remote } from "../messages/types.js";

/**
 * The first parameter of a workflow, which is a `static async` method of an object's class. Its steps reject with
 * `StepRefused`, `StepUnknown` or `Cancelled`.
 */
export interface Workflow {
  /** The key of the object that started the run. */
  readonly key: string;
  /** The run's name. */
  readonly name: string;
  /** An object of this keyspace: `await wf.to(Stock, sku).reserve(2)`. */
  to<T>(type: new () => T, key: string): Steps<T>;
  /** Another keyspace. Steps wait until this one has a grant. */
  keyspace(name: string): KeyspaceSteps;
  /** An endpoint that the operator has named and granted. */
  http(endpoint: string, options?: HttpOptions): HttpSteps;
  /** Waits for a delay in milliseconds, or until a time. */
  sleep(delay: number | Date): Promise<void>;
  /** Waits for the next value that a command gives to `cx.signal` under this name. */
  signal<Value = void>(name: string): Promise<Value>;
  /**
   * Waits for the signal's next value, for a delay in milliseconds or until a time. It gives `undefined` after the
   * timeout, and then takes no later value. A signal without a value gives `true`.
   */
  signal<Value = void>(
    name: string,
    options: { timeout: number | Date },
  ): Promise<([Value] extends [void] ? true : Value) | undefined>;
  /** Calls the handler with every value of this signal, whatever the workflow is awaiting. Its result answers `cx.ask`. */
  onSignal<Value = void>(name: string, handler: (value: Value) => unknown): void;
  /** Waits until the condition holds. It gives false after the timeout, a delay in milliseconds or a time. */
  until(condition: () => boolean, timeout?: number | Date): Promise<boolean>;
  /** Runs steps that a cancellation must not stop. It does not cover the run's other branches. */
  shield<Result>(work: () => Promise<Result>): Promise<Result>;
  /**
   * Starts a workflow of any class of this plugin as a run of that class, and gives its result. The run has this
   * run's key, unless another is given. Its failure rejects with `StepRefused` or `StepUnknown`.
   */
  child<A extends unknown[], Result>(
    run: string | { key: string; name: string },
    workflow: (wf: Workflow, ...values: A) => Promise<Result>,
    ...values: NoInfer<A>
  ): Promise<Result>;
  /** False in a run that passed this place before the code had this call, and otherwise true. */
  patched(name: string): boolean;
  /**
   * Stops one step, given the promise that `wf` gave for it. If it has had no effect, it rejects with `StepRefused`,
   * whose code is `step_cancelled` or `child_cancelled`.
   */
  cancel(step: Promise<unknown>): void;
  /** From here on, the run ignores a cancellation unless that is forced. */
  ignoreCancel(): void;
  /**
   * `return wf.restart(...values)` ends the run's code, and begins it again with an empty journal. The `finally`
   * blocks around the call and the running handlers finish first, and the arguments include what handlers change.
   */
  restart(...values: unknown[]): Promise<never>;
}

/** The methods of `T` as steps. */
export type Steps<T> = {
  readonly [K in keyof T as T[K] extends (...values: never) => unknown ? K : never]: T[K] extends (
    ...values: infer P
  ) => infer Result
    ? (...values: WithoutContext<P>) => Promise<Result>
    : never;
};

/** A value that has passed through JSON without a check of its type. */
type Plain<T> = T extends Date ? string : T extends object ? { [K in keyof T]: Plain<T[K]> } : T;

type PlainResults<Api> = {
  [K in keyof Api]: Api[K] extends (...values: infer P) => infer Result ? (...values: P) => Plain<Result> : never;
};

export interface KeyspaceSteps {
  /** An object of a keyspace that runs this plugin too. */
  to<T>(type: new () => T, key: string): Steps<T>;
  /** An object of another plugin, of its main type or this added one. Its results are plain JSON, and not checked. */
  object<Api extends Remote<Api>>(key: string, type?: string): Steps<PlainResults<Api>>;
  /** A key of the plugin `kv`. */
  kv(key: string): Steps<KvKey>;
  /** A queue of the plugin `queue`. */
  queue(name: string): Steps<Queue>;
  /** A key of any plugin, with commands and answers as bytes. */
  bytes(key: string | Uint8Array): Steps<RawKey>;
}

/** Requests as in `HttpCall`. Each gives a 2xx response, and rejects with `StepRefused` after a final 4xx. */
export interface HttpSteps {
  header(name: string, value: string): HttpSteps;
  get(path: string): Promise<HttpResponse>;
  head(path: string): Promise<HttpResponse>;
  post(path: string, body?: unknown): Promise<HttpResponse>;
  put(path: string, body?: unknown): Promise<HttpResponse>;
  patch(path: string, body?: unknown): Promise<HttpResponse>;
  delete(path: string, body?: unknown): Promise<HttpResponse>;
}

export interface Run<Result = unknown> {
  readonly status: "running" | "done" | "failed" | "cancelled";
  /** Plain JSON, whose type is not checked. */
  readonly result?: Plain<Result>;
  readonly error?: { readonly name: string; readonly message: string };
}

/** The part of every context that reads the object's runs. */
export interface RunReading {
  /** The object's run of this name, if it is running or still kept. */
  run<Result = unknown>(name: string): Run<Result> | undefined;
}

/** The part of a command's context that controls the object's runs. Their code runs once the method has returned. */
export interface RunControl {
  /** Starts a workflow of this object's class. It refuses with `run_exists` if the name is taken. */
  start<A extends unknown[]>(
    name: string,
    workflow: (wf: Workflow, ...values: A) => Promise<unknown>,
    ...values: NoInfer<A>
  ): void;
  /** Gives a value to the run's `wf.signal(signal)`, now or when it gets there. False if the run has ended. */
  signal(name: string, signal: string, value?: unknown): boolean;
  /**
   * Gives the run a signal that it answers, and returns the question's name. `cx.run` and clients read that as a run,
   * whose result is that of the handler in `wf.onSignal`. It refuses with `run_ended` if the run has ended.
   */
  ask(name: string, signal: string, value?: unknown): string;
  /** Has all of the run's steps but its clean-up reject with `Cancelled`. False if the run has ended. */
  cancel(name: string): boolean;
  /** Removes an ended run, so that its name can be started again. False if the run is running or unknown. */
  forget(name: string): boolean;
}
