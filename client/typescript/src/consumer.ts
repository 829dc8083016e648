/**
 * Runs a handler for the messages of a queue.
 *
 * Invariants:
 * - Each delivery counts towards the queue's limit. So a consumer receives only for idle handlers, and a stop
 *   handles the messages of a receive that is under way.
 * - A message is acknowledged or given back only after its handler has ended.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { checkFields, checkOptions, whole } from "./checks.js";
import { hasCode, invalid } from "./errors.js";
import { MAX_HIDDEN_MS, MAX_RECEIVED, type Message, spreadMs } from "./message.js";
import { isFault, mayPass, retryPauseMs } from "./outage.js";
import type { Queue } from "./queue.js";
import type { CallOptions } from "./retry.js";
import { Scope } from "./scope.js";

const MAX_CONCURRENCY = 256;
/** A share of the visibility timeout. */
const EXTENDED_AFTER = 1 / 3;
const EXTENSION_RETRY_MS = 100;
const MAX_RETRY_PAUSE_MS = 2000;
/** The consumer whose handler or `onError` is running. */
const inside = new AsyncLocalStorage<Consumer>();

export type Handler = (message: Message) => unknown;

/** The timeout applies to each request, and the signal stops the consumer. */
export interface ConsumeOptions extends CallOptions {
  /** The most handlers at once: 1 to 256; 1 by default. */
  concurrency?: number;
  /** The time for which a message stays hidden after a crash: 1,000 to seven days; 30,000 by default. */
  visibilityMs?: number;
  /** The delay after a first failure, which doubles with each delivery; 1,000 by default. */
  backoffMs?: number;
  /** 300,000 by default. */
  maxBackoffMs?: number;
  /** Gets the errors of handlers and of the consumer's own calls, instead of `console.error`. */
  onError?: (error: unknown, message?: Message) => unknown;
}

type Defaulted = "concurrency" | "visibilityMs" | "backoffMs" | "maxBackoffMs";
type Settings = ConsumeOptions & Record<Defaulted, number> & { handler: Handler };

export function settingsOf(handler: Handler, options: ConsumeOptions): Settings {
  checkOptions(options, "concurrency", "visibilityMs", "backoffMs", "maxBackoffMs", "onError");
  const { concurrency = 1, visibilityMs = 30_000, backoffMs = 1000, maxBackoffMs = 300_000, onError } = options;
  if (typeof handler !== "function") throw invalid("handler must be a function");
  if (onError !== undefined && typeof onError !== "function") throw invalid("onError must be a function");
  return {
    ...options,
    handler,
    concurrency: whole("concurrency", concurrency, 1, MAX_CONCURRENCY),
    visibilityMs: whole("visibilityMs", visibilityMs, 1000, MAX_HIDDEN_MS),
    backoffMs: whole("backoffMs", backoffMs, 0, MAX_HIDDEN_MS),
    maxBackoffMs: whole("maxBackoffMs", maxBackoffMs, backoffMs, MAX_HIDDEN_MS),
  };
}

/** A running consumer. It lasts through outages, until it is stopped. */
export class Consumer implements AsyncDisposable {
  readonly #queue: Queue;
  readonly #settings: Settings;
  /** Aborts when the handlers are abandoned, or have ended. */
  readonly #life: Scope;
  readonly #receiving: Scope;
  readonly #call: CallOptions;
  readonly #jobs = new Set<Promise<void>>();
  readonly #running: Promise<void>;
  #onIdle: (() => void) | undefined;
  #failure: Error | undefined;

  /** @internal */
  constructor(queue: Queue, settings: Settings, closed: AbortSignal) {
    this.#queue = queue;
    this.#settings = settings;
    this.#life = new Scope(closed);
    this.#receiving = new Scope(this.#life.signal, settings.signal);
    this.#call = { signal: this.#life.signal, timeoutMs: settings.timeoutMs };
    this.#running = this.#life.race(this.#run()).catch(() => undefined);
  }

