import { type AtomicBatch, type AtomicOutcome, atomicRequest, type Operation, type OperationResult } from "./atomic.js";
import { checkOptions, flag, keyspacePath, whole } from "./checks.js";
import { type Bytes, bytes, field, json, percent, type Row, signed, ttl, unsigned } from "./encoding.js";
import { badResponse, hasCode } from "./errors.js";
import type { AnyMethods } from "./handle.js";
import { acquire, type Lock, type LockOptions } from "./lock.js";
import { Objects } from "./objects.js";
import { keyHeader, pluginRequest, waiting } from "./plugin.js";
import { Queue } from "./queue.js";
import type { CallOptions, ReadOptions } from "./retry.js";
import type { Token } from "./token.js";
import { checkNotDescribing, Transaction, type TransactionCall, type TransactionResults } from "./transaction.js";
import { type Channel, type ClientOptions, decoded, Transport } from "./transport.js";
import { readMany, update, type UpdateOptions } from "./update.js";
import {
  type KeyEvent,
  type Keys,
  type TopicEvent,
  type Topics,
  Watch,
  type WatchOptions,
  watchKeys,
  watchTopics,
} from "./watch.js";
import { Workflows } from "./workflows.js";

export interface Entry {
  value: Buffer;
  version: bigint;
  /** The time left, if the key expires. */
  ttlMs: number | undefined;
}

/** The entry of each of the keys `K`, if it exists. */
export type Entries<K> = { -readonly [I in keyof K]: Entry | undefined };

export interface Pair {
  key: Buffer;
  value: Buffer;
  version: bigint;
}

/** A write takes at most one of these. */
export interface Condition {
  /** `0n` is the version of a missing key. */
  ifVersion?: bigint;
  ifAbsent?: boolean;
  ifExists?: boolean;
}

export interface PutOptions extends CallOptions, Condition {
  ttlMs?: number;
  /** A live key keeps its deadline, which a put otherwise removes. It excludes `ttlMs`. */
  keepTtl?: boolean;
}

export interface IncrementOptions extends CallOptions {
  /** Applies only if the increment creates the key; a live key keeps its deadline. */
  ttlMs?: number;
}

export interface ScanOptions extends ReadOptions {
  /** 1 to 10,000 pairs; 1,000 by default. */
  pageSize?: number;
}

export interface WaitOptions extends CallOptions {
  /** The index of the previous answer. The default, `0n`, answers at once. */
  afterIndex?: bigint;
  /** At most 300,000; 30,000 by default. The timeout begins after it. */
  waitMs?: number;
}

const CONDITIONS = ["ifVersion", "ifAbsent", "ifExists"];

/** A client of one keyspace. It connects at its first call, and can be shared by a whole program. */
export class Client implements Disposable {
  readonly #transport: Transport;
  readonly #channel: Channel;
  #pathPrefix = "";

