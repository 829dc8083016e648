/** Runs a workflow from its start, and settles its steps as the journal says. */

import { type Check, checked, encode, plannedValue } from "../checks.js";
import { failureOf } from "../errors.js";
import { explain, places } from "../explain.js";
import { natives } from "../globals/natives.js";
import { host, running } from "../host.js";
import { parse } from "../json.js";
import type { Signature } from "../messages/draft.js";
import { httpResponse } from "../messages/http.js";
import { kvAnswer } from "../messages/kv.js";
import { keepShapes } from "../warm.js";
import { causeOf, holdIfBug, isBug } from "./bugs.js";
import { Cancelled, Restart, StepRefused, StepUnknown } from "./errors.js";
import { type Settlement, runs } from "./natives.js";
import { type Frame, Later, admit, beginAlone, branches, changeCallers } from "./shields.js";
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
  /** That of an answer to a question. */
  any: Check;
}

/** How a step's answer is read. A check stands for JSON. */
export type Reading = Check | "ignored" | "bytes" | "kv";

/** `replay` in the engine reads this. */
type End = ["done" | "restart", json: string] | ["failed", name: string, message: string] | ["mismatch" | "bug", string];

interface Pending {
  what: string;
  reading: Reading;
  isWait?: true;
  /** That of the code which began a wait. */
  frame?: Frame;
  /** Takes the place of `resolve` if a signal's time is up. */
  expire?: () => void;
  resolve: (value: unknown) => void;
  reject: (error: Error) => void;
}

/** The promise of a step has its number. */
type StepPromise = Promise<unknown> & { step?: number | undefined };

const KEPT = "a step keeps 2 MiB, and 256 KiB of a child";

/** Those of the newest step. A replay makes all earlier steps again, and a closure for each costs fuel. */
const resolvers: Pick<Pending, "resolve" | "reject"> = { resolve() {}, reject() {} };

function keepResolvers(resolve: Pending["resolve"], reject: Pending["reject"]): void {
  resolvers.resolve = resolve;
  resolvers.reject = reject;
}

/** Passes the refusal of a signal's value on to its sender too, if that awaits an answer. */
function refusing(step: number, reject: Pending["reject"]): Pending["reject"] {
  return (error) => {
    if (error instanceof StepRefused) runs.answer(step, ["failed", error.code, error.message.toWellFormed()]);
    reject(error);
  };
}

