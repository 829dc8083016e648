/** Queues, on a keyspace that runs the plugin `queue`. */

import { checkOptions, whole } from "./checks.js";
import { type ConsumeOptions, Consumer, type Handler, settingsOf } from "./consumer.js";
import { bytes, unsigned } from "./encoding.js";
import { badResponse, hasCode, invalid, PluginError, RaftKVError } from "./errors.js";
import { parseExact, stringifyExact } from "./json.js";
import {
  type Command,
  type DelayOptions,
  type Delivered,
  MAX_HIDDEN_MS,
  MAX_RECEIVED,
  Message,
  spreadMs,
} from "./message.js";
import { Outage } from "./outage.js";
import { pluginRequest, waiting } from "./plugin.js";
import type { CallOptions } from "./retry.js";
import { Scope } from "./scope.js";
import { type Channel, decoded } from "./transport.js";

const UNKNOWN_REQUEST = 1_000_001;
/** Bounds the time for which a hung node delays a waiter. */
const LONGEST_WAIT_MS = 15_000;
/** A receive may only move dead letters. So it goes on this long after its wait, if more are visible. */
const GRACE_MS = 1000;
/** A member of each answer, so that no other 200, such as a proxy's, counts as one. */
const ANSWERS: Record<string, string> = { send: "id", receive: "messages", extend: "deadline_ms", ack: "id" };

export interface ReceiveOptions extends CallOptions {
  /** 1 to 32; 1 by default. */
  max?: number;
  /** The time for which the messages are hidden; 30,000 by default. */
  visibilityMs?: number;
  /** Limits the wait for a message; 0 by default. */
  waitMs?: number;
}

export interface DeadLetterOptions extends CallOptions {
  /** One dead letter instead of all. */
  id?: bigint;
}

export interface QueueStatus {
  /** With hidden ones, but without dead letters. */
  messages: number;
  dead: number;
  /** 0 for no limit. */
  maxDeliveries: number;
  /** The time until a message is visible; `undefined` if there is no message. */
  nextInMs: number | undefined;
}

/** A message that was not acknowledged within the limit of deliveries. */
export interface DeadLetter {
  id: bigint;
  deliveries: number;
  body: string;
}

interface StatusAnswer {
  messages: number;
  dead?: number;
  max_deliveries?: number;
  next_ms?: number | null;
  now_ms: number;
}

/** Of a receiver's commands, only the extensions of one message need an order. */
function laneOf({ op, id }: Command): string {
  if (op === "extend") return `extend ${String(id)}`;
  return op === "receive" || op === "ack" ? op : "";
}

/** One queue. Its name is its routing key. A timeout applies to each request of a call. */
export class Queue {
  readonly name: string;
  readonly #channel: Channel;
  #isChecked = false;

  /** @internal */
  constructor(channel: Channel, name: string) {
    if (typeof name !== "string" || name === "") throw invalid("a queue's name must be a string that is not empty");
    this.name = name;
    this.#channel = channel;
  }

