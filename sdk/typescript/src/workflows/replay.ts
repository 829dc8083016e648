/** Runs a workflow from its start, and settles its steps as the journal says. */

import { type Check, checked, encode, plannedValue } from "../checks.js";
import { errorName } from "../description.js";
import { Refusal, failureOf } from "../errors.js";
import { explain, places } from "../explain.js";
import { natives } from "../globals/natives.js";
import { host, running } from "../host.js";
import { parse } from "../json.js";
import type { Signature } from "../messages/draft.js";
import { httpResponse } from "../messages/http.js";
import { kvAnswer } from "../messages/kv.js";
import { project } from "../strict.js";
import { keepShapes } from "../warm.js";
import { Cancelled, StepRefused, StepUnknown } from "./errors.js";
import { type Settlement, runs } from "./natives.js";
import { holdIfBug, isBug } from "./shields.js";
import { endStrike, isStriking, passOn, strike } from "./strikes.js";
import { Wait } from "./waits.js";

export interface Definition extends Signature {
  run: (...values: unknown[]) => Promise<unknown>;
  /** The class, which is its `this`. */
  type: unknown;
  /** Its arguments as one object, if the engine can read them so. */
  named: Check | undefined;
  result: Check;
  errors: string[];
  /** Its name after that of its added type. */
  qualified: string;
  signals: Map<string, Check>;
}

/** How a step's answer is read. A check stands for JSON. */
export type Reading = Check | "ignored" | "bytes" | "kv";

/** `replay` in the engine reads this. */
type End = ["done" | "restart", json: string] | ["failed", name: string, message: string] | ["mismatch" | "bug", string];

interface Pending {
  what: string;
  reading: Reading;
  isWait?: true;
  /** Takes the place of `resolve` if a signal's time is up. */
  expire?: () => void;
  resolve: (value: unknown) => void;
  reject: (error: Error) => void;
}

/** Those of the newest step. A replay makes all earlier steps again, and a closure for each costs fuel. */
const resolvers: Pick<Pending, "resolve" | "reject"> = { resolve() {}, reject() {} };

function keepResolvers(resolve: Pending["resolve"], reject: Pending["reject"]): void {
  resolvers.resolve = resolve;
  resolvers.reject = reject;
}

const TO_FAIL = "; to fail the run instead, throw a refusal such as `Conflict`";

export class Replay {
  /** The arguments of a restart, which takes place when the workflow returns. */
  restart: string | undefined;
  private end: End | undefined;
  private readonly pending = new Map<number, Pending>();
  /** For each wait for a condition: whether that has been released. */
  private readonly conditions = new Map<number, () => boolean>();
  /** The handlers of signals that are running. The run ends after them. */
  private readonly handlers = new Set<Promise<unknown>>();

  constructor(readonly definition: Definition) {}

  /** These two give nothing if the run is suspended. */
  run(wf: object, json: string): string[] {
    const values = this.arguments(wf, json);
    if (this.end) return this.end;
    running.isWorkflow = true;
    void this.begin(values);
    return this.resume();
  }

  resume(): string[] {
    running.isWorkflow = true;
    for (;;) {
      do if (!runs.drain()) this.end ??= this.failure(new Error("a microtask threw an exception"));
      while (!this.end && this.conditions.size > 0 && this.releaseOne());
      const unhandled = project.isSecond || isStriking() ? runs.unhandled() : undefined;
      endStrike(unhandled);
      unhandled?.forEach(holdIfBug);
      const next = this.end ? undefined : runs.next();
      if (!next) break;
      const step = this.pending.get(next[0]);
      this.pending.delete(next[0]);
      if (next[1] === undefined) step?.reject(strike(next[0]));
      else if (step) this.settle(step, next[1]);
    }
    try {
      if (this.end) host.runJobs();
    } catch (thrown) {
      if (!(thrown instanceof Cancelled))
        host.warn(`the run "${runs.name()}" has ended without awaiting a failure: ${explain(thrown)}`);
    }
    running.isWorkflow = false;
    return this.end ?? [];
  }

