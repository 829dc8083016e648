/** Bytes and numbers, and their forms on the wire. */

import { types } from "node:util";
import { wellFormed, whole } from "./checks.js";
import { invalid } from "./errors.js";

/** Any bytes. A string stands for its UTF-8. */
export type Bytes = string | Uint8Array;

/** Copies the bytes, so that every attempt of a call sends the same ones. */
export function bytes(name: string, value: unknown): Buffer {
  if (types.isUint8Array(value)) return Buffer.from(value);
  if (typeof value !== "string") throw invalid(`${name} must be a string or a Uint8Array`);
  return Buffer.from(wellFormed(name, value));
}

export function percent(name: string, value: unknown): string {
  if (typeof value === "string" && /^[\w.~-]*$/.test(value)) return value;
  const escape = (byte: string) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;
  return bytes(name, value)
    .toString("latin1")
    .replace(/[^\w.~-]/g, escape);
}

export function signed(name: string, value: bigint | number): bigint {
  const exact = Number.isSafeInteger(value) ? BigInt(value) : value;
  if (typeof exact === "bigint" && BigInt.asIntN(64, exact) === exact) return exact;
  throw invalid(`${name} must be a safe integer or a signed 64-bit bigint`);
}

export function unsigned(name: string, value: unknown): bigint {
  if (typeof value === "bigint" && BigInt.asUintN(64, value) === value) return value;
  throw invalid(`${name} must be an unsigned 64-bit bigint`);
}

export function ttl(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : `${whole("ttlMs", ms, 1)}ms`;
}

/** An object in a node's JSON, with bytes as text or in base64. */
export type Row = { version: string } & Partial<Record<`${Field}${"" | "_base64"}`, string>>;
type Field = "key" | "value" | "topic" | "data" | "response";

/** The bytes of a field; empty if it is absent. */
export function field(row: Row, name: Field): Buffer {
  const base64 = row[`${name}_base64`];
  return base64 === undefined ? Buffer.from(row[name] ?? "") : Buffer.from(base64, "base64");
}

export function json<T>(body: Buffer | string): T {
  return JSON.parse(body.toString()) as T;
}

/** Writes a `bigint` as a number, with all its digits. */
export function stringify(value: object): string {
  // TypeScript's libraries lack this function.
  const { rawJSON } = JSON as JSON & { rawJSON: (text: string) => object };
  return JSON.stringify(value, function (this: Record<string, unknown>, name, converted: unknown) {
    // Many programs define `BigInt.prototype.toJSON`, which has made `converted` a string.
    const given = this[name];
    return typeof given === "bigint" ? rawJSON(String(given)) : converted;
  });
}

/** A reviver that reads each number from its digits, and throws unless it is an integer. */
export function asBigInt(_: string, value: unknown, context?: { source: string }): unknown {
  return typeof value === "number" ? BigInt(context!.source) : value;
}
