/**
 * Watches, over as many connections and nodes as it takes.
 *
 * Invariant: the token moves only while the caller asks for a batch, so it never passes an unseen event.
 */

import type { IncomingMessage } from "node:http";
import { createParser, type EventSourceMessage } from "eventsource-parser";
import { checkFields, checkOptions, flag, whole } from "./checks.js";
import { type Bytes, field, json, percent, type Row } from "./encoding.js";
import { badResponse, errorOf, hasCode, invalid, RaftKVError, UnavailableError } from "./errors.js";
import { Outage } from "./outage.js";
import { type CallOptions, MAX_ANSWER_BYTES } from "./retry.js";
import { Scope } from "./scope.js";
import { type Channel, failureOf, type Request } from "./transport.js";

/** A node is given up after this many progress intervals without a byte. */
const SILENT_INTERVALS = 3;
const CLOSED = Symbol("closed");

export type Keys = ({ key: Bytes } | { prefix: Bytes }) & { kinds?: readonly KeyEvent["kind"][] };
/** `routingKey` limits the watch to that key's slot, which is cheaper. */
export type Topics = ({ topic: Bytes } | { prefix: Bytes }) & { routingKey?: Bytes };

export interface KeyEvent {
  kind: "put" | "delete" | "expire";
  key: Buffer;
  /** Empty unless it is a put, and with `keysOnly`. */
  value: Buffer;
  version: bigint;
}

export interface TopicEvent {
  topic: Buffer;
  data: Buffer;
  version: bigint;
}

/** The timeout applies to establishing the watch, and the signal to its whole life. */
export interface WatchOptions extends CallOptions {
  /** Resumes after this position of an earlier watch. */
  token?: string;
  keysOnly?: boolean;
  /** The time between progress notifications: 100 to 60,000; 5,000 by default. */
  progressMs?: number;
  /** Yields an empty batch at each progress notification. */
  yieldProgress?: boolean;
}

type Event = Row & Pick<KeyEvent, "kind">;

interface Subject<E> {
  query: Request<unknown>["query"];
  decode(rows: Event[]): E[];
}

interface Batch {
  token: string;
  rows: Event[];
}

interface Stream {
  batches: AsyncGenerator<Batch, never>;
  leave: () => void;
}

function optional(name: string, value: unknown): string | undefined {
  return value === undefined ? undefined : percent(name, value);
}

/** `listed` has the versions, by key in Latin-1, up to which events are dropped. */
export function watchKeys(
  keys: Keys & { key?: Bytes; prefix?: Bytes },
  listed = new Map<string, bigint>(),
): Subject<KeyEvent> {
  checkFields("the selector", keys, ["key", "prefix", "kinds"]);
  if (keys.kinds?.length === 0) throw invalid("kinds must not be empty");
  const kinds = optional("kinds", keys.kinds?.toString());
  const eventOf = (row: Event) => {
    return { kind: row.kind, key: field(row, "key"), value: field(row, "value"), version: BigInt(row.version) };
  };
  const isNew = ({ key, version }: KeyEvent) => {
    const name = key.toString("latin1");
    if (version <= (listed.get(name) ?? -1n)) return false;
    listed.delete(name);
    return true;
  };
  return {
    query: { key: optional("key", keys.key), prefix: optional("prefix", keys.prefix), kinds },
    decode: (rows) => rows.map(eventOf).filter(isNew),
  };
}

/** `type` is a percent-encoded object type. */
export function watchTopics(topics: Topics & { topic?: Bytes; prefix?: Bytes }, type?: string): Subject<TopicEvent> {
  checkFields("the selector", topics, ["topic", "prefix", "routingKey"]);
  const routing_key = optional("routingKey", topics.routingKey);
  const eventOf = (row: Row) => ({
    topic: field(row, "topic"),
    data: field(row, "data"),
    version: BigInt(row.version),
  });
  return {
    query: {
      topic: optional("topic", topics.topic),
      topic_prefix: optional("prefix", topics.prefix),
      routing_key,
      type,
    },
    decode: (rows) => rows.map(eventOf),
  };
}

/** Batches of events, in order for each key, and once. Leaving a `for await` loop closes it. */
export class Watch<E> implements AsyncIterableIterator<E[]>, Disposable {
  readonly #channel: Channel;
  readonly #subject: Subject<E>;
  readonly #options: WatchOptions;
  readonly #life: Scope;
  readonly #events = this.#follow();
  #token: string;
  #response: IncomingMessage | undefined;
  #stream: Stream | undefined;

