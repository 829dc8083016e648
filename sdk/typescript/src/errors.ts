/** The errors by which a method refuses a call. The call then changes nothing. */

import { errorName } from "./description.js";

/** An error without a stack trace, which would cost more than the rest of the call. */
export class Untraced extends Error {
  constructor(message?: string) {
    const frames: unknown = Reflect.get(Error, "stackTraceLimit");
    Reflect.set(Error, "stackTraceLimit", 0);
    super(message);
    Reflect.set(Error, "stackTraceLimit", frames);
  }
}

/** The base of all kinds. Extend a kind to give an error a name of its own: `class Taken extends Conflict {}`. */
export abstract class Refusal extends Untraced {
  /** The HTTP status of its kind. */
  abstract readonly status: number;
}

/** An argument is wrong in any state. */
export class Invalid extends Refusal {
  readonly status = 400;
}

/** The caller may not do this. */
export class Forbidden extends Refusal {
  readonly status = 403;
}

/** The call names something that does not exist. */
export class NotFound extends Refusal {
  readonly status = 404;
}

/** Something exists already, or is taken. */
export class Conflict extends Refusal {
  readonly status = 409;
}

/** The object is not in the state that the call requires. */
export class Precondition extends Refusal {
  readonly status = 412;
}

/** A fault of the plugin or its data. */
export class Internal extends Refusal {
  readonly status = 500;
}

/** An argument is not of its type. */
export class InvalidArgument extends Invalid {}

/** `codes::OBJECT` of the Rust SDK. */
const FIRST_CODE = 1_000_000;

/** A message or a request was not sent. A method that catches this goes on without it. */
export class NotSent extends Refusal {
  readonly status: number;
  /** `outbox_full`, `message_too_large`, `invalid_destination`, `invalid_request` or `too_long`. */
  readonly code: string;

  constructor(failureCode: number, message: string) {
    const isNamed = failureCode >= FIRST_CODE + 400;
    super(isNamed ? message : `too_long: ${message}`);
    this.status = isNamed ? failureCode - FIRST_CODE : 400;
    this.code = this.message.slice(0, this.message.indexOf(":"));
  }
}

/**
 * The code and message of the failure that an exception stands for. None means a fault of the plugin.
 * `listed` has the names in the interface. `isMessage` tells whether a message has made the call.
 */
export function failureOf(thrown: unknown, listed: string[], isMessage?: () => boolean): [string, string] | undefined {
  const refusal = thrown instanceof Refusal ? thrown : ofValidator(thrown, isMessage);
  if (!refusal) return undefined;
  if (refusal instanceof NotSent) return [String(FIRST_CODE + refusal.status), refusal.message];
  // The bundler numbers a class whose name is taken.
  const bundled = errorName(refusal.constructor.name);
  const name = listed.includes(bundled) ? bundled : bundled.replace(/\d+$/, "");
  const message = refusal.message || name.replaceAll("_", " ");
  return [String(FIRST_CODE + refusal.status), `${name}: ${message}`.toWellFormed()];
}

/** The error of a validation library such as zod has a list of `issues`. */
function ofValidator(thrown: unknown, isMessage?: () => boolean): Invalid | undefined {
  const issues = (thrown as { issues?: unknown } | null | undefined)?.issues;
  if (!Array.isArray(issues)) return undefined;
  const described = (issues as { message?: unknown; path?: unknown }[]).slice(0, 10).map(({ message, path }) => {
    const steps = Array.isArray(path)
      ? path.map((step: { key?: unknown }) => String(step.key ?? (step as unknown)))
      : [];
    return steps.length > 0 ? `${steps.join(".")}: ${String(message)}` : String(message);
  });
  // A workflow is held by this beginning, since its step may have met a wrong schema.
  return new Invalid((isMessage?.() ? "a schema has rejected a value: " : "") + described.join("; "));
}
