/** The engine's functions for messages: `mail.rs`. They take only well-formed strings. */

import { WHOLE_CHARACTERS } from "../checks.js";
import type { Pair } from "../globals/natives.js";
import { host } from "../host.js";

export type Data = string | Uint8Array;
/** The code and the message of the failure, if nothing was sent. */
export type Failure = [code: number, message: string] | undefined;
export type RawResponse = [status: number, headers: Pair[], body: Uint8Array];

export interface Options {
  /** A callback's name and its arguments. */
  reply?: string;
  timeMs?: number;
}

export type RawOutcome =
  | { kind: "done"; data?: Uint8Array; response?: RawResponse }
  | { kind: "refused"; code: string; status: number; message: string; response?: RawResponse }
  | { kind: "unknown"; message: string; response?: RawResponse };

interface Mail {
  post(keyspace: string | undefined, key: Data, payload: Data, options: Options): Failure;
  request(
    endpoint: string,
    line: [method: string, path: string],
    headers: Pair[],
    body: Data,
    options: Options,
  ): Failure;
  sender(): [keyspace: string | undefined, key: string] | undefined;
  outcome(): RawOutcome;
  /** Decodes UTF-8, and replaces invalid bytes. */
  text(bytes: Uint8Array): string;
}

export const mail = (host as unknown as { mail(): Mail }).mail();

/** Throws unless a value is a string that the engine can read. */
export function text(what: string, value: unknown): string {
  if (typeof value !== "string") throw new TypeError(`${what} must be a string, and is of the type ${typeof value}`);
  if (!value.isWellFormed()) throw new TypeError(`${what} needs ${WHOLE_CHARACTERS}`);
  return value;
}

export function data(what: string, value: unknown): Data {
  return value instanceof Uint8Array ? value : text(what, value);
}
