/**
 * Locks, on a keyspace that runs the plugin `lock`.
 *
 * Invariants:
 * - A lease counts from when its command was sent, so it ends here before it does in the cluster.
 * - A lost lock stays lost. Only its holder releases it, who may need time to stop.
 */

import { checkOptions, whole } from "./checks.js";
import { asBigInt, bytes, stringify } from "./encoding.js";
import { badResponse, hasCode, invalid, LockHeldError, PluginError, RaftKVError, UnavailableError } from "./errors.js";
import { isFault, Outage, retryPauseMs } from "./outage.js";
import { pluginRequest, waiting } from "./plugin.js";
import type { CallOptions } from "./retry.js";
import { Scope } from "./scope.js";
import { type Channel, decoded } from "./transport.js";

/** Shares of the TTL. A shard's time may run a tenth fast, and a tenth is left for the holder to stop. */
const RENEWED_AFTER = 1 / 3;
const LOST_AFTER = 0.8;
/** The plugin's failure codes. */
const HELD = 1;
const NOT_HELD = 2;
/** The answer to `holder` for a free lock. A node gives it to one waiter at a time. */
const FREE = '{"holder":null}';
/** Bounds the time for which a hung node delays a waiter. */
const LONGEST_WAIT_MS = 15_000;

/** The timeout applies to each request, and the signal only until the lock is taken. */
export interface LockOptions extends CallOptions {
  /** The name that others see; the process id by default. */
  owner?: string;
  /** The time for which the lock outlives a crashed holder: 1,000 to a day; 15,000 by default. */
  ttlMs?: number;
  /** Limits the wait for another holder; 0 tries once. No limit by default. */
  waitMs?: number;
}

interface Command {
  op: string;
  owner?: string;
  token?: bigint;
  ttl_ms?: number;
}

/** One lock in the cluster. Its name is its routing key. */
class Remote {
  constructor(
    readonly channel: Channel,
    readonly name: string,
    readonly ttlMs: number,
  ) {}

  async look(after: bigint, waitMs: number, options: CallOptions): Promise<{ owner?: string; index: bigint }> {
    const query = pluginRequest("query", this.name, JSON.stringify({ op: "holder", lock: this.name }));
    query.headers = { ...query.headers, "raftkv-await": FREE };
    try {
      const { response, index } = await this.channel.send(waiting(query, after, waitMs), options);
      const holder = (JSON.parse(String(response)) as { holder?: { owner: string } | null } | null)?.holder;
      if (holder !== undefined) return { owner: holder?.owner, index };
    } catch (error) {
      // A shard that was rebuilt from an old replica may not have reached the index.
      if (after > 0n && hasCode(error, "invalid_argument")) return this.look(0n, 0, options);
      if (after > 0n && isFault(error)) throw error;
      if (!(error instanceof PluginError || error instanceof SyntaxError)) throw error;
    }
    throw new RaftKVError(
      "other_plugin",
      "locks require a keyspace that runs the plugin lock: select one with keyspace()",
    );
  }

  /** Returns the lease's token, or `undefined` if the plugin refuses with the code `expected`. */
  async apply(command: Command, expected: number, options: CallOptions): Promise<bigint | undefined> {
    const request = pluginRequest("apply", this.name, stringify({ ...command, lock: this.name }));
    const read = decoded((body) => {
      const lease = JSON.parse(String(body), asBigInt) as { token?: unknown } | null;
      const token = command.op === "release" && lease === null ? command.token : lease?.token;
      // Any other 200, such as a proxy's, must not count as a renewal.
      if (typeof token !== "bigint" || token !== (command.token ?? token)) throw badResponse("it has no lease");
      return token;
    });
    try {
      const lane = command.token === undefined ? "" : "lease";
      return await this.channel.send({ ...request, isDedicated: true, lane, read }, options);
    } catch (error) {
      if (error instanceof PluginError && error.pluginCode === expected) return undefined;
      throw error;
    }
  }

  async renew(token: bigint, options: CallOptions): Promise<boolean> {
    return (await this.apply({ op: "renew", token, ttl_ms: this.ttlMs }, NOT_HELD, options)) !== undefined;
  }

  async take(owner: string, options: CallOptions): Promise<Lock | undefined> {
    let sent = performance.now();
    const token = await this.apply({ op: "acquire", owner, ttl_ms: this.ttlMs }, HELD, options);
    if (token === undefined) return undefined;
    if (performance.now() - sent > this.ttlMs * RENEWED_AFTER) {
      // Little of the lease is left, so the holder begins after a renewal.
      sent = performance.now();
      if (!(await this.renew(token, options))) sent = -Infinity;
    }
    const lock = new Lock(token, this, sent);
    if (lock.held) return lock;
    await lock.release(options);
    throw new UnavailableError("timeout", "taking the lock took most of its TTL");
  }
}

