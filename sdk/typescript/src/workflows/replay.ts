/** Runs a workflow from its start, and settles its steps as the journal says. */

import { type Check, checked, decode, encode } from "../checks.js";
import { errorName } from "../description.js";
import { failureOf } from "../errors.js";
import { explain } from "../explain.js";
import { natives } from "../globals/natives.js";
import { host, running } from "../host.js";
import { parse } from "../json.js";
import type { Signature } from "../messages/draft.js";
import { httpResponse } from "../messages/http.js";
import { kvAnswer } from "../messages/kv.js";
import { Cancelled, StepRefused, StepUnknown } from "./errors.js";
import { type Settlement, runs } from "./natives.js";
import { Wait } from "./waits.js";

export interface Definition extends Signature {
  run: (...values: unknown[]) => Promise<unknown>;
  /** The class, which is its `this`. */
  type: unknown;
  result: Check;
  errors: string[];
  signals: Map<string, Check>;
}

/** How a step's answer is read. A check stands for JSON. */
export type Reading = Check | "ignored" | "bytes" | "kv";

/** `replay` in the engine reads this. */
type End = ["done" | "restart", json: string] | ["failed", name: string, message: string] | ["mismatch", string];

interface Pending {
  what: string;
  reading: Reading;
  isWait?: true;
  resolve: (value: unknown) => void;
  reject: (error: Error) => void;
}

export class Replay {
  /** The arguments of a restart, which takes place when the workflow returns. */
  restart: string | undefined;
  private end: End | undefined;
  private readonly pending: (Pending | undefined)[] = [];

  constructor(readonly definition: Definition) {}

  /** Gives nothing if the run is suspended. */
  run(wf: object, json: string): string[] {
    const named = parse(json) as Record<string, unknown>;
    const values = this.definition.parameters.map(({ name, check }) =>
      checked(check, named[name], (problem) => this.misfit(`the argument ${name}`, problem)),
    );
    if (this.end) return this.end;
    running.isWorkflow = true;
    values.unshift(wf);
    void this.begin(values);
    for (;;) {
      if (!runs.drain()) this.end ??= this.failure(new Error("a microtask threw an exception"));
      const next = this.end ? undefined : runs.next();
      if (!next) break;
      this.settle(this.pending[next[0]] as Pending, next[1]);
    }
    try {
      host.runJobs();
    } catch (thrown) {
      // A suspended run may still await it.
      if (this.end && !(thrown instanceof Cancelled))
        host.warn(`the run "${runs.name()}" has ended without awaiting a failure: ${explain(thrown)}`);
    }
    running.isWorkflow = false;
    return this.end ?? [];
  }

  /** The promise of a call or a request. */
  step(step: number, what: string, reading: Reading): Promise<unknown> {
    return new Promise((resolve, reject) => (this.pending[step] = { what, reading, resolve, reject }));
  }

  /** The promise of a sleep or a signal. */
  wait(step: number, what: string, reading: Reading): Promise<unknown> {
    const wait = new Wait((resolve, reject) => (this.pending[step] = { what, reading, isWait: true, resolve, reject }));
    runs.listen((wait.step = step), false);
    return wait;
  }

  private async begin(values: unknown[]): Promise<void> {
    try {
      const result = await this.definition.run.apply(this.definition.type, values);
      this.end ??= this.restart
        ? ["restart", this.restart]
        : ["done", encode(this.definition.result, result, "the result")];
    } catch (thrown) {
      this.end ??= this.failure(thrown);
    }
  }

  private settle(step: Pending, outcome: Settlement): void {
    const { reject } = step;
    if (typeof outcome === "string") this.answer(step, outcome);
    else if (!outcome) reject(new Cancelled("the run was cancelled"));
    else if (outcome.kind === "unknown") reject(new StepUnknown(outcome.message));
    else if (outcome.kind === "refused") {
      const { code, status, message, response } = outcome;
      reject(new StepRefused(code, status, message, response && httpResponse(response)));
    } else if (outcome.response) step.resolve(httpResponse(outcome.response));
    else if (outcome.data) this.answer(step, outcome.data);
    else reject(new StepUnknown(`${step.what} took effect, but its answer was too large to keep`));
  }

  private answer({ what, reading, isWait, resolve, reject }: Pending, data: string | Uint8Array): void {
    if (reading === "ignored") return resolve(undefined);
    // The check before a switch does not see kept signals, so a wrong one must not hold the run.
    const refuse = (problem: string): void =>
      isWait
        ? reject(new StepRefused("invalid_signal", 400, `the value of ${what} is wrong: ${problem}`))
        : this.misfit(`the answer of ${what}`, problem);
    let value: unknown;
    if (typeof reading === "string") {
      const bytes = typeof data === "string" ? natives.encode(data) : data;
      value = reading === "kv" ? (kvAnswer(bytes) ?? refuse("it is not from the plugin kv")) : bytes;
    } else {
      try {
        value = decode(reading, typeof data === "string" ? data : "", refuse);
      } catch {
        refuse("it is not JSON");
      }
    }
    if (!this.end) resolve(value);
  }

  private misfit(what: string, problem: string): void {
    this.end ??= ["mismatch", `${what} is not of its type: ${problem}`.toWellFormed()];
  }

  private failure(thrown: unknown): End {
    const failed = (name: string, message: string): End => ["failed", name.toWellFormed(), message.toWellFormed()];
    if (thrown instanceof StepRefused) return failed(thrown.code, thrown.message);
    if (thrown instanceof StepUnknown) return failed("outcome_unknown", thrown.message);
    if (thrown instanceof Cancelled) return failed("cancelled", thrown.message);
    const refusal = failureOf(thrown, this.definition.errors)?.[1];
    if (refusal) return failed(refusal.slice(0, refusal.indexOf(":")), refusal.slice(refusal.indexOf(":") + 2));
    const explained = explain(thrown);
    host.log(0, `key ${JSON.stringify(host.key())}, run ${JSON.stringify(runs.name())} failed: ${explained}`);
    return failed((thrown instanceof Error && errorName(thrown.constructor.name)) || "error", explained);
  }
}
