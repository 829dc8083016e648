/** Hands an object type to the engine, which carries out its calls, with the functions for all that is rare in them. */

import {
  type Check,
  type Checks,
  type Codec,
  checkedJson,
  checkedNoting,
  encode,
  rewrite,
  wrongType,
} from "./checks.js";
import { UNUSED_MEMBERS, type TimerMethods, context } from "./cx.js";
import type { Kind, Schema, TypeDescription } from "./description.js";
import { InvalidArgument, failureOf } from "./errors.js";
import { abandonJobs, host, requireCommand, running, unreadable } from "./host.js";
import { guardInitialValues, refuseRandomness } from "./initial.js";
import { parse, stringify } from "./json.js";
import type { Messages } from "./messages.js";
import type { Options } from "./steps.js";
import { LATE_WRITE } from "./strict.js";
import { type Binding, Table, addTable, requireTable, storeEdits } from "./table.js";
import type { Visitors } from "./visitors.js";
import { keepShapes } from "./warm.js";
import type { Workflows } from "./workflows.js";

type Instance = Record<string, unknown>;
export type Class = (new () => Instance) & { prototype: Instance; options?: Options };

interface Method {
  kind: Kind;
  run: (...values: unknown[]) => unknown;
  /** The context, if it takes that. */
  cx: object | undefined;
  /** Reads a callback's outcome, or a webhook's request. */
  input: (() => unknown) | undefined;
  parameters: Codec[];
  result: Codec;
  errors: string[];
}

interface Field extends Codec {
  property: string;
  check: Check;
}

/** `class.rs` in the engine reads this. */
export interface Served {
  type: Class;
  methods: Method[];
  fields: Field[];
  tables: Binding[];
  tablePrototype: object;
  running: typeof running;
  requireTable: typeof requireTable;
  refusal: (thrown: unknown, errors: string[]) => string[];
  snapshot: (field: unknown) => string;
  guard: (object: Instance, unstored: string[], drawn: number) => string[];
  refuseChange: () => void;
  refuseRandomness: () => void;
  /** Follows a command that has called `cx.delete()`. */
  refuseLateWrite: () => void;
}

/** The parts of a plugin that all its types use. */
export interface Shared {
  checks: Checks;
  hasCaller: boolean;
  messages?: Messages;
  Workflows?: typeof Workflows;
  visitors?: typeof Visitors;
  /** Each type appends its tables. */
  tables: Binding[];
}

export class ObjectType {
  readonly workflows: Workflows | undefined;
  private readonly fields: Field[];
  /** The fields at `cx.delete()`. */
  private deleted: string | undefined;

  constructor(type: Class, description: TypeDescription, shared: Shared) {
    const { checks, hasCaller, messages, Workflows, visitors } = shared;
    const timers: TimerMethods = new Map();
    this.fields = Object.entries(description.fields).map(([property, schema]) => field(property, schema, checks));
    const tables = Object.entries(description.tables).map(([property, table]) => addTable(property, table, checks));
    shared.tables.push(...tables);
    const cx = context(timers, description.events ? checks.of(description.events) : undefined, hasCaller, () => {
      tables.forEach(storeEdits);
      this.deleted ??= this.snapshot();
      running.isDeleted = true;
    });
    this.workflows = Workflows && messages && new Workflows(type, description, checks, messages);
    Object.defineProperties(cx, UNUSED_MEMBERS);
    for (const part of [messages?.context(type, description), this.workflows?.context(), visitors?.identity])
      if (part) Object.defineProperties(cx, Object.getOwnPropertyDescriptors(part));
    const methods = description.methods.map((method, place): Method => {
      const run = type.prototype[method.name] as Method["run"];
      const parameters = method.arguments.map(({ name, schema }) => ({ name, check: checks.of(schema) }));
      if (method.timer) timers.set(run, { place, parameters });
      const input = method.webhook ? visitors?.request : method.$answer && messages?.outcomeReader(method.$answer);
      const result = checks.of(method.result);
      return {
        kind: method.kind,
        run,
        cx: method.$context ? cx : undefined,
        input,
        parameters: parameters.map(({ name, check }) => parameter(name, check)),
        result: { plan: result.plan, write: (value) => checkedJson(result, value, wrongType("the result")) },
        errors: method.errors.map(({ name }) => name),
      };
    });
    keepShapes(type.prototype, Object.keys({ ...description.fields, ...description.tables }));
    for (const names of [["binding"], ["by", "binding"]]) keepShapes(Table.prototype, names, false);
    host.serve({
      type,
      methods,
      fields: this.fields,
      tables,
      tablePrototype: Table.prototype,
      running,
      requireTable,
      refusal: refusal.bind(undefined, messages?.isHandling),
      snapshot: (value) => stringify([value]),
      guard: guardInitialValues.bind(undefined, type),
      refuseChange: () => requireCommand("change a field"),
      refuseRandomness,
      refuseLateWrite: () => {
        if (this.snapshot() !== this.deleted) throw new TypeError(LATE_WRITE);
      },
    });
  }

  rewriteField(place: number, json: string): string | undefined {
    return rewrite((this.fields[place] as Field).check, json);
  }

  private snapshot(): string {
    return stringify(this.fields.map(({ property }) => running.object?.[property]));
  }
}

function parameter(name: string, check: Check): Codec {
  const read = (json?: string): unknown => {
    const unknown: string[] = [];
    let copy: unknown;
    try {
      copy = checkedNoting(unknown, check, json === undefined ? json : parse(json), (problem) => {
        throw new InvalidArgument(`the argument "${name}" is ${json === undefined ? "missing" : `wrong: ${problem}`}`);
      });
    } catch (error) {
      // The SDK has checked the syntax, so only the depth fails the parser, or exhausts the stack of the check.
      if (!(error instanceof SyntaxError || error instanceof RangeError)) throw error;
      throw new InvalidArgument(`the argument "${name}" is nested too deeply`);
    }
    // No caller could correct the timer or the message of another version.
    if (unknown[0] !== undefined && !host.isOwnWork()) {
      const member = JSON.stringify(unknown[0].slice(0, 60));
      throw new InvalidArgument(`the argument "${name}" has the unknown member ${member}`);
    }
    return copy;
  };
  return { plan: check.plan, read };
}

/** JSON has no `undefined`, so such a field is written as an empty text, which is not stored. */
function field(property: string, schema: Schema, checks: Checks): Field {
  const [what, check] = [`the field ${property}`, checks.of(schema)];
  const tellsUndefinedFromNull = schema === true || schema.$undefined === "also";
  return {
    property,
    check,
    plan: check.plan,
    read: (json) => checkedNoting([], check, parse(json), (problem) => unreadable(what, problem)),
    write(value, startsUndefined) {
      if (value === undefined && tellsUndefinedFromNull) {
        if (startsUndefined) return "";
        throw new TypeError(
          `${what} has an initial value, so it can only store \`undefined\` as \`null\`: assign \`null\``,
        );
      }
      return encode(check, value, what);
    },
  };
}

/** A failure's code and message. Other exceptions end the call as a panic does, unless stored data was unreadable. */
function refusal(isMessage: (() => boolean) | undefined, thrown: unknown, errors: string[]): string[] {
  abandonJobs();
  const failure = failureOf(thrown, errors, isMessage);
  if (!failure && running.unreadable === undefined) throw thrown;
  return failure ?? [];
}
