/** The methods of a keyspace's objects, from its OpenAPI description. That comes from an upload, so depths are bounded. */

import { member } from "../lib/json";

const DEPTH = 4;
/** A struct with more members gets no fields of its own, and its type is cut short. */
const MEMBERS = 16;

interface Schema {
  $ref?: string;
  type?: string | string[];
  format?: string;
  description?: string;
  enum?: unknown[];
  const?: unknown;
  anyOf?: Schema[];
  oneOf?: Schema[];
  items?: Schema;
  properties?: Record<string, Schema>;
  additionalProperties?: unknown;
  required?: string[];
}

type Schemas = Record<string, Schema>;

export interface Description {
  info: { title: string; description: string };
  /** The added types. */
  tags?: { name: string; description: string }[];
  paths: Record<string, { get?: unknown; post?: Post }>;
  components: { schemas: Schemas };
}

interface Post {
  operationId: string;
  tags?: string[];
  description: string;
  /** Every method has one, and the routes that retry runs have none. */
  requestBody?: { content: { "application/json": { schema: Schema } } };
}

export interface Argument {
  /** Its name in JSON. */
  key: string;
  /** The same, after those of the structs around it. */
  name: string;
  /** A required struct has a field for each of these, and none of its own. */
  members: Argument[];
  isRequired: boolean;
  /** The JSON that an empty field can stand for, besides leaving the argument out. */
  blanks: string[];
  /** `json` stands for all that has no field of its own. */
  kind: "string" | "integer" | "number" | "choice" | "json";
  /** Its type, for people. */
  type: string;
  /** The JSON of each value of a choice. */
  choices: string[];
  example: string;
}

export interface Method {
  name: string;
  description: string;
  isQuery: boolean;
  arguments: Argument[];
}

/** `type` is empty for the main type. */
export function methodsOf({ paths, components }: Description, type: string): Method[] {
  return Object.values(paths).flatMap(({ get, post }) => {
    if (!post?.requestBody || (post.tags?.[0] ?? "") !== type) return [];
    const all = membersOf(post.requestBody.content["application/json"].schema, [], components.schemas);
    return { name: post.operationId, description: post.description, isQuery: Boolean(get), arguments: all };
  });
}

/** Follows references, and drops the null of an optional value. */
function resolved(schema: Schema, schemas: Schemas, depth = DEPTH): Schema {
  const cases = (schema.anyOf ?? schema.oneOf)?.filter((one) => one.type !== "null");
  const inner = schema.$ref
    ? member(schemas, schema.$ref.split("/").at(-1)!)
    : cases?.length === 1
      ? cases[0]
      : undefined;
  if (inner) return depth ? resolved(inner, schemas, depth - 1) : {};
  const types = [schema.type ?? []].flat().filter((type) => type !== "null");
  return { ...schema, oneOf: cases, type: types.length === 1 ? types[0] : undefined };
}

function choicesOf(schema: Schema): unknown[] {
  if (schema.type === "boolean") return [true, false];
  const cases = (schema.oneOf ?? [schema]).map(
    (one) => one.enum ?? (one.const === undefined ? undefined : [one.const]),
  );
  return cases.every((values) => values !== undefined) ? cases.flat() : [];
}

function exampleOf(given: Schema, schemas: Schemas, depth = DEPTH): unknown {
  const schema = resolved(given, schemas);
  const inner = (one: Schema): unknown => (depth ? exampleOf(one, schemas, depth - 1) : null);
  const [choice] = choicesOf(schema);
  if (choice !== undefined) return choice;
  if (schema.oneOf?.[0]) return inner(schema.oneOf[0]);
  if (schema.type === "array") return schema.items ? [inner(schema.items)] : [];
  if (schema.type === "object") {
    return Object.fromEntries(
      Object.entries(schema.properties ?? {})
        .slice(0, 8)
        .map(([name, one]) => [name, inner(one)]),
    );
  }
  return schema.type === "string" ? "" : schema.type ? 0 : null;
}

