/** The engine's functions for workflows: `workflows.rs`. They take only well-formed strings. */

import type { Pair } from "../globals/natives.js";
import { host } from "../host.js";
import type { Data, Failure, RawOutcome } from "../messages/natives.js";

/** A string is a successful step's answer, and a step without an outcome was cancelled. */
export type Settlement = string | RawOutcome | undefined;

/** A method's functions give their result as JSON, unless they fail. */
export type Answered = [json: string, failure: Failure];

interface Runs {
  start(name: string, workflow: string, values: string): Answered;
  signal(name: string, signal: string, value: string): Answered;
  cancel(name: string): Answered;
  state(name: string): Answered;

  /** These four give the step's number. */
  call(keyspace: string | undefined, key: Data, payload: Data): number;
  request(endpoint: string, line: [method: string, path: string], headers: Pair[], body: Data): number;
  sleep(dueMs: number): number;
  wait(signal: string): number;
  /** Says whether any code awaits a sleep or a signal. */
  listen(step: number, isAwaited: boolean): void;
  patched(name: string): boolean;
  ignoreCancel(): void;
  name(): string;
  /** The next step that has ended, in the order of the journal. */
  next(): [step: number, settlement: Settlement] | undefined;
  /** Runs the callbacks of promises, and leaves unhandled rejections to `host.runJobs`. False if one threw. */
  drain(): boolean;
}

export const runs = (host as unknown as { workflows(): Runs }).workflows();