  private constructor(channel: Channel, subject: Subject<E>, options: WatchOptions) {
    this.#channel = channel;
    this.#subject = subject;
    this.#options = { ...options };
    this.#token = options.token ?? "";
    this.#life = new Scope(channel.closed, options.signal);
    this.#life.signal.addEventListener("abort", () => this.#response?.destroy());
  }

  /** @internal */
  static async open<E>(channel: Channel, subject: Subject<E>, options: WatchOptions): Promise<Watch<E>> {
    checkOptions(options, "token", "keysOnly", "progressMs", "yieldProgress");
    const watch = new Watch(channel, subject, options);
    try {
      watch.#stream = await watch.#connect();
      return watch;
    } catch (error) {
      watch.close();
      throw error;
    }
  }

  /** The position after the batches that were handed out. */
  get token(): string {
    return this.#token;
  }

  next(): Promise<IteratorResult<E[], undefined>> {
    return this.#events.next();
  }

  return(): Promise<IteratorResult<E[], undefined>> {
    this.close();
    return this.#events.return(undefined);
  }

  /** Ends the iteration without an error. */
  close(): void {
    this.#life.abort(CLOSED);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async *#follow(): AsyncGenerator<E[], undefined> {
    try {
      for (;;) {
        const { token, rows } = await this.#nextBatch();
        this.#life.signal.throwIfAborted();
        const events = this.#subject.decode(rows);
        this.#token = token;
        if (events.length > 0 || this.#options.yieldProgress) yield events;
      }
    } catch (error) {
      if (error !== CLOSED) throw error;
    } finally {
      this.close();
    }
  }

  async #nextBatch(): Promise<Batch> {
    for (const outage = new Outage(this.#life, this.#channel.onRetry); ;) {
      try {
        this.#stream ??= await this.#connect();
        return (await this.#stream.batches.next()).value;
      } catch (error) {
        this.#life.signal.throwIfAborted();
        const stream = this.#stream;
        this.#stream = undefined;
        if (error instanceof UnavailableError) stream?.leave();
        // The next request renews the token, or is refused.
        const hasExpired = stream && hasCode(error, "unauthenticated");
        await outage.outlast(hasExpired ? new UnavailableError("unauthenticated", (error as Error).message) : error);
      }
    }
  }

  async #connect(): Promise<Stream> {
    const { keysOnly, progressMs = 5000, timeoutMs } = this.#options;
    const query = {
      ...this.#subject.query,
      token: percent("token", this.#token),
      keys_only: flag("keysOnly", keysOnly),
      progress: `${whole("progressMs", progressMs, 100, 60_000)}ms`,
    };
    const read = async (response: IncomingMessage, leave: () => void) => {
      this.#response = response;
      const batches = batchesOf(response, SILENT_INTERVALS * progressMs);
      // The first batch has no events, and says that the watch has begun.
      return { batches, leave, token: (await batches.next()).value.token };
    };
    const request = { method: "GET", path: "/watch", query, isDedicated: true, read };
    const stream = await this.#channel.send(request, { signal: this.#life.signal, timeoutMs });
    this.#token = stream.token;
    return stream;
  }
}

/** Reads on demand, so a slow caller neither fills memory nor counts as a silent node. */
async function* batchesOf(response: IncomingMessage, silenceMs: number): AsyncGenerator<Batch, never> {
  const messages: EventSourceMessage[] = [];
  const parser = createParser({
    maxBufferSize: MAX_ANSWER_BYTES,
    onEvent: (message) => messages.push(message),
    onError: ({ type }) => {
      if (type === "max-buffer-size-exceeded") throw new RaftKVError("bad_response", "a batch exceeds the size limit");
    },
  });
  const arm = () =>
    setTimeout(() => response.destroy(new UnavailableError("timeout", "the watch is silent")), silenceMs);
  let timer = arm();
  try {
    for await (const chunk of response.setEncoding("utf8")) {
      clearTimeout(timer);
      parser.feed(chunk as string);
      for (const { event, id, data } of messages.splice(0)) {
        if (event === "error") throw errorOf(200, data);
        if (!id) throw badResponse("a batch has no token");
        yield { token: id, rows: json<{ events: Event[] }>(data).events };
      }
      timer = arm();
    }
    throw new UnavailableError("connection_failed", "the stream has ended");
  } catch (error) {
    throw failureOf(error);
  } finally {
    clearTimeout(timer);
  }
}
