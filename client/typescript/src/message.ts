/**
 * One delivery of a queue's message.
 *
 * Invariant: its visibility timeout counts from when the command was sent, so it ends here before it does
 * in the cluster.
 */

import { checkOptions, whole } from "./checks.js";
import { MessageLostError, PluginError, RaftKVError } from "./errors.js";
import type { CallOptions } from "./retry.js";

/** The plugin's limits, and its codes for a message that is gone or was delivered again. */
export const MAX_HIDDEN_MS = 7 * 86_400_000;
export const MAX_RECEIVED = 32;
const LOST: unknown[] = [1, 2];
/** A share of the timeout. A shard's time may run a tenth fast, and a tenth is left for the receiver to stop. */
const LOST_AFTER = 0.8;

export interface Command {
  op: string;
  [field: string]: unknown;
}

/** A message in the plugin's JSON. */
export interface Delivered {
  id: number | bigint;
  delivery: number;
  last?: boolean;
  body: string;
}

export interface DelayOptions extends CallOptions {
  /** Hides the message for this long, up to seven days. */
  delayMs?: number;
}

type Apply = (command: Command, options: CallOptions) => Promise<unknown>;

/** A random pause in a growing window, so that few receivers race for each message. */
export function spreadMs(misses: number): number {
  return Math.random() * Math.min(10 * 2 ** misses, 2000);
}

/** A received message. Its calls reject with `MessageLostError` once it was delivered again or removed. */
export class Message {
  readonly id: bigint;
  /** Counts from 1. */
  readonly delivery: number;
  /** Whether it becomes a dead letter unless this delivery is acknowledged. */
  readonly last: boolean;
  readonly body: string;
  readonly #apply: Apply;
  readonly #life = new AbortController();
  #timer: NodeJS.Timeout | undefined;
  #hiddenAt = 0;
  #heldUntil = 0;
  /** The latest `ack` or `release` that was asked for. */
  #settlement: { command: Command; sent: Promise<void> } | undefined;
  /** @internal Set by each use of `signal` or `held`. */
  isWatched = false;

  /** @internal */
  constructor(apply: Apply, fields: Delivered, sent: number, visibilityMs: number) {
    this.id = BigInt(fields.id);
    this.delivery = fields.delivery;
    this.last = fields.last ?? false;
    this.body = fields.body;
    this.#apply = apply;
    this.#hold(sent, visibilityMs);
  }

  /** Aborts when the message is lost, acknowledged or given back. */
  get signal(): AbortSignal {
    this.isWatched = true;
    return this.#life.signal;
  }

  /** Whether it is still hidden from other receivers. Right even after the event loop was blocked. */
  get held(): boolean {
    this.isWatched = true;
    if (performance.now() >= this.#heldUntil) this.lose("it was not extended in time");
    return !this.#life.signal.aborted;
  }

  /** Removes the message. */
  async ack(options: CallOptions = {}): Promise<void> {
    checkOptions(options);
    await this.#settle({ op: "ack" }, options);
  }

  /** Gives the message back, to be delivered again. */
  async release(options: DelayOptions = {}): Promise<void> {
    checkOptions(options, "delayMs");
    const visibility_ms = whole("delayMs", options.delayMs ?? 0, 0, MAX_HIDDEN_MS);
    await this.#settle({ op: "extend", visibility_ms }, options);
  }

  /** Hides the message for this long from now. A consumer does so by itself. */
  async extend(visibilityMs: number, options: CallOptions = {}): Promise<void> {
    checkOptions(options);
    const sent = performance.now();
    await this.#send({ op: "extend", visibility_ms: whole("visibilityMs", visibilityMs, 0, MAX_HIDDEN_MS) }, options);
    this.#hold(sent, visibilityMs);
  }

  /** @internal */
  get ageMs(): number {
    return performance.now() - this.#hiddenAt;
  }

  /** @internal */
  get hasSettlement(): boolean {
    return this.#settlement !== undefined;
  }

  /** @internal Waits for the latest `ack` or `release`, and repeats it if it has failed. */
  async finishSettlement(options: CallOptions): Promise<void> {
    const settlement = this.#settlement;
    await settlement?.sent.catch(() => this.#settle(settlement.command, options));
  }

  /** @internal Extends it, and returns it with a signal that has not aborted meanwhile. */
  async renewed(visibilityMs: number, options: CallOptions): Promise<Message> {
    await this.extend(visibilityMs, options);
    return this.held ? this : new Message(this.#apply, this, this.#hiddenAt, visibilityMs);
  }

  /** @internal */
  lose(reason: string): MessageLostError {
    const error = new MessageLostError("message_lost", `message ${this.id} was lost: ${reason}`);
    this.#end(error);
    return error;
  }

  #hold(sent: number, visibilityMs: number): void {
    this.#hiddenAt = sent;
    this.#heldUntil = sent + visibilityMs * LOST_AFTER;
    clearTimeout(this.#timer);
    if (this.#life.signal.aborted) return;
    const leftMs = Math.max(0, this.#heldUntil - performance.now());
    this.#timer = setTimeout(() => this.lose("it was not extended in time"), leftMs).unref();
  }

  #end(reason: Error): void {
    clearTimeout(this.#timer);
    this.#life.abort(reason);
  }

  async #settle(command: Command, { signal, timeoutMs }: CallOptions): Promise<void> {
    // The signal aborts first, so that no extension follows. It must not abort this call.
    this.#end(new RaftKVError("message_settled", `message ${this.id} was acknowledged or given back`));
    const sent = this.#send(command, { signal: signal === this.#life.signal ? undefined : signal, timeoutMs });
    this.#settlement = { command, sent };
    await sent;
  }

  async #send(command: Command, options: CallOptions): Promise<void> {
    try {
      await this.#apply({ ...command, id: this.id, delivery: this.delivery }, options);
    } catch (error) {
      const isLost = error instanceof PluginError && LOST.includes(error.pluginCode);
      throw isLost ? this.lose("it was delivered again or removed") : error;
    }
  }
}