export class Replay {
  /** Gives the arguments of a restart. */
  private next: (() => string) | undefined;
  private hasHandlers = false;
  /** How the function has ended. A cancelled run goes on until its other branches have cleaned up. */
  private result: End | undefined;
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
    Later.receiver = wf;
    beginAlone(0, false);
    void this.begin(values);
    return this.resume();
  }

  resume(): string[] {
    running.isWorkflow = true;
    for (;;) {
      do {
        if (!runs.drain()) this.end ??= this.failure(new Error("a microtask threw an exception"));
        if (this.result ?? branches.isRestarting) this.conclude();
      } while (!this.end && this.conditions.size > 0 && this.releaseOne());
      runs.unhandled()?.forEach((thrown) => holdIfBug(thrown));
      const next = this.end ? undefined : runs.next();
      if (!next) break;
      const step = this.pending.get(next[0]);
      this.pending.delete(next[0]);
      if (next[1] === undefined) step?.reject(new Cancelled("the run was cancelled"));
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
    const promise: StepPromise = new Promise(keepResolvers);
    promise.step = step;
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

  /** Stops the step of this promise. */
  cancel(promise: unknown): void {
    const step = promise instanceof Promise ? (promise as StepPromise).step : undefined;
    if (step === undefined)
      throw new TypeError("`cancel` takes the promise of one step, as `wf` gave it, and not that of an `async` function");
    runs.cancelStep(step);
    // Its rejection is expected, and need not be awaited.
    void Promise.prototype.then.call(promise, undefined, () => undefined);
  }

  /** Ends the run's code. Handlers may yet change the state, and without any it is taken at once. */
  restart(state: () => string): Promise<void> {
    if (!branches.isRestarting) {
      const taken = this.hasHandlers ? undefined : state();
      this.next = taken === undefined ? state : () => taken;
      // Under an older SDK the code has gone on from here, and the run restarts when it returns.
      if (!runs.restart()) return Promise.resolve();
    }
    branches.isRestarting = true;
    changeCallers({ isKept: false });
    for (const [step, { frame }] of this.pending) if (frame && !frame.isKept) runs.listen(step, 0);
    return Promise.reject(new Restart());
  }

  /** Gives each value of a signal to a handler. */
  handle(signal: string, reading: Reading, handler: (value: unknown) => unknown): void {
    const [step, what] = [runs.wait(signal, undefined), `the signal "${signal}"`];
    const { shield } = branches.current;
    this.hasHandlers = true;
    const take = async (value: unknown): Promise<void> => {
      try {
        const result = await handler(value);
        if (runs.isAsked(step)) runs.answer(step, this.answerOf(result));
      } catch (thrown) {
        // Nothing awaits a handler, so an error has no way to the workflow's `catch` and `finally`.
        if (runs.isAsked(step) && !isBug(thrown)) runs.answer(step, this.failure(thrown));
        else if (!(thrown instanceof Cancelled)) runs.hold(`the handler of ${what} threw: ${explain(thrown)}`);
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
      beginAlone(shield, true);
      this.handle(signal, reading, handler);
      use(value as never);
    };
    const [resolve, reject] = [then(begin), then(({ message }: Error) => host.log(1, message))];
    this.expect(step, { what, reading, isWait: true, resolve, reject: refusing(step, reject) });
    runs.listen(step, 2);
  }

  private waiting(step: number, make: (resolve: Pending["resolve"], reject: Pending["reject"]) => Pending): Wait {
    const frame = branches.current;
    const wait = new Wait((resolve, reject) => {
      // A question that no handler takes has only the answer that it has arrived.
      const take = (value: unknown): void => {
        if (runs.isAsked(step)) runs.answer(step, ["done", "null"]);
        resolve(value);
      };
      this.expect(step, { ...make(take, refusing(step, reject)), frame });
    });
    wait.step = step;
    return wait;
  }

  private expect(step: number, pending: Pending): void {
    if (step >= 0) {
      const { reject } = pending;
      return void this.pending.set(step, admit(step) ? pending : { ...pending, reject: () => reject(new Restart()) });
    }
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
      if (branches.isRestarting) return;
      this.result = this.next
        ? ["restart", this.next()]
        : ["done", encode(this.definition.result, result, "the result")];
    } catch (thrown) {
      const end = this.failure(thrown);
      if (end[0] === "bug") this.end ??= end;
      else if (!branches.isRestarting || end[1] !== "cancelled") this.result = end;
    }
  }

  /** Ends the run, unless that has to wait for clean-up, or a restart for handlers. */
  private conclude(): void {
    if (this.end || (!this.result && (this.handlers.size > 0 || branches.cleaning > 0)) || runs.lingers()) return;
    try {
      this.end = this.result ?? (this.next && ["restart", this.next()]);
    } catch (thrown) {
      this.end = this.failure(thrown);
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
    else reject(new StepUnknown(`${step.what} took effect, but its answer was too large to keep (${KEPT})`));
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

  /** A handler may return anything, since only a question reads its result. */
  private answerOf(result: unknown): End {
    try {
      return ["done", encode(this.definition.any, result ?? null, "the answer")];
    } catch (thrown) {
      return ["failed", "internal", explain(thrown).toWellFormed()];
    }
  }

  private misfit(what: string, problem: string): void {
    this.end ??= ["mismatch", `${what} is not of its type: ${problem}`.toWellFormed()];
  }

  private failure(thrown: unknown): End {
    const failed = (name: string, message: string): End => ["failed", name.toWellFormed(), message.toWellFormed()];
    // Every entry of a `Promise.any` has failed.
    if (thrown instanceof AggregateError && thrown.errors.length > 0)
      return this.failure(
        thrown.errors.find(isBug) ?? thrown.errors.find((one) => one instanceof Cancelled) ?? thrown.errors[0],
      );
    if (thrown instanceof StepRefused) return failed(thrown.code, thrown.message);
    if (thrown instanceof StepUnknown) return failed("outcome_unknown", thrown.message);
    if (thrown instanceof Cancelled) return failed("cancelled", thrown.message);
    const refusal = isBug(thrown) ? undefined : failureOf(thrown, this.definition.errors)?.[1];
    if (refusal) return failed(refusal.slice(0, refusal.indexOf(":")), refusal.slice(refusal.indexOf(":") + 2));
    return ["bug", causeOf(thrown)];
  }
}

keepShapes(Replay.prototype, Object.keys(new Replay({} as Definition)));
keepShapes(Object.prototype, ["what", "reading", "resolve", "reject"]);
