/** Converts between the tool's letters in `kit/mail.rs`, and the messages and answers of a test. */

import { CallError, type HttpMock, type KeyspaceMock, type MockRequest, type SentMessage } from "./types.js";
import { parse } from "./values.js";

/** `codes::OBJECT` of the Rust SDK. */
const FIRST_CODE = 1_000_000;
/** `OutcomeKind::Unknown` of the node. */
const UNKNOWN = 3;

type Pairs = [name: string, value: string][];

/** Its bytes are hexadecimal. */
export interface Letter {
  number: number;
  /** Empty for the own keyspace. */
  to: string;
  key: string;
  payload: string;
  from: string;
  token: string;
  /** Whether it is a workflow's step. */
  step?: boolean;
  request: { method: string; path: string; headers: Pairs; body: string } | null;
}

export type Ending =
  | { done: string }
  | { refused: [code: number, message: string] }
  | { unknown: string }
  /** That of a request. Its other fields are for the tool. */
  | { call: { kind: number; error: string | null } };

/** What a request does next: it goes to its mock, it waits, or it ends. */
export type Step = "ask" | { dueMs: number | null; error: string | null } | { ending: Ending };

const bytesOf = (digits: string): Uint8Array => new Uint8Array(Buffer.from(digits, "hex"));
export const textOf = (digits: string): string => Buffer.from(digits, "hex").toString();
export const hex = (data: string | Uint8Array): string => Buffer.from(data).toString("hex");

function requestOf({ method, path, headers: pairs, body }: NonNullable<Letter["request"]>): MockRequest {
  const headers: Record<string, string> = {};
  for (const [spelled, value] of pairs) {
    const name = spelled.toLowerCase();
    headers[name] = Object.hasOwn(headers, name) ? `${headers[name]}, ${value}` : value;
  }
  return { method, path, headers, body: bytesOf(body), text: () => textOf(body), json: () => parse(textOf(body)) };
}

export function shown({ to, key, payload, from, request }: Letter): SentMessage {
  if (request) return { from: textOf(from), endpoint: to, request: requestOf(request) };
  const message = { from: textOf(from), ...(to && { keyspace: to }), key: textOf(key) };
  const [, method = "", json = ""] = /^([A-Za-z_][\w.]*) (\{.*)$/s.exec(textOf(payload)) ?? [];
  try {
    return { ...message, method, arguments: parse(json) as Record<string, unknown> };
  } catch {
    return { ...message, payload: bytesOf(payload) };
  }
}

/** Gives a `MockResponse` of the tool's `kit/outbox.rs`. */
export async function askEndpoint(mock: HttpMock, request: NonNullable<Letter["request"]>): Promise<object> {
  const answer = await mock(requestOf(request));
  const { status, headers = {}, body = "", delay = 0 } = { ...answer };
  if (!Number.isInteger(status) || status < 200 || status > 599)
    throw new TypeError(
      `a mock answers with \`{ status, headers, body }\` and a status from 200 to 599, not ${status}`,
    );
  if (!(delay >= 0)) throw new RangeError(`a mock's \`delay\` takes milliseconds from 0, and got ${delay}`);
  const isJson = typeof body !== "string" && !(body instanceof Uint8Array);
  const all = new Map(isJson ? [["content-type", "application/json"]] : []);
  for (const [name, value] of Object.entries(headers)) all.set(name.toLowerCase(), value);
  return {
    status,
    headers: [...all],
    body: hex(isJson ? JSON.stringify(body) : body),
    delay: Math.min(Math.ceil(delay), Number.MAX_SAFE_INTEGER),
  };
}

export async function askKeyspace(mock: KeyspaceMock, letter: Letter): Promise<Ending> {
  try {
    const answer = await mock(shown(letter));
    return { done: hex(answer instanceof Uint8Array ? answer : JSON.stringify(answer ?? null)) };
  } catch (error) {
    if (!(error instanceof CallError)) throw error;
    return { refused: [FIRST_CODE + error.status, `${error.code}: ${error.message}`] };
  }
}

/** None if the message took effect. */
export function errorOf(ending: Ending): string | undefined {
  if ("refused" in ending) return ending.refused[1];
  if ("unknown" in ending) return `outcome_unknown: ${ending.unknown}`;
  return "call" in ending ? (ending.call.error ?? undefined) : undefined;
}

export function isUnknown(ending: Ending): boolean {
  return "call" in ending ? ending.call.kind === UNKNOWN : "unknown" in ending;
}
