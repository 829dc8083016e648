/** The options and rules of a call that the transports of Node.js and of browsers share. */

import { OutcomeUnknownError, RaftKVError, UnavailableError } from "./errors.js";

/** Holds a full page of a scan in which JSON escapes every byte. */
export const MAX_ANSWER_BYTES = 256 << 20;
/** Below the 30 minutes for which a node remembers a write. */
export const MAX_TIMEOUT_MS = 25 * 60_000;
export const FIRST_PATIENCE_MS = 2000;
const SUSPECT_AFTER_MS = 40;
export const SLOWEST_BYTES_PER_MS = 16;
export const AMBIGUOUS = ["outcome_unknown", "internal", "bad_response", "timeout", "connection_failed"];
export const ANSWERS_OF_STATE_MACHINE = ["plugin_error", "object_error", "version_mismatch", "answer_not_kept"];

export interface CallOptions {
  signal?: AbortSignal;
  /** Replaces the client's timeout. */
  timeoutMs?: number;
}

export interface ReadOptions extends CallOptions {
  /** Lets any replica answer, possibly with an earlier state. */
  stale?: boolean;
}

export function silence(): RaftKVError {
  return new UnavailableError("timeout", "no answer");
}

export function answerTooLarge(): RaftKVError {
  return new RaftKVError("bad_response", `the answer exceeds ${MAX_ANSWER_BYTES} bytes`);
}

export function gaveUp(timeoutMs: number, last: { code: string; message: string }): RaftKVError {
  return new UnavailableError(last.code, `no node served the call within ${timeoutMs} ms: ${last.message}`);
}

export function outcomeUnknown(cause: unknown): RaftKVError {
  return new OutcomeUnknownError("outcome_unknown", `the write may have taken effect (${String(cause)})`, { cause });
}

export function retryAfterMs(header: unknown): number {
  return Math.min(Number(header) * 1000, MAX_TIMEOUT_MS) || 0;
}

/** Rotates the endpoints once, however many calls fail on the first. */
export function leave(endpoints: URL[], endpoint: URL): void {
  if (endpoints[0] === endpoint) endpoints.push(...endpoints.splice(0, 1));
}

/** For an aborted attempt. Without it, callers with a short timeout of their own would never leave a silent node. */
export function leaveIfSlow(endpoints: URL[], endpoint: URL, sentAt: number): void {
  if (performance.now() - sentAt >= SUSPECT_AFTER_MS) leave(endpoints, endpoint);
}
