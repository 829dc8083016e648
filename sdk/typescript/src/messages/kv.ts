/** The commands and answers of the plugin `kv`, as in `object/shipped.rs` of the Rust SDK. */

import { natives } from "../globals/natives.js";
import { type Data, data } from "./natives.js";
import type { KvAnswer } from "./types.js";

const [PUT, DELETE, INCREMENT] = [1, 2, 4];
const HAS_TTL = 2;

function joined(...given: (Data | number[])[]): Uint8Array {
  const parts = given.map((part) => (typeof part === "string" ? natives.encode(part) : part));
  const all = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let offset = 0;
  for (const part of parts) {
    all.set(part, offset);
    offset += part.length;
  }
  return all;
}

/** WebAssembly is little-endian, as the protocol is. */
function int64(what: string, value: unknown): Uint8Array {
  if (!Number.isSafeInteger(value)) throw new RangeError(`${what} must be a whole number, and is ${String(value)}`);
  return new Uint8Array(BigInt64Array.of(BigInt(value as number)).buffer);
}

/** None for an unknown method. */
export function kvCommand(key: string, method: string, [value, options]: unknown[]): Uint8Array | undefined {
  if (method === "delete") return joined([DELETE], key);
  if (method === "increment") return joined([INCREMENT], int64("the increment", value), key);
  if (method !== "put") return undefined;
  const { ttlMs } = (options ?? {}) as { ttlMs?: number };
  if (ttlMs !== undefined && ttlMs < 1) throw new RangeError(`ttlMs must be at least 1, and is ${ttlMs}`);
  const head = ttlMs === undefined ? [PUT, 0] : joined([PUT, HAS_TTL], int64("ttlMs", ttlMs));
  const length = new Uint8Array(Uint32Array.of(natives.encode(key).length).buffer);
  return joined(head, length, key, data("the value", value));
}

/** The three answers differ in their lengths. */
export function kvAnswer(bytes: Uint8Array): KvAnswer | undefined {
  if (bytes.length === 1) return { existed: bytes[0] !== 0 };
  if (bytes.length !== 8 && bytes.length !== 16) return undefined;
  const view = new DataView(bytes.buffer);
  return { version: view.getBigUint64(0, true), ...(bytes.length > 8 && { value: view.getBigInt64(8, true) }) };
}
