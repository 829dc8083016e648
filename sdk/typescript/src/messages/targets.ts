/** Messages to objects, and to the keys of other keyspaces. */

import { type Check, encode } from "../checks.js";
import { TYPE_NAME } from "../description.js";
import { type Draft, type Signature, encodeCall } from "./draft.js";
import { kvCommand } from "./kv.js";
import { type Data, data, mail, text } from "./natives.js";

/** An object type of this plugin, with the methods that messages can call. */
export interface TargetType {
  name: string;
  /** What precedes the name of a method or a workflow in a call. */
  prefix: string;
  /** A method that returns nothing has no `result`. */
  methods: Map<string, Signature & { isHandler: boolean; result: Check | undefined }>;
}

/** Writes the command for a method's call. */
type Encoder = (method: string, values: unknown[]) => Data;

export interface Target {
  keyspace: string | undefined;
  key: Data;
  encoder: Encoder;
  /** How a workflow reads its answers. */
  answers: TargetType | Check | "kv" | "bytes";
}

interface Unsent {
  draft: Draft;
  target: Target;
}

/** Logging a message or resolving a promise with it must not send it. */
export function isMethodName(name: string | symbol): name is string {
  return typeof name === "string" && name !== "toJSON" && name !== "then";
}

function sender({ draft, target: { keyspace, key, encoder } }: Unsent, method: string | symbol): unknown {
  if (!isMethodName(method)) return undefined;
  return (...values: unknown[]) => draft.send((options) => mail.post(keyspace, key, encoder(method, values), options));
}

const MESSAGE: ProxyHandler<Unsent> = {
  get(unsent, name) {
    const changed = (draft: Draft): unknown => new Proxy({ ...unsent, draft }, MESSAGE);
    if (name === "reply") return (method: unknown, ...values: unknown[]) => changed(unsent.draft.reply(method, values));
    if (name === "after") return (delay: number | Date) => changed(unsent.draft.after(delay));
    return name === "$methods" ? new Proxy(unsent, { get: sender }) : sender(unsent, name);
  },
};

export function message(draft: Draft, target: Target): unknown {
  return new Proxy({ draft, target }, MESSAGE);
}

export function unknownType(): never {
  throw new TypeError("`to` takes the default class, or one in the export `types`");
}

function unknownMethod(target: string, method: string, known: Iterable<string>): never {
  throw new TypeError(`${target} has no method ${method} for messages; it has: ${[...known].join(", ") || "none"}`);
}

/** `OtherKeyspace`, and without a name the plugin's own. `begin` makes a message or a workflow's step. */
export class Targets {
  constructor(
    private readonly plugin: { types: Map<unknown, TargetType>; any: Check },
    private readonly begin: (target: Target) => unknown,
    private readonly keyspace?: string,
  ) {}

  to(type: unknown, key: string): unknown {
    const target = this.plugin.types.get(type) ?? unknownType();
    return this.message(text("an object's key", key), target, (name, values) => {
      const method = target.methods.get(name) ?? unknownMethod(target.name, name, target.methods.keys());
      if (method.isHandler && this.keyspace !== undefined)
        throw new TypeError(
          `${method.name} has \`@message\`, so only its own keyspace can call it: leave out \`keyspace\``,
        );
      return encodeCall(method, values);
    });
  }

  object(key: string, type?: string): unknown {
    if (type !== undefined && !TYPE_NAME.test(type))
      throw new TypeError(`"${type}" cannot name a type: write \`object(key, "Stock")\``);
    return this.message(text("an object's key", key), this.plugin.any, (method, [named = {}, ...more]) => {
      const json = encode(this.plugin.any, named, `the argument of ${method}`);
      if (!/^[A-Za-z_]\w*$/.test(method)) throw new TypeError(`"${method}" cannot name a method`);
      if (more.length > 0 || !json.startsWith("{"))
        throw new TypeError(`another plugin takes arguments by name: write \`${method}({ name: value })\``);
      return `${type === undefined ? "" : `${type}.`}${method} ${json}`;
    });
  }

  kv(key: string): unknown {
    return this.message(
      text("a key", key),
      "kv",
      (method, values) => kvCommand(key, method, values) ?? unknownMethod("kv", method, ["put", "delete", "increment"]),
    );
  }

  queue(name: string): unknown {
    return this.message(text("a queue's name", name), this.plugin.any, (op, [body]) =>
      op === "send" ? JSON.stringify({ op, body: text("the body", body) }) : unknownMethod("queue", op, ["send"]),
    );
  }

  bytes(key: Data): unknown {
    return this.message(data("a key", key), "bytes", (method, [command]) =>
      method === "send" ? data("the command", command) : unknownMethod("bytes", method, ["send"]),
    );
  }

  private message(key: Data, answers: Target["answers"], encoder: Encoder): unknown {
    return this.begin({ keyspace: this.keyspace, key, encoder, answers });
  }
}
