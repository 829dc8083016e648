/** Declares the author's class to the engine, and carries out its calls. */

import { type Check, Checks, checked, checkedNoting, encode, rewrite, wrongType } from "./checks.js";
import { configProblem } from "./config.js";
import { type Cx, type TimerMethods, context } from "./cx.js";
import { type Description, type Kind, keyParts } from "./description.js";
import { InvalidArgument, failureOf } from "./errors.js";
import { type Declaration, abandonJobs, host, requireCommand, running, unreadable } from "./host.js";
import { guardInitialValues, refuseRandomness } from "./initial.js";
import { parse, stringify } from "./json.js";
import { type Options, checkLayout, describeSteps, stepper } from "./steps.js";
import { LATE_WRITE, objectTo, project, warn } from "./strict.js";
import { type Binding, bind, storeEdits } from "./table.js";

/** `codes::UNREADABLE` of the Rust SDK. */
const UNREADABLE = "1000002";

type Instance = Record<string, unknown>;
type Class = (new () => Instance) & { prototype: Instance; options?: Options };

interface Method {
  kind: Kind;
  run: (...values: unknown[]) => unknown;
  takesContext: boolean;
  isTimer: boolean;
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

class Plugin {
  private readonly methods: Method[];
  private readonly fields: Field[];
  private readonly tables: (Binding & { property: string })[];
  private readonly cx: Cx<unknown>;
  private object: Instance = {};
  /** The fields at `cx.delete()`. */
  private deleted: string | undefined;

  constructor(
    private readonly type: Class,
    description: Description,
  ) {
    const checks = new Checks(description.$defs);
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
        place,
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
    this.cx = context(
      timers,
      description.events ? checks.of(description.events) : undefined,
      description.$caller,
      () => {
        this.tables.forEach(storeEdits);
        this.deleted ??= snapshot(this.object, this.fields);
        running.isDeleted = true;
      },
    );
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

  checkRow(place: number, row: string): string | undefined {
    let found: string | undefined;
    checked((this.tables[place] as Binding).value, parse(row), (problem) => (found = problem.toWellFormed()));
    return found;
  }

  rewriteRow(place: number, json: string): string | undefined {
    return rewrite((this.tables[place] as Binding).value, json);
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
        // A timer that another version has set would be retried for ever.
        if (method.isTimer) warn(problem);
        else objectTo(problem, InvalidArgument);
      }
      return copy;
    });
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

/** The description with the stored names of fields and tables. */
function asStored(description: Description, storedAs: Record<string, string>): Description {
  const properties = [...Object.keys(description.fields), ...Object.keys(description.tables)];
  const unknown = Object.keys(storedAs).find((name) => !properties.includes(name));
  if (unknown !== undefined) throw new TypeError(`\`storedAs\` names ${unknown}, which is no field or table`);
  const stored = (property: string): string =>
    Object.hasOwn(storedAs, property) ? String(storedAs[property]) : property;
  const wrong = properties
    .map(stored)
    .find((name, place, names) => /[$:]|^\d*$/.test(name) || names.indexOf(name) < place);
  if (wrong !== undefined)
    throw new TypeError(`the stored name "${wrong}" must be unique, no number, and have no $ or :`);
  const renamed = <T>(all: Record<string, T>): Record<string, T> =>
    Object.fromEntries(Object.entries(all).map(([property, value]) => [stored(property), value]));
  return { ...description, fields: renamed(description.fields), tables: renamed(description.tables) };
}

/** The bundle's last statement. */
export function start(type: Class, json: string): void {
  const description = JSON.parse(json) as Description;
  const { layout = 1, steps = [], storedAs = {} } = type.options ?? {};
  checkLayout(layout, steps);
  const stored = asStored(description, storedAs);
  const irreversible = steps.filter((step) => !step.down).map((step) => step.layout);
  const declaration: Declaration = {
    methods: stored.methods.map(({ name, kind, arguments: all }) => ({
      name,
      kind,
      arguments: all.map((one) => one.name),
    })),
    fields: Object.keys(stored.fields),
    tables: Object.entries(stored.tables).map(([name, { key }]) => ({ name, key: keyParts(key) })),
    layout,
    steps: steps.map((step) => ({ layout: step.layout, gradual: step.gradual === true })),
    interface: JSON.stringify(
      { format: 1, layout, irreversible, steps: describeSteps(steps), ...stored },
      (name, value: unknown) => (["$undefined", "$context", "$caller", "$strict"].includes(name) ? undefined : value),
    ),
  };
  host.declare(JSON.stringify(declaration));
  project.isStrict = description.$strict;
  const plugin = new Plugin(type, description);
  host.call = plugin.call.bind(plugin);
  host.checkFields = plugin.checkFields.bind(plugin);
  host.validateConfig = (config) => configProblem(type.options ?? {}, config);
  host.rewriteRow = plugin.rewriteRow.bind(plugin);
  host.rewriteField = plugin.rewriteField.bind(plugin);
  host.checkRow = plugin.checkRow.bind(plugin);
  host.step = stepper(steps, stored);
}
