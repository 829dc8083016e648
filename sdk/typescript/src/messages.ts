/** Gives a plugin its messages. The builder bundles this only with a plugin that uses them. */

import { type Check, type Checks, wrongType } from "./checks.js";
import type { Answer, MethodDescription, TypeDescription } from "./description.js";
import { requireCall } from "./host.js";
import { Draft, type Signature } from "./messages/draft.js";
import { httpCall, optionHeaders } from "./messages/http.js";
import { mail, text } from "./messages/natives.js";
import { outcomeReader } from "./messages/outcome.js";
import { type TargetType, Targets, message } from "./messages/targets.js";
import type { HttpOptions } from "./messages/types.js";
import type { Class } from "./object.js";

export class Messages {
  readonly types = new Map<unknown, TargetType>();
  readonly any: Check;
  /** Whether a message has made the running call. */
  readonly isHandling = (): boolean => mail.sender() !== undefined;

  /** The main type has the name "". */
  constructor(
    types: { name: string; type: Class; described: TypeDescription }[],
    private readonly checks: Checks,
  ) {
    this.any = checks.any;
    for (const { name, type, described } of types) {
      const methods: TargetType["methods"] = new Map();
      for (const method of described.methods.filter((one) => one.kind !== "timer" || one.message)) {
        const isVoid = method.result !== true && method.result.type === "null" && method.result.$undefined === "only";
        methods.set(method.name, {
          ...this.signature(method, name && `${name}.`),
          isHandler: method.kind === "timer",
          result: isVoid ? undefined : checks.of(method.result),
        });
      }
      this.types.set(type, { name: described.name, prefix: name && `${name}.`, methods });
    }
  }

  /** The members of `Messaging` for the context of a type. */
  context(type: Class, { methods }: TypeDescription): object {
    const callbacks = methods.filter(({ callback }) => callback);
    const draft = new Draft(new Map(callbacks.map((method) => [type.prototype[method.name], this.signature(method)])));
    const begin = message.bind(undefined, draft);
    const own = new Targets(this, begin);
    return {
      get sender() {
        requireCall("cx.sender");
        const found = mail.sender();
        return found && { keyspace: found[0], key: found[1] };
      },
      to: (target: unknown, key: string) => own.to(target, key),
      keyspace: (name: string) => new Targets(this, begin, text("a keyspace's name", name)),
      http: (endpoint: string, options?: HttpOptions) =>
        httpCall(text("an endpoint's name", endpoint), this.any, draft, optionHeaders(options)),
    };
  }

  outcomeReader(answer: Answer): () => unknown {
    return outcomeReader(answer, this.checks);
  }

  signature(method: Pick<MethodDescription, "name" | "arguments">, prefix = ""): Signature {
    const parameters = method.arguments.map(({ name, schema }) => ({
      name,
      check: this.checks.of(schema),
      refuse: wrongType(`the argument ${name} of ${prefix}${method.name}`),
    }));
    return { name: prefix + method.name, parameters };
  }
}
