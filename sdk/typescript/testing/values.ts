/** Converts the values of a test to JSON and back, by the schemas of a module's interface. */

import { randomUUID } from "node:crypto";

import type { Keywords, MethodDescription, Schema } from "../src/description.js";

type Definitions = Record<string, Schema>;

/** Precedes the digits of a `bigint` while it passes through `JSON` as a string. */
const BIG = `${randomUUID()}:`;

/** Parses JSON. An integer that a number would round becomes a `bigint`. */
export function parse(json: string): unknown {
  const marked = json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[-\d][-+.\deE]*/g, (token) =>
    /^-?\d{16,}$/.test(token) && String(Number(token)) !== token ? `"${BIG}${token}"` : token,
  );
  return JSON.parse(marked, (_, value: unknown) =>
    typeof value === "string" && value.startsWith(BIG) ? BigInt(value.slice(BIG.length)) : value,
  );
}

/** The JSON object with a call's arguments. It refuses values that `JSON.stringify` would replace silently. */
export function encodeArguments(method: MethodDescription, values: unknown[]): string {
  if (values.length > method.arguments.length)
    throw new TypeError(`${method.name} takes ${method.arguments.length} arguments, and got ${values.length}`);
  const named = Object.fromEntries(method.arguments.map(({ name }, place) => [name, values[place]]));
  const json = JSON.stringify(named, function (this: Record<string, unknown>, name, value: unknown) {
    const given = this[name];
    if (typeof given === "bigint") return `${BIG}${given}`;
    const kind = Object.prototype.toString.call(given).slice("[object ".length, -1);
    const isNumeric = kind === "Number" || kind === "Date";
    if (isNumeric ? Number.isFinite(Number(given)) : /^(Object|Array|String|Boolean|Null|Undefined)$/.test(kind))
      return value;
    throw new TypeError(`${method.name}: JSON cannot hold ${isNumeric ? String(given) : `a ${kind}`}, at "${name}"`);
  });
  return json.replace(new RegExp(`"${BIG}(-?\\d+)"`, "g"), "$1");
}

/** Turns the times in parsed JSON into `Date`s. The value has one of the `schemas`. */
export function revive(value: unknown, schemas: (Schema | null | undefined)[], definitions: Definitions): unknown {
  const cases = schemas.flatMap((schema) => alternatives(schema, definitions));
  const within = (member: unknown, parents: Keywords[], pick: (parent: Keywords) => Schema | undefined): unknown =>
    revive(member, parents.map(pick), definitions);
  if (typeof value === "string") {
    const isTime = cases.some(({ format }) => format === "date-time") && /^\d{4}-\d\d-\d\dT/.test(value);
    return isTime ? new Date(value) : value;
  }
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value))
    return value.map((item, place) => within(item, cases, (one) => one.prefixItems?.[place] ?? one.items));
  const fitting = cases.filter((one) => fits(value as Record<string, unknown>, one));
  const members = Object.entries(value).map(([name, member]) => [
    name,
    within(member, fitting, ({ properties = {}, additionalProperties }) =>
      Object.hasOwn(properties, name) ? properties[name] : additionalProperties,
    ),
  ]);
  return Object.fromEntries(members);
}

function alternatives(schema: Schema | null | undefined, definitions: Definitions): Keywords[] {
  if (!schema || schema === true) return [];
  if (schema.$ref) return alternatives(definitions[schema.$ref.replace("#/$defs/", "")], definitions);
  return (schema.oneOf ?? schema.anyOf)?.flatMap((one) => alternatives(one, definitions)) ?? [schema];
}

/** Whether an object has the required members and the tags of an alternative. */
function fits(object: Record<string, unknown>, { required = [], properties = {} }: Keywords): boolean {
  return required.every((name) => {
    const member = properties[name] as Keywords | undefined;
    const tags = member?.const === undefined ? member?.enum : [member.const];
    return tags ? tags.includes(object[name]) : Object.hasOwn(object, name);
  });
}
