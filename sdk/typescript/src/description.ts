/** What the builder reads from the author's types, for the interface and for the checks at run time. */

/** The JSON Schema that the builder writes. `true` allows any value. */
export type Schema = true | Keywords;

export interface Keywords {
  description?: string;
  $ref?: string;
  type?: string | string[];
  format?: string;
  minimum?: number;
  const?: unknown;
  enum?: unknown[];
  anyOf?: Schema[];
  oneOf?: Schema[];
  items?: Schema;
  prefixItems?: Schema[];
  minItems?: number;
  maxItems?: number;
  properties?: Record<string, Schema>;
  required?: string[];
  additionalProperties?: Schema;
  /** The type has `undefined`, in place of `null` or beside it. The interface leaves this out. */
  $undefined?: "only" | "also";
  /** For stubs: a value that is left out means something other than `null`. */
  "x-raftkv-null-differs"?: true;
  /** For stubs: a `number` holds the integer exactly. */
  "x-raftkv-safe-integer"?: true;
  /** For a switch: the members of enums among its values, or among its keys. */
  "x-raftkv-names"?: Record<string, string | number>;
  /** For a switch: one of those has its number from its place. */
  "x-raftkv-counted"?: true;
}

/** Clients cannot call a method of the kind "timer", which handlers, callbacks and webhooks have too. */
export type Kind = "query" | "command" | "timer";

/** How a callback reads an answer. A schema stands for JSON. */
export type Answer = Schema | "ignored" | "bytes" | "kv" | "response";

export interface MethodDescription {
  name: string;
  kind: Kind;
  timer: boolean;
  /** The plugin's messages call it. */
  message?: true;
  /** It takes an outcome before its `arguments`. */
  callback?: true;
  /** End users may call it. */
  web?: true;
  /** Only a webhook calls it, with its request in place of arguments. */
  webhook?: true;
  /** That of a callback. The interface leaves this out. */
  $answer?: Answer;
  description: string;
  arguments: { name: string; schema: Schema; required: boolean }[];
  result: Schema;
  errors: { name: string; status: number; description: string }[];
  /** Whether its first parameter is the context. The interface leaves this out. */
  $context: boolean;
}

export type WorkflowDescription = Pick<MethodDescription, "name" | "description" | "arguments" | "result"> & {
  /** The names of the author's errors that it makes. The interface leaves this out. */
  $errorNames: string[];
};

/** The names that an added type can have, as in the Rust SDK. */
export const TYPE_NAME = /^[A-Z]\w{0,63}$/;

/** An index of a table. The whole value is the member without a name. */
export interface IndexDescription {
  name: string;
  members: { name: string; time: boolean; reversed: boolean }[];
}

export interface TypeDescription {
  name: string;
  description: string;
  methods: MethodDescription[];
  fields: Record<string, Schema>;
  tables: Record<string, { key: Schema; namedKey?: Schema; value: Schema; indexes?: IndexDescription[] }>;
  events: Schema | null;
  workflows?: WorkflowDescription[];
  /** The types that `cx.signal` accepts. The interface leaves this out. */
  $signals?: [name: string, schema: Schema][];
  /** The types that its workflows read from signals: `false` if they take no value. */
  signals?: Record<string, Schema | false>;
}

/** A plugin, with its main type at the top. */
export interface Description extends TypeDescription {
  /** The added types, if it has any. */
  types?: TypeDescription[];
  $defs: Record<string, Schema>;
  /** Whether the module imports `caller`. The interface leaves this out. */
  $caller: boolean;
  /** The same for `send` and `origin`. */
  $messages?: true;
  /** Whether the bundle needs these parts of the library. The interface leaves them out. */
  $workflows?: true;
  $visitors?: true;
  /** The destinations that the source names literally. */
  endpoints?: string[];
  keyspaces?: string[];
}

/** The name by which callers know a class of errors. */
export function errorName(className: string): string {
  return className
    .replace(/^_+/, "")
    .replace(/(?<=[a-z0-9])(?=[A-Z])/g, "_")
    .toLowerCase();
}

/** The only value of an object's member, if it has but one. */
export function constantOf(object: Keywords, member: string): unknown {
  return (object.properties?.[member] as Keywords | undefined)?.const;
}

/** The member that has another constant in each alternative. */
export function tagOf(alternatives: Keywords[]): string | undefined {
  const constants = (name: string): unknown[] => alternatives.map((one) => constantOf(one, name));
  const isTag = (name: string): boolean => new Set([...constants(name), undefined]).size === alternatives.length + 1;
  return Object.keys(alternatives[0]?.properties ?? {}).find(isTag);
}

/** The types of a table's key, or of its elements, as the engine names them. */
export function keyParts(key: Schema): (string | undefined)[] {
  if (key === true) return [undefined];
  const type = key.format ?? key.type;
  return key.prefixItems?.flatMap(keyParts) ?? [typeof type === "string" ? type : undefined];
}

/** Places in the bundle, in order, from each of which on the code stems from one line of one file. */
export interface Lines {
  files: string[];
  /** The bundle's line and column, the file, and its line: 0 in a package. This library has no file. */
  marks: [line: number, column: number, file: number, sourceLine: number][];
}
