/** Carries out the calls of one object type. */

import { type Check, type Checks, checkedNoting, encode, rewrite, wrongType } from "./checks.js";
import { UNUSED_MEMBERS, type TimerMethods, context } from "./cx.js";
import { type Kind, type TypeDescription, keyParts } from "./description.js";
import { InvalidArgument, failureOf } from "./errors.js";
import { abandonJobs, host, requireCommand, running, unreadable } from "./host.js";
import { guardInitialValues, refuseRandomness } from "./initial.js";
import { parse, stringify } from "./json.js";
import type { Messages } from "./messages.js";
import type { Options } from "./steps.js";
import { LATE_WRITE, objectTo, warn } from "./strict.js";
import { type Binding, bind, storeEdits } from "./table.js";
import type { Visitors } from "./visitors.js";
import type { Workflows } from "./workflows.js";

/** `codes::UNREADABLE` of the Rust SDK. */
const UNREADABLE = "1000002";

type Instance = Record<string, unknown>;
export type Class = (new () => Instance) & { prototype: Instance; options?: Options };

interface Method {
  kind: Kind;
  run: (...values: unknown[]) => unknown;
  takesContext: boolean;
  isTimer: boolean;
  /** Reads a callback's outcome, or a webhook's request. */
  input: (() => unknown) | undefined;
  parameters: { name: string; check: Check }[];
  result: Check;
  errors: string[];
}

interface Field {
  property: string;
  what: string;
  check: Check;
  /** Whether its type tells `undefined` from `null`. */
  hasBoth: boolean;
  isUnknown: boolean;
  /** These two are set when a call loads the object. */
  startsUndefined: boolean;
  hasUnknownMembers: boolean;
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
  private readonly methods: Method[];
  private readonly fields: Field[];
  private readonly tables: (Binding & { property: string })[];
  private readonly cx: object;
  private object: Instance = {};
  /** The fields at `cx.delete()`. */
  private deleted: string | undefined;

  constructor(
    private readonly type: Class,
    description: TypeDescription,
    { checks, hasCaller, messages, Workflows, visitors, tables }: Shared,
  ) {
    const timers: TimerMethods = new Map();
    this.methods = description.methods.map((method, place) => {
      const run = type.prototype[method.name] as Method["run"];
      const parameters = method.arguments.map(({ name, schema }) => ({ name, check: checks.of(schema) }));
      if (method.timer) timers.set(run, { place, parameters });
      return {
        kind: method.kind,
        run,
        takesContext: method.$context,
        isTimer: method.timer,
        input: method.webhook ? visitors?.request : method.$answer && messages?.outcomeReader(method.$answer),
        parameters,
        result: checks.of(method.result),
        errors: method.errors.map(({ name }) => name),
      };
    });
    this.fields = Object.entries(description.fields).map(([property, schema]) => {
      return {
        property,
        what: `the field ${property}`,
        check: checks.of(schema),
        hasBoth: schema !== true && schema.$undefined === "also",
        isUnknown: schema === true,
        startsUndefined: false,
        hasUnknownMembers: false,
      };
    });
    this.tables = Object.entries(description.tables).map(([property, { key, value }], place) => {
      return {
        property,
        name: property,
        place: tables.length + place,
        key: checks.of(key),
        hasDateKey: keyParts(key).includes("date-time"),
        refuseKey: (problem) => unreadable(`a key of the table ${property}`, problem),
        value: checks.of(value),
        refuseRow: (problem) => unreadable(`a row of the table ${property}`, problem),
        refuseNewKey: wrongType(`the key for ${property}`),
        refuseNewRow: wrongType(`the value for ${property}`),
        copyKey: checks.shortcut(key),
        copyValue: checks.shortcut(value),
        held: new Map(),
        writes: 0,
      };
    });
    tables.push(...this.tables);
    this.cx = context(timers, description.events ? checks.of(description.events) : undefined, hasCaller, () => {
      this.tables.forEach(storeEdits);
      this.deleted ??= snapshot(this.object, this.fields);
      running.isDeleted = true;
    });
    this.workflows = Workflows && messages && new Workflows(type, description, checks, messages);
    Object.defineProperties(this.cx, UNUSED_MEMBERS);
    for (const part of [messages?.context(type, description), this.workflows?.context(), visitors?.identity])
      if (part) Object.defineProperties(this.cx, Object.getOwnPropertyDescriptors(part));
  }

