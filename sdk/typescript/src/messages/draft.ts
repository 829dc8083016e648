/** The parts that messages and requests share: a callback, a delay, and the checks before they are sent. */

import { type Check, checkedJson, plannedJson } from "../checks.js";
import { NotSent } from "../errors.js";
import { requireCommand } from "../host.js";
import { requireAlive } from "../strict.js";
import type { Failure, Options } from "./natives.js";

export interface Signature {
  name: string;
  parameters: { name: string; check: Check; refuse: (problem: string) => never }[];
}

/** The callbacks of an object type, by their functions. */
export type Callbacks = Map<unknown, Signature>;

/** Writes a call as a client does: `reserve {"count":2}`. */
export function encodeCall(signature: Signature, values: unknown[]): string {
  return signature.name + " " + encodeArguments(signature, values);
}

/** Each replay encodes all earlier steps again, and templates cost more than `+` in QuickJS. */
export function encodeArguments({ name: method, parameters }: Signature, values: unknown[]): string {
  if (values.length > parameters.length)
    throw new TypeError(`${method} takes ${parameters.length} arguments, and got ${values.length}`);
  let members = "";
  for (let place = 0; place < parameters.length; place++) {
    const { name, check, refuse } = parameters[place] as Signature["parameters"][number];
    const json = plannedJson(check, values[place]) ?? checkedJson(check, values[place], refuse);
    if (values[place] !== undefined) members += (members ? ',"' : '"') + name + '":' + json;
  }
  return "{" + members + "}";
}

/** It never changes, so one can begin several messages. */
export class Draft {
  constructor(
    private readonly callbacks: Callbacks,
    private readonly options: Options = {},
  ) {}

  reply(method: unknown, values: unknown[]): Draft {
    const callback = this.callbacks.get(method);
    if (!callback) throw new TypeError("`reply` takes a private method of this object with an `Outcome` after `cx`");
    if (this.options.reply !== undefined) throw new TypeError("a message has one callback: call `reply` once");
    return new Draft(this.callbacks, { ...this.options, reply: encodeCall(callback, values) });
  }

  after(delay: number | Date): Draft {
    const timeMs = delay instanceof Date ? delay.getTime() : Date.now() + delay;
    if (!Number.isFinite(timeMs)) throw new RangeError(`the delay of the message is ${String(delay)}`);
    if (this.options.timeMs !== undefined) throw new TypeError("a message has one delay: call `after` once");
    return new Draft(this.callbacks, { ...this.options, timeMs });
  }

  send(post: (options: Options) => Failure): void {
    requireCommand("send a message");
    // Both are rows of the object.
    if (this.options.reply !== undefined || this.options.timeMs !== undefined) requireAlive();
    const failure = post(this.options);
    if (failure) throw new NotSent(...failure);
  }
}
