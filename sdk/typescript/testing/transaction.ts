/** The calls of a transaction, from their description to their results. */

import type { TestObjects } from "./index.js";
import type { Keyspace } from "./keyspace.js";
import type { Handle } from "./types.js";

/** A call that has not run yet, with the result `R`. */
export class TransactionCall<R = unknown> {
  constructor(
    readonly keyspace: Keyspace,
    /** `MethodCall` in the tool's `kit/keyspace.rs`. */
    readonly request: { key: string; caller: string | undefined; user: object | undefined },
    readonly revive: (answer: unknown) => R,
  ) {}

  toString(): never {
    throw new TypeError("a call has no result until the transaction commits: read the value before it");
  }

  toJSON(): never {
    return this.toString();
  }
}

type Described<M> = {
  [K in keyof M]: M[K] extends (...values: infer P) => Promise<infer R> ? (...values: P) => TransactionCall<R> : never;
};

/** Describes the calls of a transaction, as that of the client does. */
export interface Transaction {
  object<T>(objects: TestObjects<T>, key: string): Described<Handle<T>>;
}

export type Results<C> = { -readonly [I in keyof C]: C[I] extends TransactionCall<infer R> ? R : never };

/** Gives the calls that a transaction's function returned, if a client and a node would take them. */
export function checked(returned: unknown, described: TransactionCall[], keyspace: Keyspace): TransactionCall[] {
  const calls = [returned].flat();
  for (const call of calls) if (call instanceof Promise) call.catch(() => undefined);
  if (!Array.isArray(returned) || !calls.every((call) => call instanceof TransactionCall))
    throw new TypeError(
      "a transaction's function returns an array of calls such as `tx.object(objects, key).method()`",
    );
  if (!described.every((call) => calls.includes(call)))
    throw new TypeError("a transaction's function must return every call that it describes");
  for (const [position, call] of calls.entries()) {
    if (call.keyspace !== keyspace) throw new TypeError(`call ${position} is for another keyspace: use a message`);
    if (call.request.user) throw new TypeError(`call ${position} is an end user's, who cannot run transactions`);
  }
  return calls;
}
