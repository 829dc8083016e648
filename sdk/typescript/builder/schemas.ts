/** TypeScript types as JSON Schema, in the forms that a Rust plugin's types get. */

import ts from "typescript";

import { type Keywords, type Schema, tagOf } from "../src/description.js";
import { keyTypeOf, namesOf } from "./enums.js";
import { type Project, fault } from "./project.js";

const { TypeFlags } = ts;
const MAX_DEPTH = 40;
const ABSENT = TypeFlags.Null | TypeFlags.Undefined | TypeFlags.Void;
const FORMATS: Record<string, Keywords> = {
  int64: { type: "integer", format: "int64", "x-raftkv-safe-integer": true },
  uint32: { type: "integer", format: "uint32", minimum: 0 },
  uuid: { type: "string", format: "uuid" },
};
const REMEDIES: Record<string, string> = {
  Map: "use a `Table` as a field, or a `Record` if callers do not choose the keys",
  Set: "use an array, or a `Table` as a field",
  Promise: "a method cannot be async: start a workflow with `cx.start`",
  Table: "a `Table` must be a field by itself",
  Uint8Array: "use a string, such as base64",
  Cx: "the context is a method's first parameter",
  Workflow: "it is the first parameter of a `static async` method",
  WebhookRequest: "write `/** @webhook */` above the method, or mark a helper `private`",
  HttpResponse: "use its `status`, `text()` or `json()`",
  QueryCx: "the context is a method's first parameter",
};

/** The schemas of one plugin. */
export class Schemas {
  readonly definitions: Record<string, Schema> = {};
  private readonly names = new Map<ts.Type, string>();
  /** The types whose schemas are being made. */
  private readonly open: ts.Type[] = [];
  private readonly checker: ts.TypeChecker;

  constructor(private readonly project: Project) {
    this.checker = project.checker;
  }

  /** `place` is blamed for a type that JSON cannot hold. */
  of(type: ts.Type, place: ts.Node, isOptional = false): Schema {
    if (type.flags & (TypeFlags.Any | TypeFlags.Unknown)) return true;
    const parts = type.isUnion() ? type.types : [type];
    const hasNull = parts.some((part) => part.flags & TypeFlags.Null);
    const hasUndefined = isOptional || parts.some((part) => part.flags & (TypeFlags.Undefined | TypeFlags.Void));
    const present = parts.filter((part) => !(part.flags & (ABSENT | TypeFlags.Never)));
    const absence: Keywords = hasUndefined ? { $undefined: hasNull ? "also" : "only" } : {};
    if (hasUndefined && hasNull) absence["x-raftkv-null-differs"] = true;
    if (present.length === 0) return { type: "null", ...absence };
    if (!hasNull && !hasUndefined) return this.named(type, place);
    const schema = this.named(this.checker.getNonNullableType(type), place);
    const isPlain = typeof schema.type === "string" && !schema.enum && !("const" in schema);
    return isPlain
      ? { ...schema, type: [schema.type as string, "null"], ...absence }
      : { anyOf: [...(schema.anyOf ?? [schema]), { type: "null" }], ...absence };
  }

  /** The same without references, for a table's key. */
  inline(type: ts.Type, place: ts.Node): Keywords {
    if (!this.checker.isTupleType(type)) return this.unnamed(type, place);
    return tuple(this.checker.getTypeArguments(type as ts.TypeReference).map((part) => this.unnamed(part, place)));
  }

  /** A type that the author has named, or that contains itself, gets a definition. */
  private named(type: ts.Type, place: ts.Node): Keywords {
    const symbol = this.symbolOf(type);
    if (!this.names.has(type) && !this.open.includes(type)) {
      if (this.open.length > MAX_DEPTH) fault(place, "this type nests too deeply");
      if (symbol) this.name(type, symbol.name);
      this.open.push(type);
      let schema: Keywords;
      try {
        schema = this.unnamed(type, place);
      } finally {
        this.open.pop();
      }
      const description = this.project.about(symbol);
      const name = this.names.get(type);
      if (name === undefined) return schema;
      this.definitions[name] = description ? { description, ...schema } : schema;
    }
    return { $ref: `#/$defs/${this.names.get(type) ?? this.name(type, "Nested")}` };
  }

  private symbolOf(type: ts.Type): ts.Symbol | undefined {
    const symbol = type.aliasSymbol ?? type.getSymbol();
    const isNamed = ts.SymbolFlags.TypeAlias | ts.SymbolFlags.Interface | ts.SymbolFlags.Enum | ts.SymbolFlags.Class;
    const isOwn = symbol?.declarations?.every((node) => this.project.files().includes(node.getSourceFile()));
    const isScalar = type.isIntersection() && type.types.some((part) => !(part.flags & TypeFlags.Object));
    return symbol && symbol.flags & isNamed && isOwn && !isScalar ? symbol : undefined;
  }

  private name(type: ts.Type, wanted: string): string {
    const taken = new Set(this.names.values());
    let name = wanted;
    for (let number = 2; taken.has(name); number++) name = `${wanted}${String(number)}`;
    this.names.set(type, name);
    return name;
  }

