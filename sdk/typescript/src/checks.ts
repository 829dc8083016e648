/** Checks values against their schemas, on their way from JSON and to it. */

import { type Keywords, type Schema, constantOf, tagOf } from "./description.js";
import { host } from "./host.js";

/**
 * Gives a copy of a value that has only the declared members, with its times as `Date`s, or a `Mismatch` if the
 * value is of another type. It throws none, since an exception costs as much as a whole call.
 */
export type Check = (value: unknown) => unknown;

class Mismatch {
  constructor(
    readonly expected: string,
    readonly found: unknown,
    readonly path = "",
  ) {}

  within(name: string | number): Mismatch {
    return new Mismatch(this.expected, this.found, `.${String(name)}${this.path}`);
  }
}

/** The years 0 to 9999, which RFC 3339 can write. */
const TIMES_MS = [-62_167_219_200_000, 253_402_300_799_999] as const;

/** Runs a check, and gives a mismatch to `refuse` in words. */
export function checked(check: Check, value: unknown, refuse: (problem: string) => unknown): unknown {
  const copy = check(value);
  if (!(copy instanceof Mismatch)) return copy;
  return refuse(
    `expected ${copy.expected}${copy.path && ` at ${copy.path.slice(1, 200)}`}, found ${shown(copy.found)}`,
  );
}

/** A value as JSON. One that could not be read back is a `TypeError`. */
export function encode(check: Check, value: unknown, what: string): string {
  const copy = checked(check, value, (problem) => {
    throw new TypeError(`${what} is not of its type: ${problem}`);
  });
  return JSON.stringify(copy ?? null);
}

function shown(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value.slice(0, 60));
  if (typeof value === "function" || typeof value === "bigint") return `a ${typeof value}`;
  if (typeof value !== "object" || value === null) return String(value);
  if (Array.isArray(value)) return "an array";
  if (Object.prototype.toString.call(value) === "[object Date]") return `the date ${String(Number(value))}`;
  if (isPlain(value)) return "an object";
  return value.constructor === Object ? "an object with a prototype" : `an instance of ${value.constructor.name}`;
}

/** The engine reads strings as UTF-8. */
const isText = (value: unknown): value is string => typeof value === "string" && value.isWellFormed();

function time(value: unknown): Date | Mismatch {
  const date = isText(value) ? new Date(host.parseTime(value) ?? NaN) : value;
  const isTime = date instanceof Date && date.getTime() >= TIMES_MS[0] && date.getTime() <= TIMES_MS[1];
  return isTime ? date : new Mismatch("a time such as 2030-01-31T12:00:00Z", value);
}

/** By format, or else by type. */
const SCALARS: Record<string, Check> = {
  boolean: (value) => (typeof value === "boolean" ? value : new Mismatch("true or false", value)),
  string: (value) =>
    isText(value) ? value : new Mismatch(typeof value === "string" ? "whole characters" : "a string", value),
  uuid: (value) => (isText(value) ? host.parseUuid(value) : undefined) ?? new Mismatch("a UUID", value),
  "date-time": time,
  double: (value) => (Number.isFinite(value) ? value : new Mismatch("a finite number", value)),
  int64: (value) => (Number.isSafeInteger(value) ? value : new Mismatch("a whole number below 2^53", value)),
  uint32: (value) =>
    typeof value === "number" && value >>> 0 === value
      ? value
      : new Mismatch("a whole number from 0 to 4294967295", value),
};

/** Whether its own members are all that it holds. */
function isPlain(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === Object.prototype || prototype === null;
}

/** An instance of the author's class counts. One of the language's, such as a `Map` or an array, does not. */
function isObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  return isPlain(value) || Object.prototype.toString.call(value) === "[object Object]";
}

/** Of several alternatives that fit, the one that drops the least counts. */
function union(alternatives: Check[]): Check {
  const size = (copy: unknown): number => JSON.stringify(copy ?? null).length;
  return (value) => {
    const outcomes = alternatives.map((check) => check(value));
    const copies = outcomes.filter((outcome) => !(outcome instanceof Mismatch));
    if (copies.length > 0) return copies.reduce((best, copy) => (size(copy) > size(best) ? copy : best));
    const nearest = (outcomes as Mismatch[]).reduce((best, other) =>
      other.path.length > best.path.length ? other : best,
    );
    const expected = (outcomes as Mismatch[]).filter(({ path }) => path === nearest.path).map((one) => one.expected);
    return new Mismatch([...new Set(expected)].join(" or "), nearest.found, nearest.path);
  };
}

