/** The engine's functions for the standard globals. They take only well-formed strings. */

import { host } from "../host.js";

export type Pair = [name: string, value: string];
export type LocalTime = [offsetSeconds: number, abbreviation: string];

/** `globals.rs` in the engine documents them. */
interface Natives {
  collate(one: string, other: string): number;
  /** This one takes any string. */
  collatePlain(one: string, other: string): number | undefined;
  encode(text: string): Uint8Array;
  decode(encoding: string, bytes: Uint8Array): [text: string, pendingBytes: number, isValid: boolean];
  hash(algorithm: string, data: Uint8Array, key: Uint8Array | undefined): Uint8Array<ArrayBuffer> | undefined;
  parseUrl(text: string, base: string | undefined): string[] | undefined;
  changeUrl(href: string, part: string, value: string): string[] | undefined;
  punycode(label: string): string | undefined;
  parseForm(text: string): Pair[];
  writeForm(pairs: Pair[]): string;
  zoneId(name: string): string | undefined;
  localTime(zoneId: string, timeMs: number): LocalTime;
  randomBytes(count: number): Uint8Array;
}

// Tests load the library in Node.js, which has no host, and call none of these.
export const { natives } = Object(host) as { natives: Natives };

export const { DOMException } = globalThis as unknown as { DOMException: new (message: string, name: string) => Error };

/** Any argument as a string without lone surrogates. */
export const wellFormed = (value: unknown): string => String(value).toWellFormed();

export function bytesOf(input: unknown, caller: string): Uint8Array {
  if (ArrayBuffer.isView(input)) return new Uint8Array(input.buffer, input.byteOffset, input.byteLength);
  if (input instanceof ArrayBuffer || input instanceof SharedArrayBuffer) return new Uint8Array(input);
  throw new TypeError(`${caller}: the input must be an ArrayBuffer or a view of one, such as a Uint8Array`);
}

/** Makes classes global, under names that the bundler cannot change. */
export function expose(classes: Record<string, { prototype: object }>): void {
  for (const [value, type] of Object.entries(classes)) {
    Object.defineProperty(type, "name", { value });
    Object.defineProperty(type.prototype, Symbol.toStringTag, { value, configurable: true });
    Object.defineProperty(globalThis, value, { value: type, writable: true, configurable: true });
  }
}
