/** The first parameter of a workflow: `Workflow` in `types.ts`. */

import type { Pair } from "../globals/natives.js";
import { host } from "../host.js";
import type { Messages } from "../messages.js";
import { encodeArguments, encodeCall } from "../messages/draft.js";
import { httpMethods, optionHeaders, withHeader } from "../messages/http.js";
import { text } from "../messages/natives.js";
import { type Target, type TargetType, Targets, isMethodName, unknownType } from "../messages/targets.js";
import type { HttpOptions } from "../messages/types.js";
import { keepShapes } from "../warm.js";
import { runs } from "./natives.js";
import type { Definition, Reading, Replay } from "./replay.js";
import { ALL, Later, away, changeCallers, enterShield, leave } from "./shields.js";

/** The end of the year 9999. */
const LAST_TIME_MS = 253_402_300_799_999;

/** An object of the own keyspace. Most steps go there, so it does without `Targets`. */
const OWN_OBJECT: ProxyHandler<{ replay: Replay; type: TargetType; key: string }> = {
  get({ replay, type, key }, name: string) {
    const method = type.methods.get(name);
    if (!method || !isMethodName(name)) return undefined;
    return (...values: unknown[]) =>
      replay.step(runs.call(undefined, key, encodeCall(method, values)), name, method.result ?? "ignored");
  },
};

/** The workflows of all types, by their functions. Classes can share a function that they inherit. */
export const definitions = new Map<unknown, Definition[]>();

function dueMs(what: string, delay: number | Date): number {
  const due = delay instanceof Date ? delay.getTime() : Date.now() + delay;
  if (Number.isFinite(due) && due <= LAST_TIME_MS) return due;
  throw new RangeError(`${what} takes milliseconds or a date up to the year 9999, and got ${String(delay)}`);
}

export class WorkflowContext {
  constructor(
    private readonly replay: Replay,
    private readonly plugin: Messages,
  ) {}

  get key(): string {
    return host.key();
  }

  get name(): string {
    return runs.name();
  }

  to(type: unknown, key: string): unknown {
    const found = this.plugin.types.get(type) ?? unknownType();
    return new Proxy({ replay: this.replay, type: found, key: text("an object's key", key) }, OWN_OBJECT);
  }

  keyspace(name: string): Targets {
    const get = (target: Target, method: string | symbol): unknown =>
      isMethodName(method) ? (...values: unknown[]) => this.call(target, method, values) : undefined;
    return new Targets(this.plugin, (target) => new Proxy(target, { get }), text("a keyspace's name", name));
  }

  http(endpoint: string, options?: HttpOptions): object {
    return this.requests(text("an endpoint's name", endpoint), optionHeaders(options));
  }

  sleep(delay: number | Date): Promise<unknown> {
    return this.replay.wait(runs.sleep(dueMs("`sleep`", delay)), "a sleep", "ignored");
  }

  signal(name: string, options?: { timeout?: number | Date }): Promise<unknown> {
    const [signal, what, timeout] = [text("a signal's name", name), `the signal "${name}"`, options?.timeout];
    if (timeout === undefined) return this.replay.wait(runs.wait(signal, undefined), what, this.reading(name));
    return this.replay.timed(runs.wait(signal, dueMs("`timeout`", timeout)), what, this.reading(name));
  }

  onSignal(name: string, handler: (value: unknown) => unknown): void {
    if (typeof handler !== "function") throw new TypeError("`onSignal` takes a name and a function");
    this.replay.handle(text("a signal's name", name), this.reading(name), handler);
  }

  until(condition: () => unknown, timeout?: number | Date): Promise<unknown> {
    if (typeof condition !== "function") throw new TypeError("`until` takes a function: write `wf.until(() => isDone)`");
    return this.replay.until(runs.until(timeout === undefined ? timeout : dueMs("`until`", timeout)), condition);
  }

  async shield(work: () => unknown): Promise<unknown> {
    const frame = enterShield();
    try {
      return await away(frame, work());
    } finally {
      leave(frame);
    }
  }

  cancel(step: unknown): void {
    this.replay.cancel(step);
  }

  child(run: string | { key: string; name: string }, workflow: unknown, ...values: unknown[]): Promise<unknown> {
    const { key, name } = typeof run === "string" ? { key: this.key, name: run } : run;
    const all = definitions.get(workflow) ?? [];
    const found = all.find(({ type }) => type === this.replay.definition.type) ?? all[0];
    if (!found) throw new TypeError("`child` takes a workflow of this plugin: write `Class.workflow`");
    const start = `${found.qualified} ${encodeArguments(found, values)}`;
    const step = runs.child(text("an object's key", key), text("a run's name", name), start);
    return this.replay.step(step, `the child "${name}"`, found.result);
  }

  patched(name: string): boolean {
    return runs.patched(text("a patch's name", name));
  }

  ignoreCancel(): void {
    if (!runs.ignoreCancel()) changeCallers({ shield: ALL });
  }

  restart(...values: unknown[]): Promise<void> {
    const [first] = values;
    return this.replay.restart(() =>
      encodeArguments(this.replay.definition, first instanceof Later ? first.values() : values),
    );
  }

  private reading(signal: string): Reading {
    const check = this.replay.definition.signals.get(signal) ?? this.plugin.any;
    return check === this.plugin.any ? (value: unknown) => value ?? undefined : check;
  }

  private call({ keyspace, key, encoder, answers }: Target, method: string, values: unknown[]): Promise<unknown> {
    const step = runs.call(keyspace, key, encoder(method, values));
    const reading: Reading = typeof answers === "object" ? (answers.methods.get(method)?.result ?? "ignored") : answers;
    return this.replay.step(step, method, reading);
  }

  private requests(endpoint: string, headers: Pair[]): object {
    return {
      header: (name: string, value: string) => this.requests(endpoint, withHeader(headers, name, value)),
      ...httpMethods(this.plugin.any, headers, (line, all, body) =>
        this.replay.step(runs.request(endpoint, line, all, body), "the request", "bytes"),
      ),
    };
  }
}

keepShapes(WorkflowContext.prototype, ["replay", "plugin"]);
keepShapes(Object.prototype, ["replay", "type", "key"]);