export async function acquire(channel: Channel, name: string, options: LockOptions): Promise<Lock> {
  checkOptions(options, "owner", "ttlMs", "waitMs");
  const { owner = `process ${process.pid}`, ttlMs = 15_000, waitMs = Infinity, timeoutMs } = options;
  checkName("name", name);
  checkName("owner", owner);
  const remote = new Remote(channel, name, whole("ttlMs", ttlMs, 1000, 86_400_000));
  const end = performance.now() + (waitMs === Infinity ? waitMs : whole("waitMs", waitMs, 0));
  const leftMs = () => Math.max(0, Math.floor(end - performance.now()));
  const scope = new Scope(channel.closed, options.signal);
  const call = { signal: scope.signal, timeoutMs };
  let taking: Promise<Lock | undefined> | undefined;
  try {
    // A query comes first, so that no command reaches another plugin.
    let seen = await remote.look(0n, 0, call);
    for (const outage = new Outage(scope, channel.onRetry); seen.owner === undefined || leftMs() > 0;) {
      try {
        if (seen.owner === undefined) {
          taking = remote.take(owner, { timeoutMs });
          const lock = await scope.race(taking);
          if (lock) return lock;
          if (leftMs() === 0) seen.index = 0n;
        }
        seen = await remote.look(seen.index, Math.min(leftMs(), LONGEST_WAIT_MS), call);
        outage.end();
      } catch (error) {
        if (leftMs() === 0) throw error;
        await outage.outlast(error);
      }
    }
    throw new LockHeldError("lock_held", `${seen.owner} holds the lock ${name}`);
  } catch (error) {
    // A lease that is granted to an aborted call is released, or else expires.
    taking?.then((lock) => lock?.release()).catch(() => undefined);
    throw error;
  } finally {
    scope.detach();
  }
}

function checkName(field: string, name: string): void {
  if (typeof name === "string" && name !== "" && bytes(field, name).length <= 1024) return;
  throw invalid(`${field} must be a string of 1 to 1,024 bytes`);
}

/** A held lock. It is renewed until it is released or lost. */
export class Lock implements AsyncDisposable {
  /** The fencing token. The protected resource must refuse one below the highest that it has seen. */
  readonly token: bigint;
  readonly #remote: Remote;
  readonly #life: Scope;
  #heldUntil = 0;

  /** @internal */
  constructor(token: bigint, remote: Remote, sent: number) {
    this.token = token;
    this.#remote = remote;
    this.#life = new Scope(remote.channel.closed);
    this.#keep(sent).catch((error: unknown) => this.#life.abort(error));
  }

  /** Aborts when the lock is lost or released, or the client is closed. */
  get signal(): AbortSignal {
    return this.#life.signal;
  }

  /** Reads the monotonic clock, and so is right even after the event loop was blocked. */
  get held(): boolean {
    if (performance.now() >= this.#heldUntil) this.#life.abort(this.#lost());
    return !this.signal.aborted;
  }

  /** Can be repeated. If it fails, the lock is free when its TTL is over. */
  async release(options: CallOptions = {}): Promise<void> {
    checkOptions(options);
    this.#life.abort(new RaftKVError("lock_released", `the lock ${this.#remote.name} was released`));
    await this.#remote.apply({ op: "release", token: this.token }, NOT_HELD, options);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  async #keep(sent: number): Promise<void> {
    const { ttlMs } = this.#remote;
    do {
      this.#heldUntil = sent + ttlMs * LOST_AFTER;
      this.#life.abortAfter(this.#heldUntil - performance.now(), () => this.#lost());
      await this.#life.pause(sent + ttlMs * RENEWED_AFTER - performance.now());
      sent = await this.#renew();
    } while (this.held);
  }

  /** Returns the time at which the successful renewal was sent. */
  async #renew(): Promise<number> {
    // Short enough to get past a hung node before the lock is lost.
    const timeoutMs = Math.ceil(Math.min(this.#remote.ttlMs * (LOST_AFTER - RENEWED_AFTER), 10_000));
    for (let failures = 0; ; failures++) {
      const sent = performance.now();
      try {
        if (await this.#remote.renew(this.token, { signal: this.signal, timeoutMs })) return sent;
        break;
      } catch (error) {
        if (hasCode(error, "unknown_keyspace")) break;
        this.#life.throwIfAborted();
        this.#remote.channel.onRetry(error as RaftKVError);
        await this.#life.pause(retryPauseMs(error, failures, 500));
      }
    }
    throw this.#lost("its renewal was refused");
  }

  #lost(reason = "no renewal succeeded in time"): RaftKVError {
    return new RaftKVError("lock_lost", `the lock ${this.#remote.name} was lost: ${reason}`);
  }
}