  /** `endpoints` are `host:port` or URLs, in an array or separated by commas. */
  constructor(endpoints: string | readonly string[], options?: ClientOptions<Token>);
  /** @internal */
  constructor(shared: Transport);
  constructor(endpoints: string | readonly string[] | Transport, options: ClientOptions<Token> = {}) {
    this.#transport = endpoints instanceof Transport ? endpoints : new Transport(endpoints, options);
    this.#channel = {
      closed: this.#transport.life.signal,
      onRetry: this.#transport.onRetry,
      keyspace: () => this.#pathPrefix.slice("/ks/".length) || "default",
      send: (request, call) => {
        checkNotDescribing();
        return this.#transport.send(request, call, this.#pathPrefix);
      },
      subscribe: (subscriber) => this.#transport.live.subscribe(this.#pathPrefix, subscriber),
    };
  }

  /** A client of another keyspace, over the same connections. */
  keyspace(name: string): Client {
    const client = new Client(this.#transport);
    client.#pathPrefix = keyspacePath(name);
    return client;
  }

  /** The objects of a keyspace, by default of this client's. A generated stub supplies `M` and `E`. */
  objects<M = AnyMethods, E = unknown>(keyspace?: string): Objects<M, E> {
    return new Objects((keyspace === undefined ? this : this.keyspace(keyspace)).#channel);
  }

  /** The runs of a keyspace's workflows, by default of this client's. */
  workflows(keyspace?: string): Workflows {
    return new Workflows((keyspace === undefined ? this : this.keyspace(keyspace)).#channel);
  }

  /** Returns `undefined` if the key does not exist. */
  async get(key: Bytes, options: ReadOptions = {}): Promise<Entry | undefined> {
    checkOptions(options, "stale");
    const query = { stale: flag("stale", options.stale) };
    const read = decoded((value, { "raftkv-version": version, "raftkv-ttl-ms": left }) => {
      return { value, version: BigInt(String(version)), ttlMs: left === undefined ? undefined : Number(left) };
    });
    try {
      return await this.#channel.send({ method: "GET", path: "/kv/", headers: keyHeader(key), query, read }, options);
    } catch (error) {
      if (hasCode(error, "not_found")) return undefined;
      throw error;
    }
  }

  /** Returns the new version. */
  async put(key: Bytes, value: Bytes, options: PutOptions = {}): Promise<bigint> {
    checkOptions(options, "ttlMs", "keepTtl", ...CONDITIONS);
    const read = decoded((body) => BigInt(json<Row>(body).version));
    const request = conditional(key, options);
    const query = { ...request.query, ttl: ttl(options.ttlMs), keep_ttl: flag("keepTtl", options.keepTtl) };
    return this.#channel.send({ ...request, method: "PUT", query, body: bytes("value", value), read }, options);
  }

  /** Returns whether the key existed. */
  async delete(key: Bytes, options: CallOptions & Condition = {}): Promise<boolean> {
    checkOptions(options, ...CONDITIONS);
    const read = decoded((body) => {
      const { existed } = json<{ existed?: boolean }>(body);
      if (existed === undefined) throw badResponse("it lacks the field existed");
      return existed;
    });
    return this.#channel.send({ ...conditional(key, options), method: "DELETE", read }, options);
  }

  /** Adds to a decimal number, and returns the sum. A missing key counts as 0. */
  async increment(key: Bytes, by: bigint | number = 1, options: IncrementOptions = {}): Promise<bigint> {
    checkOptions(options, "ttlMs");
    const read = decoded((body) => BigInt(json<{ value: string }>(body).value));
    const query = { by: signed("by", by), ttl: ttl(options.ttlMs) };
    const request = { method: "POST", path: "/kv/increment", headers: keyHeader(key), query };
    return this.#channel.send({ ...request, isWrite: true, read }, options);
  }

  /** Runs all operations if all compares hold, and otherwise none. Keys that share a `{tag}` cost least. */
  async atomic<const O extends readonly Operation[]>(
    batch: AtomicBatch<O>,
    options: CallOptions = {},
  ): Promise<AtomicOutcome<O>> {
    checkOptions(options);
    return (await this.#channel.send(atomicRequest(batch), options)) as AtomicOutcome<O>;
  }

  /** The entries of these keys, as they all were at one moment. */
  async readMany<const K extends readonly Bytes[]>(keys: K, options: CallOptions = {}): Promise<Entries<K>> {
    checkOptions(options);
    return (await readMany(this.#channel, keys, options)) as Entries<K>;
  }

  /**
   * Reads the keys, and runs the operations that `change` makes of their entries, unless one of the keys has changed
   * meanwhile. It then starts again, so `change` may run several times. The timeout applies to each request.
   */
  async update<const K extends readonly Bytes[], const O extends readonly Operation[]>(
    keys: K,
    change: (entries: Entries<K>) => O | Promise<O>,
    options: UpdateOptions = {},
  ): Promise<{ [I in keyof O]: OperationResult[O[I]["op"]] }> {
    checkOptions(options, "attempts");
    const results = await update(this.#channel, keys, change as (entries: unknown) => unknown, options);
    return results as { [I in keyof O]: OperationResult[O[I]["op"]] };
  }

  /**
   * Runs the calls that `build` returns, all or none, and gives their results. They must be in one keyspace. The error
   * of a failed call has its position in `call`.
   */
  async transact<const C extends readonly TransactionCall[]>(
    build: (tx: Transaction) => C,
    options: CallOptions = {},
  ): Promise<TransactionResults<C>> {
    checkOptions(options);
    const [channel, request] = new Transaction(this.#channel).request(build);
    return (await channel.send(request, options)) as TransactionResults<C>;
  }

  /** The pairs with a prefix, in key order. The timeout applies to each page. */
  async *scan(prefix: Bytes = "", options: ScanOptions = {}): AsyncGenerator<Pair, void> {
    checkOptions(options, "stale", "pageSize");
    const query = {
      stale: flag("stale", options.stale),
      limit: whole("pageSize", options.pageSize ?? 1000, 1, 10_000),
    };
    const headers: Record<string, string> = { "raftkv-prefix": percent("prefix", prefix) };
    const pairOf = (row: Row) => ({ key: field(row, "key"), value: field(row, "value"), version: BigInt(row.version) });
    const read = decoded((body) => {
      const { cursor, pairs } = json<{ cursor?: string; pairs: Row[] }>(body);
      return { cursor, pairs: pairs.map(pairOf) };
    });
    for (;;) {
      const { cursor, pairs } = await this.#channel.send({ method: "GET", path: "/kv", query, headers, read }, options);
      yield* pairs;
      if (!cursor) return;
      headers["raftkv-cursor"] = cursor;
    }
  }

  /** Runs a command of the keyspace's plugin, on the shard that owns the key. */
  async apply(key: Bytes, command: Bytes, options: CallOptions = {}): Promise<Buffer> {
    checkOptions(options);
    return this.#channel.send(pluginRequest("apply", key, command), options);
  }

  /** Runs a query of the keyspace's plugin. */
  async query(key: Bytes, request: Bytes, options: ReadOptions = {}): Promise<Buffer> {
    checkOptions(options, "stale");
    const query = { stale: flag("stale", options.stale) };
    return this.#channel.send({ ...pluginRequest("query", key, request), query }, options);
  }

  /** Runs a query once the key's slot has changed, or after `waitMs`. The response may be unchanged. */
  async wait(key: Bytes, request: Bytes, options: WaitOptions = {}): Promise<{ response: Buffer; index: bigint }> {
    checkOptions(options, "afterIndex", "waitMs");
    const { afterIndex = 0n, waitMs = 30_000 } = options;
    return this.#channel.send(waiting(pluginRequest("query", key, request), afterIndex, waitMs), options);
  }

  /** Watches a key or a prefix. It gets every write that begins after this call has resolved. */
  async watch(keys: Keys, options: WatchOptions = {}): Promise<Watch<KeyEvent>> {
    return Watch.open(this.#channel, watchKeys(keys), options);
  }

  /** Watches the events of any plugin. */
  async watchTopic(topics: Topics, options: WatchOptions = {}): Promise<Watch<TopicEvent>> {
    return Watch.open(this.#channel, watchTopics(topics), options);
  }

  /** All pairs with a prefix, and a watch that misses no later change and repeats no listed one. */
  async listAndWatch(
    prefix: Bytes,
    options: Omit<WatchOptions, "token"> = {},
  ): Promise<{ pairs: Pair[]; watch: Watch<KeyEvent> }> {
    checkOptions(options, "keysOnly", "progressMs", "yieldProgress");
    const listed = new Map<string, bigint>();
    // The watch comes first, so that its position is before every snapshot of the list.
    const watch = await Watch.open(this.#channel, watchKeys({ prefix }, listed), options);
    try {
      const pairs = [];
      for await (const pair of this.scan(prefix, { signal: options.signal, timeoutMs: options.timeoutMs })) {
        pairs.push(pair);
        listed.set(pair.key.toString("latin1"), pair.version);
      }
      return { pairs, watch };
    } catch (error) {
      watch.close();
      throw error;
    }
  }

  /** A queue. The keyspace must run the plugin `queue`. */
  queue(name: string): Queue {
    return new Queue(this.#channel, name);
  }

  /** Waits until a lock is free, and takes it. The keyspace must run the plugin `lock`. */
  lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return acquire(this.#channel, name, options);
  }

  /** Ends the calls, watches, subscriptions and lock renewals of all keyspaces that share these connections. */
  close(): void {
    this.#transport.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

function conditional(key: Bytes, condition: Condition) {
  // `ifVersion: entry?.version` must not turn into an unconditional write.
  const if_version = "ifVersion" in condition ? unsigned("ifVersion", condition.ifVersion) : undefined;
  const query = { if_version, if_absent: flag("ifAbsent", condition.ifAbsent) };
  const headers = { ...keyHeader(key), ...(flag("ifExists", condition.ifExists) && { "if-match": "*" }) };
  return { path: "/kv/", query, headers, isWrite: true };
}