  /** The promise of a call, a request or a child. */
  step(step: number, what: string, reading: Reading): Promise<unknown> {
    const promise = new Promise(keepResolvers);
    this.expect(step, { what, reading, resolve: resolvers.resolve, reject: resolvers.reject });
    return promise;
  }

  /** The promise of a sleep or a signal. */
  wait(step: number, what: string, reading: Reading): Promise<unknown> {
    return this.waiting(step, (resolve, reject) => ({ what, reading, isWait: true, resolve, reject }));
  }

  /** That of a signal with a time-out. A signal without a value gives `true`, to tell the two apart. */
  timed(step: number, what: string, reading: Reading): Promise<unknown> {
    return this.waiting(step, (resolve, reject) => ({
      what,
      reading,
      isWait: true,
      resolve: (value) => resolve(value === undefined ? true : value),
      expire: () => resolve(undefined),
      reject,
    }));
  }

  /** That of a condition. */
  until(step: number, condition: () => unknown): Promise<unknown> {
    return this.waiting(step, (resolve, reject) => {
      this.conditions.set(step, () => {
        try {
          if (!condition()) return false;
          resolve(true);
        } catch (thrown) {
          reject(thrown as Error);
        }
        return true;
      });
      const ending = (end: (value: never) => void) => (value: unknown) => {
        this.conditions.delete(step);
        end(value as never);
      };
      return { what: "a condition", reading: "ignored", resolve: ending(() => resolve(false)), reject: ending(reject) };
    });
  }

  /** Gives each value of a signal to a handler. */
  handle(signal: string, reading: Reading, handler: (value: unknown) => unknown): void {
    const [step, what] = [runs.wait(signal, undefined), `the signal "${signal}"`];
    const take = async (value: unknown): Promise<void> => {
      try {
        await handler(value);
      } catch (thrown) {
        // Nothing awaits a handler, so an error has no way to the workflow's `catch` and `finally`.
        if (thrown instanceof Cancelled) passOn(thrown);
        else runs.hold(`the handler of ${what} threw: ${explain(thrown)}`);
      }
    };
    const begin = (value: unknown): void => {
      const handling: Promise<unknown> = take(value).then(() => this.handlers.delete(handling));
      this.handlers.add(handling);
    };
    let isTaken = false;
    const then = (use: (value: never) => void) => (value: unknown) => {
      if (isTaken) return;
      isTaken = true;
      this.handle(signal, reading, handler);
      use(value as never);
    };
    const [resolve, reject] = [then(begin), then(({ message }: Error) => host.log(1, message))];
    this.expect(step, { what, reading, isWait: true, resolve, reject });
    runs.listen(step, 2);
  }

  private waiting(step: number, make: (resolve: Pending["resolve"], reject: Pending["reject"]) => Pending): Wait {
    const wait = new Wait((resolve, reject) => this.expect(step, make(resolve, reject)));
    wait.step = step;
    return wait;
  }

  private expect(step: number, pending: Pending): void {
    if (step >= 0) return void this.pending.set(step, pending);
    const [place] = places(new Error().stack ?? "");
    if (place !== undefined) runs.blame(place);
  }

  /** One at a time, since the code that goes on may make the next condition false again. */
  private releaseOne(): boolean {
    for (const [step, isReleased] of this.conditions) {
      if (!isReleased()) continue;
      this.conditions.delete(step);
      this.pending.delete(step);
      runs.release(step);
      return true;
    }
    return false;
  }

  private arguments(wf: object, json: string): unknown[] {
    const { named, parameters } = this.definition;
    const planned = named && plannedValue(named, json);
    const given = (planned ?? parse(json)) as Record<string, unknown>;
    const values: unknown[] = [wf];
    for (let place = 0; place < parameters.length; place++) {
      const { name, check } = parameters[place] as Signature["parameters"][number];
      values.push(planned ? given[name] : checked(check, given[name], this.misfit.bind(this, `the argument ${name}`)));
    }
    return values;
  }