/** Makes the checks of one description. */
export class Checks {
  private readonly named = new Map<string, Check>();

  /** Allows what JSON can hold, and dates. */
  readonly any: Check = (value) => {
    if (value === undefined || value === null || typeof value === "boolean") return value;
    if (isText(value) || Number.isFinite(value)) return value;
    if (value instanceof Date) return time(value);
    if (Array.isArray(value)) return this.anyArray(value);
    return isObject(value) ? this.anyObject(value) : new Mismatch("a value that JSON can hold", value);
  };
  private readonly anyArray: Check = this.array({});
  private readonly anyObject: Check = this.object({ additionalProperties: true });

  constructor(definitions: Record<string, Schema>) {
    for (const [name, schema] of Object.entries(definitions)) this.named.set(`#/$defs/${name}`, this.of(schema));
  }

  of(schema: Schema): Check {
    if (schema === true) return this.any;
    const isNull = (other: Schema): boolean => other !== true && other.type === "null";
    const types = [schema.type ?? []].flat();
    const alternatives = schema.anyOf;
    const present = schema.oneOf
      ? this.tagged(schema.oneOf as Keywords[])
      : alternatives
        ? this.anyOf(alternatives.filter((other) => !isNull(other)))
        : this.single(schema, types[0]);
    if (!types.includes("null") && !alternatives?.some(isNull)) return present;
    const mode = schema.$undefined;
    const absent = mode === "only" ? undefined : null;
    return (value) => (value !== null && value !== undefined ? present(value) : mode === "also" ? value : absent);
  }

  /** Objects that one member tells apart. */
  private tagged(alternatives: Keywords[]): Check {
    const tag = tagOf(alternatives) ?? "";
    const checks = new Map(alternatives.map((schema) => [constantOf(schema, tag), this.of(schema)]));
    const expected = [...checks.keys()].map((value) => JSON.stringify(value)).join(" or ");
    return (value) => {
      if (!isObject(value)) return new Mismatch("an object", value);
      return checks.get(value[tag])?.(value) ?? new Mismatch(expected, value[tag]).within(tag);
    };
  }

  private anyOf(alternatives: Schema[]): Check {
    const checks = alternatives.map((schema) => this.of(schema));
    return checks.length === 1 && checks[0] ? checks[0] : union(checks);
  }

  private single(schema: Keywords, type: string | undefined): Check {
    const { $ref } = schema;
    const values = schema.enum ?? ("const" in schema ? [schema.const] : undefined);
    if ($ref) return (value) => this.named.get($ref)?.(value);
    if (values) {
      const expected = values.map((value) => JSON.stringify(value)).join(" or ");
      return (value) => (values.includes(value) ? value : new Mismatch(expected, value));
    }
    if (type === "array") return this.array(schema);
    if (type === "object") return this.object(schema);
    return SCALARS[schema.format ?? type ?? ""] ?? ((value) => new Mismatch("nothing", value));
  }

  private array({ items, prefixItems }: Keywords): Check {
    const [fixed, other] = [prefixItems?.map((schema) => this.of(schema)), this.of(items ?? true)];
    const expected = fixed ? `an array of ${String(fixed.length)}` : "an array";
    return (value) => {
      if (!Array.isArray(value) || (fixed && fixed.length !== value.length)) return new Mismatch(expected, value);
      const copy = [];
      for (let place = 0; place < value.length; place++) {
        const item = (fixed?.[place] ?? other)(value[place]);
        if (item instanceof Mismatch) return item.within(place);
        copy.push(item);
      }
      return copy;
    };
  }

  private object({ properties = {}, additionalProperties }: Keywords): Check {
    const declared = Object.keys(properties);
    const checks = Object.values(properties).map((schema) => this.of(schema));
    const other = additionalProperties && this.of(additionalProperties);
    return (value) => {
      if (!isObject(value)) return new Mismatch("an object", value);
      if (declared.length === 0 && !isPlain(value)) return new Mismatch("a plain object", value);
      const names = other ? [...new Set([...declared, ...Object.keys(value)])] : declared;
      const copy: Record<string, unknown> = {};
      for (let place = 0; place < names.length; place++) {
        const name = names[place] as string;
        const member = (checks[place] ?? other)?.(Object.hasOwn(value, name) ? value[name] : undefined);
        if (member instanceof Mismatch) return member.within(name);
        // An assignment to this name would set the prototype.
        if (name === "__proto__")
          Object.defineProperty(copy, name, { value: member, enumerable: true, writable: true, configurable: true });
        else if (member !== undefined) copy[name] = member;
      }
      return copy;
    };
  }
}