  /** Waits until it has stopped. Rejects with the error that ended it, such as a missing role. */
  async wait(): Promise<void> {
    await this.#running;
    if (this.#failure) throw this.#failure;
  }

  /** Stops receiving, and waits for the handlers, unless one of them calls it. After `timeoutMs` they lose their messages. */
  async stop(options: { timeoutMs?: number } = {}): Promise<void> {
    checkFields("options", options, ["timeoutMs"]);
    if (options.timeoutMs !== undefined) {
      this.#life.abortAfter(whole("timeoutMs", options.timeoutMs, 0, MAX_HIDDEN_MS), () => new Error("stopped"));
    }
    this.#receiving.abort();
    if (inside.getStore() !== this) await this.#running;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  async #run(): Promise<void> {
    try {
      await this.#receive();
    } catch (error) {
      if (!this.#receiving.signal.aborted) {
        this.#failure = error as Error;
        this.#receiving.abort();
        await this.#report(error);
      }
    }
    await Promise.all(this.#jobs);
    this.#life.abort();
  }

  async #receive(): Promise<void> {
    const { concurrency, visibilityMs, timeoutMs } = this.#settings;
    const { signal } = this.#receiving;
    for (let misses = 0, failures = 0; !signal.aborted;) {
      const idle = Math.min(concurrency - this.#jobs.size, MAX_RECEIVED);
      if (idle === 0) {
        await new Promise<void>((resolve) => (this.#onIdle = resolve));
        continue;
      }
      try {
        const messages = await this.#queue.take(idle, visibilityMs, this.#call);
        failures = 0;
        for (const message of messages) await this.#start(message);
        if (messages.length > 0) {
          misses = 0;
        } else {
          await this.#receiving.pause(spreadMs(misses++));
          await this.#queue.untilReady(Infinity, { signal, timeoutMs });
        }
      } catch (error) {
        if (!mayPass(error) && !hasCode(error, "answer_not_kept", "plugin_error")) throw error;
        await this.#report(error);
        await this.#receiving.pause(retryPauseMs(error, failures++, MAX_RETRY_PAUSE_MS));
      }
    }
  }

  async #start(message: Message): Promise<void> {
    // A last redelivery runs alone, so that a message which kills the process takes no other to the dead
    // letters. The waits are bounded, so that a hung handler holds up no other.
    const isAlone = message.last && message.delivery > 1;
    const job = this.#work(message, isAlone ? [...this.#jobs] : [])
      .catch((error: unknown) => this.#report(error, message))
      .finally(() => {
        this.#jobs.delete(job);
        this.#onIdle?.();
      });
    this.#jobs.add(job);
    if (isAlone) await this.#waitFor([job], 2 * this.#settings.visibilityMs);
  }

  async #work(received: Message, earlier: Promise<void>[]): Promise<void> {
    const { handler, visibilityMs, backoffMs, maxBackoffMs } = this.#settings;
    // After a slow receive, the handler begins after an extension.
    const isLate = received.ageMs > visibilityMs * EXTENDED_AFTER;
    const message = isLate ? await this.#persist(() => received.renewed(visibilityMs, this.#call)) : received;
    this.#keep(message).catch(() => message.lose("the consumer has stopped"));
    let settle = () => message.ack(this.#call);
    try {
      if (earlier.length > 0) await this.#waitFor(earlier, visibilityMs);
      this.#life.signal.throwIfAborted();
      if (!message.held) message.signal.throwIfAborted();
      message.isWatched = false;
      await inside.run(this, handler, message);
      // A handler that watches for a loss may have stopped early.
      if (message.isWatched && !message.hasSettlement) message.signal.throwIfAborted();
    } catch (error) {
      const delayMs = message.last ? 0 : Math.min(backoffMs * 2 ** Math.min(message.delivery - 1, 64), maxBackoffMs);
      settle = () => message.release({ ...this.#call, delayMs });
      await this.#report(error, message);
    }
    await this.#persist(message.hasSettlement ? () => message.finishSettlement(this.#call) : settle);
  }

  /** Extends the message. Rejects once it is lost or settled, or its handler is abandoned. */
  async #keep(message: Message): Promise<never> {
    const { visibilityMs } = this.#settings;
    const scope = new Scope(this.#life.signal, message.signal);
    // Short enough to get past a hung node before the message is lost.
    const call = { signal: scope.signal, timeoutMs: Math.ceil(Math.min(visibilityMs / 2, 10_000)) };
    for (;;) {
      await scope.pause(Math.max(visibilityMs * EXTENDED_AFTER - message.ageMs, EXTENSION_RETRY_MS));
      await message.extend(visibilityMs, call).catch(() => undefined);
    }
  }

  /** Repeats a command through an outage, until the consumer stops. */
  async #persist<T>(command: () => Promise<T>): Promise<T> {
    const scope = new Scope(this.#life.signal);
    try {
      for (let failures = 0; ; failures++) {
        try {
          return await command();
        } catch (error) {
          // A fault may be this message's own, and would hold its handler's place for ever.
          if (!mayPass(error) || isFault(error) || this.#receiving.signal.aborted) throw error;
          this.#queue.onRetry(error);
          await scope.pause(retryPauseMs(error, failures, MAX_RETRY_PAUSE_MS));
        }
      }
    } finally {
      scope.detach();
    }
  }

  async #waitFor(jobs: Promise<void>[], limitMs: number): Promise<void> {
    const scope = new Scope(this.#life.signal);
    await Promise.race([Promise.all(jobs), scope.pause(limitMs)]).finally(() => scope.abort());
  }

  async #report(error: unknown, message?: Message): Promise<void> {
    if (this.#life.signal.aborted) return;
    const subject = `${message ? `message ${message.id} of` : "receiving from"} the queue ${this.#queue.name}`;
    const log = (error: unknown) => console.error(`raftkv: ${subject} failed:`, error);
    try {
      await inside.run(this, () => (this.#settings.onError ?? log)(error, message));
    } catch (failure) {
      log(new AggregateError([error, failure], "onError failed"));
    }
  }
}
