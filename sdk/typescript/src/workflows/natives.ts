/** The engine's functions for workflows: `workflows.rs`. They take only well-formed strings. */

import type { Pair } from "../globals/natives.js";
import { host } from "../host.js";
import type { Data, Failure, RawOutcome } from "../messages/natives.js";

/** A string is a successful step's answer, and a step without an outcome was cancelled. */
export type Settlement = string | RawOutcome | undefined;

/** A method's functions give their result as JSON, unless they fail. */
export type Answered = [json: string, failure: Failure];

/** Who waits for a sleep or a signal: nobody, code that awaits it, or a handler, which takes no cancellation. */
export type Listener = 0 | 1 | 2;

/** Whether a cancellation rejects a step, rejects it and says so in the run's error, or leaves it alone. */
export type Shield = 0 | 1 | 2;

interface Runs {
  start(name: string, workflow: string, values: string): Answered;
  signal: (name: string, signal: string, value: string) => Answered;
  ask: Runs["signal"];
  cancel(name: string): Answered;
  forget(name: string): Answered;
  state(name: string): Answered;

  /** These six give the step's number, which is -1 after a fault. */
  call(keyspace: string | undefined, key: Data, payload: Data): number;
  request(endpoint: string, line: [method: string, path: string], headers: Pair[], body: Data): number;
  child(key: string, name: string, start: string): number;
  sleep(dueMs: number): number;
  wait(signal: string, dueMs: number | undefined): number;
  until(dueMs: number | undefined): number;
  /** Ends the last kind, whose condition is true. */
  release(step: number): void;
  listen(step: number, listener: Listener): void;
  /** Whether the signal that a step has taken awaits an answer. */
  isAsked(step: number): boolean;
  /** Gives that answer, in the form of a run's end. */
  answer(step: number, end: string[]): void;
  patched(name: string): boolean;
  /** These six are in the SDK's `cancellation.rs`. */
  ignoreCancel(): boolean;
  shield(step: number, shield: Shield): void;
  shieldWait(step: number): void;
  cancelStep(step: number): void;
  lingers(): boolean;
  restart(): boolean;
  name(): string;
  /** Whether an older SDK has run the present code, and may have stored what follows from a bug in it. */
  letsBugsPass(): boolean;
  /** Discards the turn, and holds the run. */
  hold(cause: string): void;
  /** Adds a place in the source to the fault. */
  blame(place: string): void;
  /** The next step that has ended, in the order of the journal. */
  next(): [step: number, settlement: Settlement] | undefined;
  /** Runs the callbacks of promises, and leaves unhandled rejections to `host.runJobs`. False if one threw. */
  drain(): boolean;
  /** The reasons of the rejections that have found no handler since the last call. */
  unhandled(): unknown[] | undefined;
}

export const runs = (host as unknown as { workflows(): Runs }).workflows();
