/** The types of messages and outside calls. `docs/messages.md` is the manual. */

import type { WithoutContext } from "../cx.js";

/** The part of a command's context that reaches other objects, keyspaces and endpoints. */
export interface Messaging {
  /** The object whose message this call handles. A client's call, a timer and a callback have none. */
  readonly sender: Sender | undefined;
  /** Begins a message to an object of this keyspace: `cx.to(Stock, sku).reserve(2)`. */
  to<T>(type: new () => T, key: string): Message<T>;
  /** Another keyspace. Messages to it wait until this one has a grant. */
  keyspace(name: string): OtherKeyspace;
  /** Begins a request to an endpoint that the operator has named and granted. */
  http(endpoint: string, options?: HttpOptions): HttpCall;
}

export interface Sender {
  /** None for this keyspace. */
  readonly keyspace: string | undefined;
  readonly key: string;
}

/** How a message or a request ended: the second parameter of a callback. */
export type Outcome<Answer = void> = Done<Answer> | Refused | Unknown;

/** It took effect. */
export interface Done<Answer> {
  readonly kind: "done";
  /** Missing if it was too large to keep: above 16 KiB from a method, or 256 KiB from an endpoint. */
  readonly answer: Answer | undefined;
}

/** It certainly had no effect. */
export interface Refused {
  readonly kind: "refused";
  /** The error's name, such as `sold_out`. */
  readonly code: string;
  /** The HTTP status of the error's kind, or the endpoint's. */
  readonly status: number;
  readonly message: string;
  /** Set if an endpoint refused. */
  readonly response: HttpResponse | undefined;
}

/** It may or may not have taken effect. */
export interface Unknown {
  readonly kind: "unknown";
  readonly message: string;
  /** The endpoint's last response, if it gave one. */
  readonly response?: HttpResponse | undefined;
}

type Callback<Answer, A extends unknown[]> = (cx: never, outcome: Outcome<Answer>, ...values: A) => unknown;

/** Takes the place of a method whose result the callback does not accept. */
interface CallbackMustTake<Wanted> {
  readonly outcome: Wanted;
}

/** The methods of `T`, each of which sends the message. A callback with `Outcome<void>` suits them all. */
type Methods<T, Answer> = {
  readonly [K in keyof T as T[K] extends (...values: never) => unknown ? K : never]: T[K] extends (
    ...values: infer P
  ) => infer Result
    ? [Result] extends [[Answer] extends [void] ? unknown : Answer]
      ? (...values: WithoutContext<P>) => void
      : CallbackMustTake<Outcome<Result>>
    : never;
};

interface MessageOptions<T, Answer> {
  /** Names the private method that gets the outcome, and then these values. */
  reply<Taken, A extends unknown[]>(callback: Callback<Taken, A>, ...values: NoInfer<A>): Message<T, Taken>;
  /** Sends it after a delay in milliseconds, or at a time. */
  after(delay: number | Date): Message<T, Answer>;
  /** The target's methods alone, for one that is named `reply` or `after`. */
  readonly $methods: Methods<T, Answer>;
}

/** A message that is sent by calling one of the target's methods on it. */
export type Message<T, Answer = void> = MessageOptions<T, Answer> & Omit<Methods<T, Answer>, "reply" | "after">;

/** Methods that take their arguments by name, in one object. */
export type Remote<Api> = { [K in keyof Api]: (named: never) => unknown };

export interface OtherKeyspace {
  /** An object of a keyspace that runs this plugin too. */
  to<T>(type: new () => T, key: string): Message<T>;
  /** An object of another plugin, of its main type or this added one. `Api` declares the methods that you call. */
  object<Api extends Remote<Api>>(key: string, type?: string): Message<Api>;
  /** A key of the plugin `kv`. */
  kv(key: string): Message<KvKey>;
  /** A queue of the plugin `queue`. */
  queue(name: string): Message<Queue>;
  /** A key of any plugin, with commands and answers as bytes. */
  bytes(key: string | Uint8Array): Message<RawKey>;
}

export interface KvKey {
  /** The TTL counts from the delivery. */
  put(value: string | Uint8Array, options?: { ttlMs?: number }): KvAnswer;
  delete(): KvAnswer;
  increment(delta: number): KvAnswer;
}

export interface KvAnswer {
  /** After `put` and `increment`. */
  readonly version?: bigint;
  /** After `increment`. */
  readonly value?: bigint;
  /** After `delete`. */
  readonly existed?: boolean;
}

export interface Queue {
  send(body: string): { id: number };
}

export interface RawKey {
  send(command: string | Uint8Array): Uint8Array;
}

/** Says how a request is made. After its deadline or its last attempt it is refused, or its outcome is unknown. */
export interface HttpOptions {
  /** Make it from the effect's own id, such as `charge-ORDER`: the endpoint takes all requests with one key for the same. */
  idempotencyKey?: string;
  /** Gives up this many milliseconds after the request is sent, or at a time, in place of 24 hours. No attempt begins later. */
  deadline?: number | Date | undefined;
  /** Gives up after this many attempts. A new leader of the shard counts from the start. */
  attempts?: number | undefined;
  /** Ends each attempt after this many milliseconds, if that is shorter than the endpoint's `timeout`. */
  timeout?: number | undefined;
}

/**
 * A request that is sent by its last call, such as `post`. The path is appended to the endpoint's URL. A body is sent
 * as JSON, unless it is a string, a `Uint8Array` or a `URLSearchParams`.
 */
export interface HttpCall {
  /** Names the private method that gets the outcome, and then these values. */
  reply<A extends unknown[]>(callback: Callback<HttpResponse, A> | Callback<void, A>, ...values: NoInfer<A>): HttpCall;
  /** Sends it after a delay in milliseconds, or at a time. */
  after(delay: number | Date): HttpCall;
  header(name: string, value: string): HttpCall;
  get(path: string): void;
  head(path: string): void;
  post(path: string, body?: unknown): void;
  put(path: string, body?: unknown): void;
  patch(path: string, body?: unknown): void;
  delete(path: string, body?: unknown): void;
}

export interface HttpResponse {
  readonly status: number;
  /** By their names in lower case. The values of a repeated one are joined by commas. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly body: Uint8Array;
  text(): string;
  /** Throws if the body is not JSON. */
  json(): unknown;
}
