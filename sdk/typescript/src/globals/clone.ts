/** `structuredClone` of the HTML Standard. */

import { DOMException } from "./natives.js";

const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];
const BOXES = [Boolean, Number, String, BigInt];
const UNCLONEABLE =
  /^(Symbol|Promise|Weak(Map|Set|Ref)|FinalizationRegistry|URL(SearchParams)?|Generator|.* Iterator)$/;

/** An object that was read from storage has the members of other versions under this. */
const UNKNOWN = Symbol.for("raftkv.unknown");

type Copies = Map<object, object>;
type View = new (buffer: unknown, offset: number, length: number) => object;

function refuse(what: string): never {
  throw new DOMException(`structuredClone: ${what}`, "DataCloneError");
}

/** The copy of a value that has no members to clone, if it is one. */
function leaf(value: object, copies: Copies): object | undefined {
  if (value instanceof Date) return new Date(value.getTime());
  if (value instanceof RegExp) return new RegExp(value);
  if (value instanceof SharedArrayBuffer) return value;
  if (value instanceof DOMException) return new DOMException(value.message, value.name);
  if (value instanceof ArrayBuffer) {
    if (value.detached) refuse("a detached buffer cannot be cloned");
    const copy = new ArrayBuffer(value.byteLength, value.resizable ? { maxByteLength: value.maxByteLength } : {});
    new Uint8Array(copy).set(new Uint8Array(value));
    return copy;
  }
  const tag = String(Reflect.get(value, Symbol.toStringTag));
  if (ArrayBuffer.isView(value)) {
    const length = (value as Partial<Uint8Array>).length ?? value.byteLength;
    return new (Reflect.get(globalThis, tag) as View)(clone(value.buffer, copies), value.byteOffset, length);
  }
  if (UNCLONEABLE.test(tag)) refuse(`a ${tag} cannot be cloned`);
  return BOXES.some((type) => value instanceof type) ? (Object(value.valueOf()) as object) : undefined;
}

function clone(value: unknown, copies: Copies): unknown {
  if (typeof value === "function" || typeof value === "symbol") refuse(`a ${typeof value} cannot be cloned`);
  if (typeof value !== "object" || value === null) return value;
  if (copies.has(value)) return copies.get(value);
  const keep = <T extends object>(copy: T): T => (copies.set(value, copy), copy);
  const member = (copy: object, name: string | symbol, enumerable: boolean): void => {
    const cloned = clone(Reflect.get(value, name), copies);
    Object.defineProperty(copy, name, { value: cloned, enumerable, writable: true, configurable: true });
  };
  const isPlain = Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype;
  const whole = isPlain ? undefined : leaf(value, copies);
  if (whole) return keep(whole);
  if (value instanceof Map) {
    const copy = keep(new Map());
    for (const [key, item] of [...value]) copy.set(clone(key, copies), clone(item, copies));
  } else if (value instanceof Set) {
    const copy = keep(new Set());
    for (const item of [...value]) copy.add(clone(item, copies));
  } else if (value instanceof Error) {
    const copy = keep(new (ERRORS.find(({ name }) => name === value.name) ?? Error)(value.message));
    for (const name of ["stack", "cause"]) if (name in value) member(copy, name, false);
  } else {
    const copy = keep(Array.isArray(value) ? new Array<unknown>(value.length) : {});
    for (const name of Object.keys(value)) member(copy, name, true);
    if (UNKNOWN in value) member(copy, UNKNOWN, true);
  }
  return copies.get(value);
}

Object.assign(globalThis, {
  structuredClone(value: unknown, options?: { transfer?: Iterable<ArrayBuffer> }): unknown {
    const moved = [...(options?.transfer ?? [])];
    if (new Set(moved).size < moved.length || moved.some((one) => !(one instanceof ArrayBuffer) || one.detached))
      refuse("only an ArrayBuffer can be transferred, and only once");
    const copy = clone(value, new Map());
    for (const buffer of moved) buffer.transfer(0);
    return copy;
  },
});