  private async begin(values: unknown[]): Promise<void> {
    try {
      const result = await this.definition.run.apply(this.definition.type, values);
      while (this.handlers.size > 0) await Promise.all(this.handlers);
      this.end ??= this.restart
        ? ["restart", this.restart]
        : ["done", encode(this.definition.result, result, "the result")];
    } catch (thrown) {
      this.end ??= this.failure(thrown);
    }
  }

  private settle(step: Pending, outcome: NonNullable<Settlement>): void {
    const { reject } = step;
    if (typeof outcome === "string") this.answer(step, outcome);
    else if (outcome.kind === "unknown") {
      const { message, response } = outcome;
      reject(Object.assign(new StepUnknown(message), response && { response: httpResponse(response) }));
    } else if (outcome.kind === "refused") {
      const { code, status, message, response } = outcome;
      reject(new StepRefused(code, status, message, response && httpResponse(response)));
    } else if (outcome.response) step.resolve(httpResponse(outcome.response));
    else if (outcome.data) this.answer(step, outcome.data);
    else if (step.expire) step.expire();
    else reject(new StepUnknown(`${step.what} took effect, but its answer was too large to keep`));
  }

  private answer({ what, reading, isWait, resolve, reject }: Pending, data: string | Uint8Array): void {
    if (reading === "ignored") return resolve(undefined);
    let value = typeof reading !== "string" && typeof data === "string" ? plannedValue(reading, data) : undefined;
    if (value !== undefined) return resolve(value);
    // The check before a switch does not see kept signals, so a wrong one must not hold the run.
    const refuse = (problem: string): void =>
      isWait
        ? reject(new StepRefused("invalid_signal", 400, `the value of ${what} is wrong: ${problem}`))
        : this.misfit(`the answer of ${what}`, problem);
    if (typeof reading === "string") {
      const bytes = typeof data === "string" ? natives.encode(data) : data;
      value = reading === "kv" ? (kvAnswer(bytes) ?? refuse("it is not from the plugin kv")) : bytes;
    } else {
      try {
        value = checked(reading, parse(typeof data === "string" ? data : ""), refuse);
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
    // Every entry of a `Promise.any` has failed.
    if (project.isSecond && thrown instanceof AggregateError && thrown.errors.length > 0)
      return this.failure(thrown.errors.find((one) => one instanceof Cancelled) ?? thrown.errors[0]);
    if (thrown instanceof StepRefused) return failed(thrown.code, thrown.message);
    if (thrown instanceof StepUnknown) return failed("outcome_unknown", thrown.message);
    if (thrown instanceof Cancelled) return failed("cancelled", thrown.message);
    const refusal = failureOf(thrown, this.definition.errors)?.[1];
    // That of a validation library has a stack trace.
    if (refusal && !(thrown instanceof Refusal)) host.log(1, `run ${JSON.stringify(runs.name())} failed: ${explain(thrown)}`);
    if (refusal) return failed(refusal.slice(0, refusal.indexOf(":")), refusal.slice(refusal.indexOf(":") + 2));
    const explained = explain(thrown);
    const isDeliberate = thrown instanceof Error && thrown.constructor === Error;
    if (project.isSecond || isBug(thrown)) return ["bug", explained + (isDeliberate ? TO_FAIL : "")];
    host.log(0, `key ${JSON.stringify(host.key())}, run ${JSON.stringify(runs.name())} failed: ${explained}`);
    return failed((thrown instanceof Error && errorName(thrown.constructor.name)) || "error", explained);
  }
}

keepShapes(Replay.prototype, Object.keys(new Replay({} as Definition)));
keepShapes(Object.prototype, ["what", "reading", "resolve", "reject"]);
