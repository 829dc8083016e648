/** Describes types to the engine, which reads and writes their usual values as the checks would. */

import { type Keywords, type Schema, constantOf, tagOf } from "./description.js";
import { host } from "./host.js";
import { keepShapes } from "./warm.js";

/** `codec/plan.rs` in the engine reads this. */
export type Plan = [kind: string, ...parts: unknown[]];

const serializers = (): unknown[] =>
  [Date, Array, Object].flatMap(({ prototype }) =>
    ["toJSON", "toISOString"].map((name): unknown => Reflect.get(prototype, name)),
  );
/** From before the author's modules, which may replace them. */
const SERIALIZERS = serializers();

const isNull = (schema: Schema): boolean => schema !== true && schema.type === "null";
const nameOf = (reference: string): string => reference.slice("#/$defs/".length);

export class Plans {
  private readonly isStandard = serializers().every((found, place) => found === SERIALIZERS[place]);

  /** `checked` gives the plan that leaves only one part of a value to its check. */
  constructor(
    private readonly definitions: Record<string, Schema>,
    private readonly checked: (schema: Schema) => Plan,
  ) {
    Object.values(definitions).forEach((schema, place) => host.define(place, this.of(schema)));
  }

  /** The engine's number for a type. */
  register(schema: Schema): number {
    return host.plan(this.isStandard ? this.of(schema) : ["unplanned"]);
  }

  private of(schema: Schema): Plan {
    if (schema === true) return ["any"];
    const { oneOf, anyOf, $undefined } = schema;
    const types = [schema.type ?? []].flat();
    const present = oneOf
      ? this.tagged(oneOf as Keywords[])
      : anyOf
        ? this.either(anyOf.filter((one) => !isNull(one)) as Keywords[])
        : this.single(schema, types[0]);
    if (!types.includes("null") && !anyOf?.some(isNull)) return present;
    return ["optional", present, $undefined ? undefined : null, $undefined === "only" ? undefined : null];
  }

  private tagged(alternatives: Keywords[]): Plan {
    const tag = tagOf(alternatives) ?? "";
    return ["tagged", tag, alternatives.map((one) => [constantOf(one, tag), this.of(one)])];
  }

  /** The engine takes the first alternative that fits, so no other may give a different copy. */
  private either(alternatives: Keywords[]): Plan {
    const plans = alternatives.map((one) => this.of(one));
    if (plans.length === 1) return plans[0] as Plan;
    const isClear = ({ type, format }: Keywords): boolean => {
      const converts = type === "object" || type === "array" || (type === "string" && format !== undefined);
      return typeof type === "string" && !(converts && alternatives.filter((one) => one.type === type).length > 1);
    };
    return alternatives.every(isClear) ? ["either", plans] : this.checked({ anyOf: alternatives });
  }

  private single(schema: Keywords, type: string | undefined): Plan {
    const { $ref, items = true, prefixItems } = schema;
    const values = schema.enum ?? ("const" in schema ? [schema.const] : undefined);
    if ($ref) return ["defined", Object.keys(this.definitions).indexOf(nameOf($ref))];
    if (values) return ["constants", values.map((value) => [value, JSON.stringify(value)])];
    if (prefixItems) return ["tuple", prefixItems.map((one) => this.of(one))];
    if (type === "array") return ["array", this.of(items)];
    return type === "object" ? this.object(schema) : [schema.format ?? type ?? ""];
  }

  private object(schema: Keywords): Plan {
    const { properties = {}, additionalProperties } = schema;
    const names = Object.keys(properties);
    if (names.length === 0)
      return additionalProperties ? ["record", this.of(additionalProperties)] : this.checked(schema);
    if (additionalProperties || names.includes("__proto__")) return this.checked(schema);
    keepShapes(Object.prototype, names);
    const members = Object.entries(properties);
    return ["object", members.map(([name, member]) => [name, `${JSON.stringify(name)}:`, this.of(member)])];
  }
}