  /** Adds a message, and returns its id. */
  async send(body: string, options: DelayOptions = {}): Promise<bigint> {
    checkOptions(options, "delayMs");
    if (typeof body !== "string") throw invalid("body must be a string, such as JSON");
    bytes("body", body);
    const delay_ms = whole("delayMs", options.delayMs ?? 0, 0, MAX_HIDDEN_MS);
    return BigInt((await this.#call<Pick<Delivered, "id">>({ op: "send", body, delay_ms }, options)).id);
  }

  /** Takes messages, and hides them. Returns none after `waitMs`. The wait goes on through outages. */
  async receive(options: ReceiveOptions = {}): Promise<Message[]> {
    checkOptions(options, "max", "visibilityMs", "waitMs");
    const { max = 1, visibilityMs = 30_000, waitMs = 0 } = options;
    whole("max", max, 1, MAX_RECEIVED);
    whole("visibilityMs", visibilityMs, 1, MAX_HIDDEN_MS);
    const end = performance.now() + (waitMs === Infinity ? waitMs : whole("waitMs", waitMs, 0));
    const scope = new Scope(this.#channel.closed, options.signal);
    const outage = new Outage(scope, this.#channel.onRetry);
    try {
      for (let misses = 0; ;) {
        try {
          const messages = await this.take(max, visibilityMs, options);
          if (messages.length > 0) return messages;
          outage.end();
          await scope.pause(Math.min(spreadMs(misses++), end - performance.now()));
          if (performance.now() > end + GRACE_MS || !(await this.untilReady(end, options))) return [];
        } catch (error) {
          if (misses === 0 || performance.now() >= end) throw error;
          await outage.outlast(error);
        }
      }
    } finally {
      scope.detach();
    }
  }

  /**
   * Starts to call `handler` for each message, which stays hidden while the handler runs. A return
   * acknowledges the message, and an error gives it back.
   */
  async consume(handler: Handler, options: ConsumeOptions = {}): Promise<Consumer> {
    const settings = settingsOf(handler, options);
    await this.#look(0n, 0, options);
    return new Consumer(this, settings, this.#channel.closed);
  }

  async status(options: CallOptions = {}): Promise<QueueStatus> {
    checkOptions(options);
    return (await this.#look(0n, 0, options)).status;
  }

  /** Sets the deliveries after which a message becomes a dead letter; 0 for no limit. */
  async configure(options: { maxDeliveries: number } & CallOptions): Promise<void> {
    checkOptions(options, "maxDeliveries");
    const max_deliveries = whole("maxDeliveries", options.maxDeliveries, 0, 2 ** 32 - 1);
    await this.#call({ op: "configure", max_deliveries }, options);
  }

  /** Yields the dead letters, page by page. */
  async *deadLetters(options: CallOptions = {}): AsyncGenerator<DeadLetter, void> {
    checkOptions(options);
    for (let after: unknown; after !== null;) {
      const query = { op: "dead", max: MAX_RECEIVED, after };
      const page = await this.#call<{ dead: DeadLetter[]; after: unknown }>(query, options, "query");
      for (const { id, deliveries, body } of page.dead) yield { id: BigInt(id), deliveries, body };
      after = page.after;
    }
  }

  /** Sends dead letters again, each with a new id. Returns their number. */
  async redrive(options: DeadLetterOptions = {}): Promise<number> {
    checkOptions(options, "id");
    return this.#sweep("redrive", "redriven", options);
  }

  /** Removes dead letters. Returns their number. */
  async dropDead(options: DeadLetterOptions = {}): Promise<number> {
    checkOptions(options, "id");
    return this.#sweep("drop_dead", "removed", options);
  }

  /** Removes all messages, hidden ones too, but no dead letters. Returns their number. */
  async purge(options: CallOptions = {}): Promise<number> {
    checkOptions(options);
    return this.#sweep("purge", "removed", options);
  }

  /** @internal */
  onRetry(error: RaftKVError): void {
    this.#channel.onRetry(error);
  }

  /** @internal */
  async take(max: number, visibilityMs: number, options: CallOptions): Promise<Message[]> {
    const sent = performance.now();
    try {
      const command = { op: "receive", max, visibility_ms: visibilityMs };
      const { messages } = await this.#call<{ messages: Delivered[] }>(command, options);
      return messages.map((fields) => new Message(this.#call.bind(this), fields, sent, visibilityMs));
    } catch (error) {
      if (max === 1 || !(error instanceof PluginError) || error.pluginCode !== undefined) throw error;
      // Before version 0.1.3, the plugin runs out of fuel for many long messages.
      return this.take(max >> 1, visibilityMs, options);
    }
  }

  /** @internal Returns whether a message is visible by the time `end`. */
  async untilReady(end: number, options: CallOptions): Promise<boolean> {
    let seen = await this.#look(0n, 0, options);
    while (seen.status.nextInMs !== 0) {
      const leftMs = Math.ceil(end - performance.now());
      if (leftMs <= 0) return false;
      seen = await this.#look(seen.index, Math.min(leftMs, LONGEST_WAIT_MS), options);
    }
    return true;
  }

  async #sweep(op: string, counted: "removed" | "redriven", options: DeadLetterOptions): Promise<number> {
    // `id: letter?.id` must not turn into all dead letters.
    const id = "id" in options ? unsigned("id", options.id) : undefined;
    let done = 0;
    // The first count bounds the work, however fast others add more.
    for (let total = id === undefined ? Infinity : 1; done < total;) {
      const answer = await this.#call<Record<typeof counted | "remaining", number>>({ op, id }, options);
      done += answer[counted];
      total = Math.min(total, done + answer.remaining);
    }
    return done;
  }

  async #look(after: bigint, waitMs: number, options: CallOptions): Promise<{ status: QueueStatus; index: bigint }> {
    const query = waiting(pluginRequest("query", this.name, '{"op":"status"}'), after, waitMs);
    try {
      const { response, index } = await this.#channel.send({ ...query, isDedicated: after > 0n }, options);
      const answer = Object(JSON.parse(String(response))) as StatusAnswer;
      const { messages, dead = 0, max_deliveries: maxDeliveries = 0, next_ms, now_ms } = answer;
      if (next_ms !== undefined) {
        this.#isChecked = true;
        const nextInMs = next_ms === null ? undefined : Math.max(0, next_ms - now_ms);
        return { status: { messages, dead, maxDeliveries, nextInMs }, index };
      }
    } catch (error) {
      // A shard that was rebuilt from an old replica may not have reached the index.
      if (after > 0n && hasCode(error, "invalid_argument")) return this.#look(0n, 0, options);
      const isRefusal = error instanceof PluginError && error.pluginCode !== undefined;
      if (!isRefusal && !(error instanceof SyntaxError)) throw error;
    }
    throw new RaftKVError(
      "other_plugin",
      "queues require a keyspace that runs the plugin queue: select one with keyspace()",
    );
  }

  async #call<T>(command: Command, options: CallOptions, kind: "apply" | "query" = "apply"): Promise<T> {
    // A query comes first, so that no command reaches another plugin.
    if (!this.#isChecked) await this.#look(0n, 0, options);
    const request = {
      ...pluginRequest(kind, this.name, stringifyExact(command)),
      isDedicated: command.op === "extend",
      lane: laneOf(command),
      read: decoded((body) => {
        const [answer, member] = [parseExact(String(body)), ANSWERS[command.op]];
        if (member && !(member in Object(answer))) throw badResponse(`it lacks ${member}`);
        return answer as T;
      }),
    };
    try {
      return await this.#channel.send(request, options);
    } catch (cause) {
      if (!(cause instanceof PluginError) || cause.pluginCode !== UNKNOWN_REQUEST) throw cause;
      const remedy = "activate queue 0.1.3 or later with `raft-kv-client plugin activate`";
      throw new RaftKVError("other_plugin", `the keyspace's plugin does not know ${command.op}: ${remedy}`, { cause });
    }
  }
}
