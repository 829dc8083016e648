/** Requests to endpoints, and their responses. */

import { type Check, encode, isPlain, plannedJson } from "../checks.js";
import type { Pair } from "../globals/natives.js";
import { parse } from "../json.js";
import type { Draft } from "./draft.js";
import { type Data, type RawResponse, mail, text } from "./natives.js";
import type { HttpCall, HttpOptions, HttpResponse } from "./types.js";

/** Applies `toJSON` as `JSON.stringify` does. Dates are left to the check, which refuses an invalid one. */
function converted(given: unknown, name: string): unknown {
  if (typeof given !== "object" || given === null || given instanceof Date) return given;
  const { toJSON } = given as { toJSON?: unknown };
  const value: unknown = typeof toJSON === "function" ? toJSON.call(given, name) : given;
  if (Array.isArray(value)) return value.map((item, place) => converted(item, String(place)));
  if (typeof value !== "object" || value === null || !isPlain(value)) return value;
  return Object.fromEntries(Object.entries(value).map(([key, member]) => [key, converted(member, key)]));
}

function encodeBody(body: unknown, any: Check): [body: Data, contentType?: string] {
  if (body === undefined) return [""];
  if (body instanceof Uint8Array) return [body, "application/octet-stream"];
  if (typeof body === "string") return [text("the body", body), "text/plain; charset=utf-8"];
  // The class's full name would add it to every bundle.
  if (Object.prototype.toString.call(body).endsWith("SearchParams]"))
    return [(body as { toString(): string }).toString(), "application/x-www-form-urlencoded"];
  return [plannedJson(any, body) ?? encode(any, converted(body, ""), "the body"), "application/json"];
}

/** A longer duration is rather a time since 1970. */
const LONGEST_MS = 1e12;

function limit(value: unknown, least: number, rule: string, most = Number.MAX_SAFE_INTEGER): string {
  const whole = typeof value === "number" ? Math.ceil(value) : NaN;
  if (!(whole >= least && whole <= most)) throw new RangeError(`${rule}, and got ${String(value)}`);
  return String(Math.max(whole, 0));
}

/** The headers that carry a request's options. Those of limits begin with `$`. */
export function optionHeaders(options: HttpOptions = {}): Pair[] {
  const { idempotencyKey, deadline, attempts, timeout, ...others } = options;
  const [unknown] = Object.keys(others);
  if (unknown !== undefined)
    throw new RangeError(`a request has no option ${unknown}; it has idempotencyKey, deadline, attempts and timeout`);
  const headers: Pair[] = [];
  // An id that is missing by mistake must not pass for no key.
  if ("idempotencyKey" in options) headers.push(["idempotency-key", text("the idempotency key", idempotencyKey)]);
  if (deadline instanceof Date)
    headers.push(["$deadline", limit(deadline.getTime(), -Infinity, "`deadline` takes a valid date")]);
  else if (deadline !== undefined)
    headers.push(["$within", limit(deadline, -Infinity, "`deadline` takes a delay or a Date", LONGEST_MS)]);
  if (attempts !== undefined)
    headers.push(["$attempts", limit(attempts, Number.isInteger(attempts) ? 1 : NaN, "`attempts` takes 1, 2, 3…")]);
  if (timeout !== undefined) headers.push(["$timeout", limit(timeout, 1, "`timeout` takes milliseconds from 1")]);
  return headers;
}

export function withHeader(headers: Pair[], name: string, value: string): Pair[] {
  return [...headers, [text("a header's name", name), text(`the header ${name}`, value)]];
}

export function httpCall(endpoint: string, any: Check, draft: Draft, headers: Pair[]): HttpCall {
  return {
    reply: (callback, ...values) => httpCall(endpoint, any, draft.reply(callback, values), headers),
    after: (delay) => httpCall(endpoint, any, draft.after(delay), headers),
    header: (name, value) => httpCall(endpoint, any, draft, withHeader(headers, name, value)),
    ...httpMethods(any, headers, (line, all, body) =>
      draft.send((options) => mail.request(endpoint, line, all, body, options)),
    ),
  };
}

/** The functions that end a request, and give it to `send`. */
export function httpMethods<R>(any: Check, headers: Pair[], send: (line: Pair, headers: Pair[], body: Data) => R) {
  const sender = (method: string) => (path: string, given?: unknown) => {
    const [body, type] = encodeBody(given, any);
    const needsType = type !== undefined && !headers.some(([name]) => name.toLowerCase() === "content-type");
    return send([method, text("the path", path)], needsType ? [...headers, ["content-type", type]] : headers, body);
  };
  return {
    get: sender("GET"),
    head: sender("HEAD"),
    post: sender("POST"),
    put: sender("PUT"),
    patch: sender("PATCH"),
    delete: sender("DELETE"),
  };
}

export function httpResponse([status, pairs, body]: RawResponse): HttpResponse {
  const headers = Object.create(null) as Record<string, string>;
  for (const [name, value] of pairs) headers[name] = name in headers ? `${headers[name]}, ${value}` : value;
  return { status, headers, body, text: () => mail.text(body), json: () => parse(body) };
}