  private unnamed(type: ts.Type, place: ts.Node): Keywords {
    if (type.flags & TypeFlags.Boolean) return { type: "boolean" };
    if (type.isUnion()) return this.union(type.types, place);
    if (type.isStringLiteral()) return { type: "string", const: type.value, ...namesOf(this.checker, [type]) };
    if (type.isNumberLiteral()) {
      const kind = Number.isInteger(type.value) ? "integer" : "number";
      return { type: kind, const: type.value, ...namesOf(this.checker, [type]) };
    }
    if (type.flags & TypeFlags.BooleanLiteral) return { type: "boolean", const: type === this.checker.getTrueType() };
    if (type.flags & TypeFlags.StringLike) return { type: "string" };
    if (type.flags & TypeFlags.NumberLike) return { type: "number", format: "double" };
    const scalar = type.isIntersection() ? type.types.find((part) => !(part.flags & TypeFlags.Object)) : undefined;
    if (scalar) return this.format(type) ?? this.unnamed(scalar, place);
    if (!(type.flags & (TypeFlags.Object | TypeFlags.Intersection))) this.refuse(type, place);
    if (type.getSymbol()?.name === "Date" && type.getProperty("getTime"))
      return { type: "string", format: "date-time" };
    const items = (): Schema[] =>
      this.checker.getTypeArguments(type as ts.TypeReference).map((item) => this.of(item, place));
    if (this.checker.isArrayType(type) || this.project.is(type, "CopiedArray"))
      return { type: "array", items: items()[0] ?? true };
    if (!this.checker.isTupleType(type)) return this.object(type, place);
    const { elementFlags } = (type as ts.TupleTypeReference).target;
    if (elementFlags.some((flags) => flags !== ts.ElementFlags.Required))
      this.refuse(type, place, "a tuple needs a fixed length");
    return tuple(items());
  }

  /** That of `Int`, `Uint32` or `Uuid`. */
  private format(type: ts.Type): Keywords | undefined {
    const mark = type.getProperty("raftkvFormat");
    const name = mark && this.checker.getNonNullableType(this.checker.getTypeOfSymbol(mark));
    return name?.isStringLiteral() ? FORMATS[name.value] : undefined;
  }

  private union(types: ts.Type[], place: ts.Node): Keywords {
    const strings = types.filter((type) => type.isStringLiteral());
    const values = strings.map((type) => type.value);
    const isBoolean = types.filter((type) => type.flags & TypeFlags.BooleanLiteral).length === 2;
    const others = types.filter(
      (type) => !type.isStringLiteral() && !(isBoolean && type.flags & TypeFlags.BooleanLiteral),
    );
    const alternatives: Keywords[] = [
      ...(strings.length > 0 ? [{ type: "string", enum: values, ...namesOf(this.checker, strings) }] : []),
      ...(isBoolean ? [{ type: "boolean" }] : []),
      ...others.map((type) => this.unnamed(type, place)),
    ];
    const isText = (one: Keywords): boolean => one.type === "string" && !one.format && !one.enum;
    if (alternatives.some(isText) && alternatives.some((one) => one.format === "date-time"))
      fault(place, "JSON cannot tell a Date from a string: use one of the two");
    if (alternatives.length === 1 && alternatives[0]) return alternatives[0];
    return tagOf(alternatives) === undefined ? { anyOf: alternatives } : { oneOf: alternatives };
  }

  private object(type: ts.Type, place: ts.Node): Keywords {
    const members = type.getProperties();
    if (type.getCallSignatures().length > 0) this.refuse(type, place, "make a function a method");
    if (members.some((member) => member.flags & (ts.SymbolFlags.Method | ts.SymbolFlags.Accessor)))
      this.refuse(type, place);
    const [properties, required]: [Record<string, Schema>, string[]] = [{}, []];
    for (const member of members) {
      // An object literal in a union gets the other literals' members as `name?: undefined`.
      const memberType = this.checker.getTypeOfSymbol(member);
      if (memberType.flags & TypeFlags.Undefined) continue;
      const schema = this.of(memberType, place, (member.flags & ts.SymbolFlags.Optional) !== 0);
      const description = this.project.about(member);
      properties[member.name] = description && schema !== true ? { description, ...schema } : schema;
      if (isRequired(schema)) required.push(member.name);
    }
    const others = type.getStringIndexType() ?? this.checker.getIndexInfosOfType(type)[0]?.type;
    return {
      type: "object",
      ...(members.length > 0 && { properties, required }),
      ...namesOf(this.checker, members.map(keyTypeOf)),
      ...((others ?? members.length === 0) && { additionalProperties: others ? this.of(others, place) : true }),
    };
  }

  private refuse(type: ts.Type, place: ts.Node, remedy?: string): never {
    const advice =
      remedy ??
      REMEDIES[type.getSymbol()?.name.replace(/^Readonly/, "") ?? ""] ??
      "use strings, numbers, booleans, dates, arrays and objects without methods";
    return fault(place, `${this.checker.typeToString(type)} cannot be stored or passed as JSON: ${advice}`);
  }
}

function tuple(prefixItems: Schema[]): Keywords {
  return { type: "array", prefixItems, minItems: prefixItems.length, maxItems: prefixItems.length };
}

/** Whether a value cannot be left out. */
export function isRequired(schema: Schema): boolean {
  return schema !== true && ![schema.type].flat().includes("null") && (schema.anyOf ?? []).every(isRequired);
}