  /** Answers the result and the fields. Those of a query are left out. */
  call(place: number, fields: string, values: string): string[] {
    const method = this.methods[place] as Method;
    return answer(method, () => {
      const given = this.arguments(method, values);
      const unstored: string[] = [];
      const object = (this.object = this.load(fields, unstored));
      const guarded = method.kind === "query" ? guardInitialValues(this.type, object, unstored) : undefined;
      const watched = guarded?.length ? this.fields.filter(({ property }) => !guarded.includes(property)) : this.fields;
      const tables = this.tables.map(({ property }) => object[property]);
      const before = guarded && snapshot(object, watched);
      const result = method.run.apply(object, given);
      host.runJobs();
      if (this.tables.some(({ property }, place) => object[property] !== tables[place])) {
        throw new TypeError("a table cannot be replaced: empty it with `clear()`");
      }
      const answered = ["", encode(method.result, result, "the result")];
      this.tables.forEach(storeEdits);
      if (before !== undefined) {
        if (snapshot(object, watched) !== before) requireCommand("change a field");
        refuseRandomness();
      } else if (this.deleted === undefined) {
        for (const field of this.fields) answered.push(encodeField(field, object[field.property]));
      } else if (snapshot(object, watched) !== this.deleted) {
        objectTo(LATE_WRITE);
      }
      return answered;
    });
  }

  checkFields(fields: string): string[] {
    return answer({ kind: "query", errors: [] }, () => {
      this.load(fields, []);
      return [""];
    });
  }

  rewriteField(place: number, json: string): string | undefined {
    return rewrite((this.fields[place] as Field).check, json);
  }

  private arguments(method: Method, json: string): unknown[] {
    const values = parse(json) as unknown[][];
    const given = method.parameters.map(({ name, check }, place) => {
      const value = values[place]?.[0];
      const unknown: string[] = [];
      const copy = checkedNoting(unknown, check, value, (problem) => {
        throw new InvalidArgument(`the argument "${name}" is ${value === undefined ? "missing" : `wrong: ${problem}`}`);
      });
      if (unknown[0] !== undefined) {
        const problem = `the argument "${name}" has the unknown member ${JSON.stringify(unknown[0].slice(0, 60))}`;
        // A timer that another version has set would be retried for ever, and a callback would fail.
        if (method.isTimer || method.input) warn(problem);
        else objectTo(problem, InvalidArgument);
      }
      return copy;
    });
    if (method.input) given.unshift(method.input());
    return method.takesContext ? [this.cx, ...given] : given;
  }

  /** A field that was never stored keeps its initial value, and is added to `unstored` if it has one. */
  private load(json: string, unstored: string[]): Instance {
    const object = new this.type();
    const stored = parse(json) as unknown[][];
    this.fields.forEach((field, place) => {
      const { property } = field;
      const value = stored[place]?.[0];
      field.startsUndefined = object[property] === undefined;
      if (value !== undefined) {
        const unknown: string[] = [];
        object[property] = checkedNoting(unknown, field.check, value, (problem) => unreadable(field.what, problem));
        field.hasUnknownMembers = unknown.length > 0;
      } else if (!field.startsUndefined) {
        unstored.push(property);
      }
    });
    for (const table of this.tables) bind(object[table.property], table);
    return object;
  }
}

function snapshot(object: Instance, fields: Field[]): string {
  return stringify(fields.map(({ property }) => object[property]));
}

/** A field as `new_field` in the engine takes it. JSON has no `undefined`, so such a field is not stored. */
function encodeField(field: Field, value: unknown): string {
  if (value === undefined && (field.hasBoth || field.isUnknown)) {
    if (field.startsUndefined) return "";
    objectTo(`${field.what} has an initial value, so it can only store \`undefined\` as \`null\`: assign \`null\``);
  }
  const json = encode(field.check, value, field.what);
  return field.hasUnknownMembers ? `+${json}` : json;
}

/** Turns refusals into failures. Other exceptions reach the engine, and end the call as a panic does. */
function answer({ kind, errors }: Pick<Method, "kind" | "errors">, work: () => string[]): string[] {
  running.kind = kind;
  let answered: string[] | undefined;
  try {
    answered = work();
  } catch (thrown) {
    abandonJobs();
    answered = failureOf(thrown, errors);
    if (!answered && running.unreadable === undefined) throw thrown;
  }
  running.kind = undefined;
  return answered && running.unreadable === undefined
    ? answered
    : [UNREADABLE, String(running.unreadable).toWellFormed()];
}
