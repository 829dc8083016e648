/** Objects as an operator's user sees them: with their keys, their state and their events. */

import { checkFields, checkOptions, objectKey, typeName, whole } from "./checks.js";
import { json, percent } from "./encoding.js";
import { ObjectError, RaftKVError } from "./errors.js";
import { type AnyMethods, Handles, type Link } from "./handle.js";
import { parseExact } from "./json.js";
import { keyHeader } from "./plugin.js";
import type { CallOptions } from "./retry.js";
import { NO_SHAPES, type Shapes, withFloats } from "./shapes.js";
import { type Channel, decoded } from "./transport.js";
import { type TopicEvent, Watch, type WatchOptions, watchTopics } from "./watch.js";

export interface KeysOptions extends CallOptions {
  /** 1 to 10,000 keys; 10,000 by default, since each page queries every slot. */
  pageSize?: number;
}

export interface ShowOptions extends CallOptions {
  /** Shows only this table. */
  table?: string;
  /** Continues `table` after an earlier page. */
  cursor?: string;
  /** The most rows of a table. */
  limit?: number;
}

export interface ObjectState {
  key: string;
  fields: Record<string, unknown>;
  /** The timers are the table `$timers`. */
  tables: Record<string, { rows: { key: unknown; value: unknown }[]; cursor: string | null }>;
}

export interface ObjectEvent<E> {
  /** The key of the object that emitted it. */
  key: string;
  data: E;
}

export type ObjectWatchOptions = Omit<WatchOptions, "keysOnly" | "yieldProgress">;

const readJson = decoded((body) => parseExact(body.toString()));

function linkOf(channel: Channel): Link {
  return {
    subscribe: channel.subscribe,
    call: ({ key, method, args }, options) => {
      const path = `/objects/-/${percent("method", method)}`;
      const request = { method: "POST", path, headers: keyHeader(key), query: { stale: options.stale || undefined } };
      // Only the node knows whether the method writes.
      return channel.send({ ...request, body: Buffer.from(args), isWrite: true, read: readJson }, options);
    },
  };
}

/** The objects of a keyspace, with the methods `M` and the events `E`. Iterating yields their keys. */
export class Objects<M = AnyMethods, E = unknown> extends Handles<M> implements AsyncIterable<string> {
  readonly #channel: Channel;
  readonly #shapes: Shapes;
  /** None for the main type. */
  readonly #type: string | undefined;

  /** @internal */
  constructor(channel: Channel, shapes = NO_SHAPES, type?: string) {
    super(linkOf(channel), shapes, type);
    this.#channel = channel;
    this.#shapes = shapes;
    this.#type = type;
  }

  /** @internal */
  get channel(): Channel {
    return this.#channel;
  }

  get #encodedType(): string | undefined {
    return this.#type && percent("type", this.#type);
  }

  /** The objects of another of the plugin's types. */
  ofType<Methods = AnyMethods, Events = unknown>(name: string): Objects<Methods, Events> {
    return new Objects(this.#channel, NO_SHAPES, typeName(name));
  }

  /** A view with the types of a generated stub, in which a float is a `number` at any size. */
  typed<Methods, Events>(shapes: Shapes): Objects<Methods, Events> {
    return new Objects(this.#channel, shapes, this.#type);
  }

  /** The keys with a prefix, in order. The timeout applies to each page. */
  async *keys(prefix = "", options: KeysOptions = {}): AsyncGenerator<string, void> {
    checkOptions(options, "pageSize");
    const query = { type: this.#encodedType, limit: whole("pageSize", options.pageSize ?? 10_000, 1, 10_000) };
    const headers: Record<string, string> = { "raftkv-prefix": percent("prefix", prefix) };
    const request = { method: "GET", path: "/objects", query, headers };
    const read = decoded((body) => {
      const { keys, cursor } = json<{ keys: string[]; cursor: string | null }>(body);
      return { keys: [...keys], cursor };
    });
    for (;;) {
      const { keys, cursor } = await this.#channel.send({ ...request, read }, options);
      yield* keys;
      if (!cursor) return;
      headers["raftkv-cursor"] = cursor;
    }
  }

  /** An object's fields and a page of each table, or `undefined` if it does not exist. */
  async show(key: string, options: ShowOptions = {}): Promise<ObjectState | undefined> {
    checkOptions(options, "table", "cursor", "limit");
    const { table, cursor, limit } = options;
    const query = {
      type: this.#encodedType,
      table: table === undefined ? undefined : percent("table", table),
      limit: limit === undefined ? undefined : whole("limit", limit, 1, 10_000),
    };
    const headers = { ...keyHeader(objectKey(key)), "raftkv-cursor": percent("cursor", cursor ?? "") };
    const request = { method: "GET", path: "/objects/-", headers, query, read: readJson };
    try {
      return (await this.#channel.send(request, options)) as ObjectState;
    } catch (error) {
      if (error instanceof ObjectError && error.name === "not_found") return undefined;
      throw error;
    }
  }

  /** Watches the events of one object, of those with a prefix, or of all. */
  async watch(
    which: string | { prefix: string } = { prefix: "" },
    options: ObjectWatchOptions = {},
  ): Promise<ObjectWatch<E>> {
    checkOptions(options, "token", "progressMs");
    if (typeof which !== "string") checkFields("the selector", which, ["prefix"]);
    const topics = typeof which === "string" ? { topic: objectKey(which), routingKey: which } : which;
    return new ObjectWatch(
      await Watch.open(this.#channel, watchTopics(topics, this.#encodedType), options),
      this.#shapes,
    );
  }

  [Symbol.asyncIterator](): AsyncGenerator<string, void> {
    return this.keys();
  }
}

/** The events of objects, one by one, in order for each object. Leaving a `for await` loop closes it. */
export class ObjectWatch<E> implements AsyncIterableIterator<ObjectEvent<E>>, Disposable {
  readonly #watch: Watch<TopicEvent>;
  readonly #shapes: Shapes;
  readonly #events = this.#follow();
  #token: string;
  #isClosed = false;

  /** @internal */
  constructor(watch: Watch<TopicEvent>, shapes: Shapes) {
    this.#watch = watch;
    this.#shapes = shapes;
    this.#token = watch.token;
  }

  /** A position from which to resume. It may be before the last events, but skips none. */
  get token(): string {
    return this.#token;
  }

  next(): Promise<IteratorResult<ObjectEvent<E>, undefined>> {
    return this.#events.next();
  }

  return(): Promise<IteratorResult<ObjectEvent<E>, undefined>> {
    this.close();
    return this.#events.return(undefined);
  }

  /** Ends the iteration without an error. */
  close(): void {
    this.#isClosed = true;
    this.#watch.close();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async *#follow(): AsyncGenerator<ObjectEvent<E>, undefined> {
    for await (const batch of this.#watch) {
      for (const event of batch) {
        if (this.#isClosed) return;
        const data = withFloats(dataOf(event), this.#shapes.events, this.#shapes.definitions);
        const decoded = { key: event.topic.toString(), data: data as E };
        if (event === batch.at(-1)) this.#token = this.#watch.token;
        yield decoded;
      }
    }
  }
}

function dataOf({ data }: TopicEvent): unknown {
  try {
    return parseExact(data.toString());
  } catch {
    throw new RaftKVError("other_plugin", "the event is not that of an object");
  }
}
