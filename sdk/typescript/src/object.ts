/** Declares the author's class to the engine, and carries out its calls. */

import { type Check, Checks, checked, encode } from "./checks.js";
import { type Cx, type TimerMethods, context } from "./cx.js";
import { type Description, type Kind, keyParts } from "./description.js";
import { InvalidArgument, failureOf } from "./errors.js";
import { type Declaration, abandonJobs, host, requireCommand, running, unreadable } from "./host.js";
import { type Options, checkLayout, stepper } from "./steps.js";
import { type Binding, bind } from "./table.js";

/** `codes::UNREADABLE` of the Rust SDK. */
const UNREADABLE = "1000002";

type Instance = Record<string, unknown>;
type Class = (new () => Instance) & { prototype: Instance; options?: Options };

interface Method {
  kind: Kind;
  run: (...values: unknown[]) => unknown;
  takesContext: boolean;
  parameters: { name: string; check: Check }[];
  result: Check;
  errors: string[];
}

class Plugin {
  private readonly methods: Method[];
  private readonly fields: { property: string; what: string; check: Check }[];
  private readonly tables: (Binding & { property: string })[];
  private readonly cx: Cx<unknown>;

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
        parameters,
        result: checks.of(method.result),
        errors: method.errors.map(({ name }) => name),
      };
    });
    this.fields = Object.entries(description.fields).map(([property, schema]) => {
      return { property, what: `the field ${property}`, check: checks.of(schema) };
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
        writes: 0,
      };
    });
    this.cx = context(timers, description.events ? checks.of(description.events) : undefined, description.$caller);
  }

  /** Answers the result and the fields. Those of a query are left out. */
  call(place: number, fields: string, values: string): string[] {
    const method = this.methods[place] as Method;
    return answer(method, () => {
      const given = this.arguments(method, values);
      const object = this.load(fields);
      const tables = this.tables.map(({ property }) => object[property]);
      const before = method.kind === "query" ? this.snapshot(object) : undefined;
      const result = method.run.apply(object, given);
      host.runJobs();
      if (this.tables.some(({ property }, place) => object[property] !== tables[place])) {
        throw new TypeError("a table cannot be replaced: empty it with `clear()`");
      }
      const answered = ["", encode(method.result, result, "the result")];
      if (before === undefined) {
        for (const { property, what, check } of this.fields) answered.push(encode(check, object[property], what));
      } else if (this.snapshot(object) !== before) {
        requireCommand("change a field");
      }
      return answered;
    });
  }

  checkFields(fields: string): string[] {
    return answer({ kind: "query", errors: [] }, () => {
      this.load(fields);
      return [""];
    });
  }

  checkRow(place: number, row: string): string | undefined {
    let found: string | undefined;
    checked((this.tables[place] as Binding).value, JSON.parse(row), (problem) => (found = problem.toWellFormed()));
    return found;
  }

  private arguments(method: Method, json: string): unknown[] {
    const values = JSON.parse(json) as unknown[][];
    const given = method.parameters.map(({ name, check }, place) => {
      const value = values[place]?.[0];
      return checked(check, value, (problem) => {
        throw new InvalidArgument(`the argument "${name}" is ${value === undefined ? "missing" : `wrong: ${problem}`}`);
      });
    });
    return method.takesContext ? [this.cx, ...given] : given;
  }

  /** A field that was never stored keeps what the constructor gave it. */
  private load(json: string): Instance {
    const [object, stored] = [new this.type(), JSON.parse(json) as unknown[][]];
    this.fields.forEach(({ property, what, check }, place) => {
      for (const value of stored[place] ?? []) {
        object[property] = checked(check, value, (problem) => unreadable(what, problem));
      }
    });
    for (const table of this.tables) bind(object[table.property], table);
    return object;
  }

  private snapshot(object: Instance): string {
    return JSON.stringify(this.fields.map(({ property }) => object[property]));
  }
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
    interface: JSON.stringify({ format: 1, layout, irreversible, ...stored }, (name, value: unknown) =>
      ["$undefined", "$context", "$caller"].includes(name) ? undefined : value,
    ),
  };
  host.declare(JSON.stringify(declaration));
  const plugin = new Plugin(type, description);
  host.call = plugin.call.bind(plugin);
  host.checkFields = plugin.checkFields.bind(plugin);
  host.checkRow = plugin.checkRow.bind(plugin);
  host.step = stepper(steps, stored);
}
