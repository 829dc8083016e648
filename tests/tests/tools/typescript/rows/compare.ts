/** Compares the engine's plans with the library's checks, on random types, values and texts. */

import { Checks, checked, checkedJson, plannedJson, plannedValue, wrongType } from "../target/sdk/src/checks.js";
import type { Keywords, Schema } from "../target/sdk/src/description.js";
import { parse } from "../target/sdk/src/json.js";

type Sample = [schema: Schema, make: () => unknown];

const below = (limit: number): number => Math.floor(Math.random() * limit);
const pick = <T>(all: readonly T[]): T => all[below(all.length)] as T;
const some = <T>(make: () => T): T[] => Array.from({ length: below(4) }, make);

const UUID = "0a1b2c3d-0000-4000-8000-00000000000f";
const NAMES = ["a", "b", "7", "é", 'q"', "constructor", "length"];
const text = (): string =>
  some(() => pick(["x", "plain text", '"', "\\", "\n", "\0", "\x7f", "é", "€", "😀", ","])).join("");
const double = (): number => pick([-0, 1e21, 1e-7, 5e-324, below(1e6) / 100, -Math.random(), Math.random() * 1e15]);
const time = (): Date =>
  new Date(pick([below(315_569_520e6) - 62_167_219_200_000, Date.UTC(100 + below(9900), pick([0, 2])) - below(2)]));

const SCALARS: [Keywords, () => unknown][] = [
  [{ type: "boolean" }, () => below(2) === 0],
  [{ type: "string" }, text],
  [{ type: "number", format: "double" }, double],
  [{ type: "integer", format: "int64" }, () => pick([0, -1, 2 ** 53 - 1, -below(2 ** 53)])],
  [{ type: "integer", format: "uint32" }, () => pick([0, 2 ** 32 - 1])],
  [{ type: "string", format: "uuid" }, () => UUID],
  [{ type: "string", format: "date-time" }, time],
  [{ type: "string", enum: ["on", "only"] }, () => pick(["on", "only"])],
  [{ type: "integer", const: 1 }, () => 1],
];

const ODD_VALUES: unknown[] = [
  ...[undefined, null, NaN, Infinity, 0.5, -1, 10, 2 ** 32, 2 ** 53, 2n ** 64n, "\ud83d", "2030-01-01T00:00:00Z", "on"],
  ...[UUID.toUpperCase(), new Date(NaN), new Date(3e14), new Map(), [], new Array(2), {}, Object(1), text, Math],
  ...[Object.create({ a: 1 }), Object.create(null), new Proxy({}, {}), JSON.parse('{"__proto__":1}'), { "\ud83d": 1 }],
];
const ODD_TEXTS = [
  ...[" ", "", "0", "9", "-", ".", "e1", ",", "null", "\\ud83d", "\\u0061", "\t", "]", "}", "12345678901234567"],
  ...['"a":null,', '"other":[{}],', '"__proto__":{},', '"kind":2,'],
];

function object(members: [string, Sample][]): Sample {
  const properties = Object.fromEntries(members.map(([name, [schema]]) => [name, schema]));
  const make = () => (below(2) ? members : members.toReversed()).map(([name, [, member]]) => [name, member()]);
  return [{ type: "object", properties }, () => Object.fromEntries(make())];
}

function sample(depth: number): Sample {
  const [schema, make] = depth === 0 ? pick(SCALARS) : composite(sample(below(depth)), sample(below(depth)));
  return [schema, () => (below(20) === 0 ? pick(ODD_VALUES) : make())];
}

function composite(one: Sample, other: Sample): Sample {
  const [schema, make] = one;
  const union = (keyword: string, all: Sample[]): Sample => [
    { [keyword]: all.map(([part]) => part) },
    () => pick(all)[1](),
  ];
  const variant = (kind: number, member: Sample): Sample =>
    object([
      ["a", member],
      ["kind", [{ type: "integer", const: kind }, () => kind]],
    ]);
  return pick<() => Sample>([
    () => [true, make],
    () => [{ type: "array", items: schema }, () => some(make)],
    () => [{ type: "array", prefixItems: [schema, other[0]] }, () => [make(), other[1]()]],
    () => [
      { type: "object", additionalProperties: schema },
      () => Object.fromEntries(some(() => [pick(NAMES), make()])),
    ],
    () => [
      { anyOf: [schema, { type: "null" }], $undefined: pick(["only", "also", undefined] as const) },
      () => pick([make(), null, undefined]),
    ],
    () =>
      object([
        [pick(NAMES), one],
        ["c", other],
      ]),
    () => union("anyOf", [one, other]),
    () => union("oneOf", [variant(1, one), variant(2, other)]),
  ])();
}

/** Unlike JSON, it shows dates, `undefined` and negative zero. */
function shown(value: unknown): string {
  if (value instanceof Date) return `date ${value.getTime()}`;
  if (typeof value !== "object" || !value) return `${typeof value} ${Object.is(value, -0) ? "-0" : String(value)}`;
  return `${Array.isArray(value)}(${Object.entries(value)
    .map(([name, member]) => `${name}: ${shown(member)}`)
    .join()})`;
}

function damaged(json: string): string {
  const place = pick([below(json.length + 1), json.indexOf("{") + 1, json.lastIndexOf(",") + 1]);
  return json.slice(0, place) + pick(ODD_TEXTS) + json.slice(place + below(2));
}

const checks = new Checks({});

/** Throws at a difference. Gives the number of cases in which a plan did not give up. */
export function compare(types: number): number {
  let planned = 0;
  for (let count = 0; count < types; count++) {
    const [schema, make] = sample(below(4));
    const check = checks.of(schema);
    const expect = (
      input: string,
      found: unknown,
      reference: (refuse: (problem: string) => never) => unknown,
    ): void => {
      if (found === undefined) return;
      const expected = shown(reference(wrongType(input)));
      if (shown(found) !== expected)
        throw new Error(`${input} as ${JSON.stringify(schema)}: ${shown(found)}, not ${expected}`);
      planned++;
    };
    for (const value of [make(), make(), make()]) {
      const json = JSON.stringify(value ?? null, (_, part) => (typeof part === "bigint" ? 0 : part)) ?? "";
      expect(json, plannedJson(check, value), (refuse) => checkedJson(check, value, refuse));
      for (const input of [json, damaged(json), damaged(json)])
        expect(input, plannedValue(check, input), (refuse) => checked(check, parse(input), refuse));
    }
  }
  return planned;
}
