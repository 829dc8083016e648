/**
 * Calls of objects' methods, and subscriptions to their queries, over either transport.
 *
 * Invariant: a handle has no property of its own, and options never share an object with arguments.
 * So a plugin may use any name for either.
 */

import { checkOptions, flag, NAME, objectKey } from "./checks.js";
import { invalid } from "./errors.js";
import { stringifyExact } from "./json.js";
import type { ReadOptions } from "./retry.js";
import { memberOf, type Shapes, withFloats } from "./shapes.js";
import { type Invocation, type OnError, type OnResult, Subscriber } from "./subscriber.js";

/** The methods of an object without a generated stub. */
export type AnyMethods = Record<string, (args?: object, options?: ReadOptions) => Promise<unknown>>;

/** The queries among the methods `M`, which are those that can be `stale`. Each returns its stop function. */
export type LiveQueries<M> = {
  [K in keyof M]: M[K] extends (...given: infer P) => Promise<infer R>
    ? "stale" extends keyof NonNullable<P[1]>
      ? (args: P extends [] ? object : P[0], onResult: OnResult<R>, onError?: OnError) => () => void
      : never
    : never;
};

/** A transport's way to the objects of one keyspace. */
export interface Link {
  call: (invocation: Invocation, options: ReadOptions) => Promise<unknown>;
  subscribe: (subscriber: Subscriber) => () => void;
}

/** The objects of one type, with the methods `M`. */
export class Handles<M> {
  readonly #link: Link;
  readonly #shapes: Shapes;
  readonly #prefix: string;

  /** @internal */
  constructor(link: Link, shapes: Shapes, type: string | undefined) {
    this.#link = link;
    this.#shapes = shapes;
    this.#prefix = type ? `${type}.` : "";
  }

  /** A handle of one object, which need not exist: `at(key).method({ name: value }, options)`. */
  at(key: string): M {
    return handleOf(objectKey(key), (method) => this.call.bind(this, key, method)) as M;
  }

  /** The queries of one object, to subscribe to: `live(key).query({ name: value }, onResult, onError)`. */
  live(key: string): LiveQueries<M> {
    return handleOf(objectKey(key), (method) => this.subscribe.bind(this, key, method)) as LiveQueries<M>;
  }

  /** Calls a method by name. A refusal rejects with an `ObjectError`. */
  async call(key: string, method: string, args: object = {}, options: ReadOptions = {}): Promise<unknown> {
    checkOptions(options, "stale");
    flag("stale", options.stale);
    return this.#restored(method, await this.#link.call(this.#invocation(key, method, args), options));
  }

  /** Gives a query's result to `onResult`, and again when it changes, until the returned function is called. */
  subscribe(
    key: string,
    method: string,
    args: object | undefined,
    onResult: OnResult<unknown>,
    onError?: OnError,
  ): () => void {
    if (typeof onResult !== "function" || (onError !== undefined && typeof onError !== "function")) {
      throw invalid("a live query takes its arguments or {}, a function for results, and optionally one for errors");
    }
    const restore = (result: unknown) => onResult(this.#restored(method, result));
    return this.#link.subscribe(new Subscriber(this.#invocation(key, method, args), restore, onError));
  }

  /** @internal A handle whose methods only give their calls to `describe`. */
  describing(key: string, describe: (call: Invocation, restore: (result: unknown) => unknown) => unknown): object {
    return handleOf(objectKey(key), (method) => (args?: object, options?: unknown) => {
      if (options !== undefined) throw invalid("a call in a transaction takes no options: give them to transact");
      return describe(this.#invocation(key, method, args), (result) => this.#restored(method, result));
    });
  }

  #invocation(key: string, method: string, given: object = {}): Invocation {
    if (typeof method !== "string" || !method.split(".").every((part, at) => at < 2 && NAME.test(part))) {
      throw invalid("method must be a name of letters, digits and _, or Type.name");
    }
    const args = typeof given === "object" ? stringifyExact(given) : "";
    if (!args.startsWith("{")) throw invalid(`${method} takes an object with its arguments by name`);
    return { key: objectKey(key), method: this.#prefix + method, args };
  }

  #restored(method: string, result: unknown): unknown {
    return withFloats(result, memberOf(this.#shapes.results, method), this.#shapes.definitions);
  }
}

function handleOf(
  key: string,
  functionOf: (method: string) => (...given: never[]) => unknown,
  isAwaited = false,
): object {
  const get = (_: object, method: string | symbol) => {
    if (method === Symbol.toPrimitive) return () => key;
    if (typeof method === "symbol" || (isAwaited && method === "then")) return undefined;
    return (...given: unknown[]) => {
      const [args] = given;
      // `await` and `JSON.stringify` make these two calls, with values that no method takes.
      if (method === "then" && typeof args === "function")
        return (args as (it: object) => void)(handleOf(key, functionOf, true));
      if (method === "toJSON" && typeof args === "string") return key;
      return functionOf(method)(...(given as never[]));
    };
  };
  return new Proxy({}, { get });
}
