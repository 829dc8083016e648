/** Checks of arguments, and their forms on the wire. */

import { types } from "node:util";
import { invalid } from "./errors.js";

/** Any bytes. A string stands for its UTF-8. */
export type Bytes = string | Uint8Array;

/** Copies the bytes, so that every attempt of a call sends the same ones. */
export function bytes(name: string, value: unknown): Buffer {
  if (types.isUint8Array(value)) return Buffer.from(value);
  if (typeof value !== "string") throw invalid(`${name} must be a string or a Uint8Array`);
  if (/\p{Surrogate}/u.test(value)) throw invalid(`${name} has a lone surrogate, which UTF-8 cannot encode`);
  return Buffer.from(value);
}

export function percent(name: string, value: unknown): string {
  const escape = (byte: string) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;
  return bytes(name, value)
    .toString("latin1")
    .replace(/[^\w.~-]/g, escape);
}

export function whole(name: string, value: number, least: number, most = Number.MAX_SAFE_INTEGER): number {
  if (Number.isInteger(value) && value >= least && value <= most) return value;
  throw invalid(`${name} must be a whole number from ${least} to ${most}`);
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

export function flag(name: string, value: unknown): true | undefined {
  if (value !== undefined && typeof value !== "boolean") throw invalid(`${name} must be a boolean`);
  return value || undefined;
}

export function ttl(ms: number | undefined): string | undefined {
  return ms === undefined ? undefined : `${whole("ttlMs", ms, 1)}ms`;
}

/** Refuses unknown fields: a misspelt condition would otherwise make a write unconditional. */
export function checkFields(name: string, value: unknown, known: string[]): void {
  if (typeof value !== "object" || value === null) throw invalid(`${name} must be an object with: ${known.join(", ")}`);
  const unknown = Object.keys(value).find((field) => !known.includes(field));
  if (unknown !== undefined) throw invalid(`unknown field ${unknown} in ${name}; the fields are ${known.join(", ")}`);
}

export function checkOptions(options: unknown, ...known: string[]): void {
  checkFields("options", options, [...known, "signal", "timeoutMs"]);
}

/** An object in a node's JSON, with bytes as text or in base64. */
export type Row = { version: string } & Partial<Record<`${Field}${"" | "_base64"}`, string>>;
type Field = "key" | "value" | "topic" | "data";

/** The bytes of a field; empty if it is absent. */
export function field(row: Row, name: Field): Buffer {
  const base64 = row[`${name}_base64`];
  return base64 === undefined ? Buffer.from(row[name] ?? "") : Buffer.from(base64, "base64");
}

export function json<T>(body: Buffer | string): T {
  return JSON.parse(body.toString()) as T;
}