/** A type in the notation of TypeScript. */
function typeOf(given: Schema, schemas: Schemas, budget = { types: 60 }, within: string[] = []): string {
  const name = given.$ref?.split("/").at(-1);
  if (budget.types-- <= 0 || (name && within.includes(name))) return name ?? "…";
  const schema = resolved(given, schemas);
  const inner = (one: Schema): string => typeOf(one, schemas, budget, name ? [...within, name] : within);
  const cut = <T>(all: T[], text: (one: T) => string): string[] =>
    all.slice(0, MEMBERS + 1).map((one, place) => (place < MEMBERS ? text(one) : "…"));
  const choices = choicesOf(schema);
  if (choices.length) return cut(choices, (choice) => JSON.stringify(choice)).join(" | ");
  if (schema.oneOf) return cut(schema.oneOf, inner).join(" | ");
  if (schema.items) return `Array<${inner(schema.items)}>`;
  if (!schema.properties) return String(schema.format ?? schema.type ?? "any");
  const mark = (key: string): string => (schema.required?.includes(key) ? "" : "?");
  return `{ ${cut(Object.entries(schema.properties), ([key, one]) => `${key}${mark(key)}: ${inner(one)}`).join(", ")} }`;
}

function membersOf({ properties = {}, required = [] }: Schema, path: string[], schemas: Schemas): Argument[] {
  const keys = [...new Set([...required, ...Object.keys(properties)])];
  if (path.length && keys.length > MEMBERS) return [];
  return keys.map((key) => argumentOf([...path, key], required.includes(key), member(properties, key) ?? {}, schemas));
}

/** The arguments and members that have a field. */
export const fieldsOf = (all: Argument[]): Argument[] =>
  all.flatMap((one) => (one.members.length ? fieldsOf(one.members) : one));

function argumentOf(path: string[], isRequired: boolean, given: Schema, schemas: Schemas): Argument {
  const schema = resolved(given, schemas);
  // Fields could not say null, another case, or further members.
  const isStruct =
    !(given.anyOf ?? given.oneOf ?? schema.oneOf) && !Array.isArray(given.type) && !schema.additionalProperties;
  const members = isRequired && isStruct && path.length <= 2 ? membersOf(schema, path, schemas) : [];
  const choices = choicesOf(schema).map((choice) => JSON.stringify(choice));
  const simple = (["string", "integer", "number"] as const).find((type) => type === schema.type);
  const kind = choices.length ? "choice" : (simple ?? "json");
  const type = kind === "json" ? `JSON: ${typeOf(given, schemas)}` : String(schema.format ?? schema.type ?? "choice");
  const example = kind === "json" ? JSON.stringify(exampleOf(given, schemas)).slice(0, 1000) : "";
  const blanks = isRequired ? [] : kind === "string" ? ["null", '""'] : ["null"];
  return { key: path.at(-1)!, name: path.join("."), members, isRequired, blanks, kind, type, choices, example };
}

/** The JSON of a call. Numbers are passed as they were typed, so that none is rounded. */
export function bodyOf(all: Argument[], typed: Map<string, string>, blanks: Map<string, string>): string {
  const parts = all.flatMap(({ key, name, members, kind, isRequired }) => {
    if (members.length) return `${JSON.stringify(key)}:${bodyOf(members, typed, blanks)}`;
    const text = typed.get(name) ?? "";
    const blank = blanks.get(name);
    if (!isRequired && text === "") return blank ? `${JSON.stringify(key)}:${blank}` : [];
    return `${JSON.stringify(key)}:${kind === "string" ? JSON.stringify(text) : checked(name, kind, text.trim())}`;
  });
  return `{${parts.join()}}`;
}

function checked(name: string, kind: Argument["kind"], text: string): string {
  const wanted = {
    integer: "a whole number",
    number: "a number",
    choice: "one of its choices",
    json: "JSON",
    string: "",
  }[kind];
  try {
    const isNumber = typeof JSON.parse(text) === "number";
    if (kind === "integer" ? /^-?\d+$/.test(text) : kind !== "number" || isNumber) return text;
  } catch (error) {
    if (kind === "json") throw new Error(`${name} has to be JSON: ${(error as Error).message}`, { cause: error });
  }
  throw new Error(`${name} has to be ${wanted}`);
}
