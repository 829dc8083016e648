/** Declares the author's classes to the engine, and gives the engine its hooks. */

import { Checks, decode, rewrite } from "./checks.js";
import { configProblem } from "./config.js";
import { type Description, type TypeDescription, keyParts } from "./description.js";
import { type Declaration, host } from "./host.js";
import type { Messages } from "./messages.js";
import { type Class, ObjectType, type Shared } from "./object.js";
import { type Conversion, conversionsOf, convert } from "./pending.js";
import { type NamedStep, type Options, checkLayout, describeSteps, nameSteps, stepper } from "./steps.js";
import { type Binding, declareIterators } from "./table.js";
import type { Visitors } from "./visitors.js";
import { instantiateBuiltins } from "./warm.js";
import type { Workflows } from "./workflows.js";

/** The members of a description that its interface leaves out. */
const INTERNAL = [
  "$undefined",
  "$context",
  "$caller",
  "$messages",
  "$answer",
  "$workflows",
  "$visitors",
  "$signals",
  "$errorNames",
];

interface Declared {
  /** The stored name, which is "" for the main type. */
  name: string;
  type: Class;
  described: TypeDescription;
  stored: TypeDescription;
}

/** The optional parts of the library that the bundle has. */
interface Parts {
  Messages?: typeof Messages;
  Workflows?: typeof Workflows;
  Visitors?: typeof Visitors;
}

/** The bundle's last statement. */
export function start(main: Class, added: Record<string, Class>, json: string, parts: Parts): void {
  const description = JSON.parse(json) as Description;
  const options = main.options ?? {};
  const types = [description, ...(description.types ?? [])].map((described, place): Declared => {
    const name = place === 0 ? "" : described.name;
    const type = place === 0 ? main : addedClass(name, added[name], options);
    return { name, type, described, stored: asStored(described, type.options?.storedAs) };
  });
  const { layout = 1 } = options;
  const steps = nameSteps(options.steps ?? [], types);
  checkLayout(layout, steps);
  for (const { name, type } of types) if (type.options === options) checkInheritedSteps(name, steps);
  const pending = conversionsOf(steps);
  host.declare(JSON.stringify(declaration(types, layout, steps, pending)));
  const shared: Shared = { checks: new Checks(description.$defs), hasCaller: description.$caller, tables: [] };
  shared.messages = parts.Messages && new parts.Messages(types, shared.checks);
  shared.Workflows = parts.Workflows;
  shared.visitors = parts.Visitors;
  const objects = types.map(({ type, described }) => new ObjectType(type, described, shared));
  serve(objects, shared.tables);
  host.validateConfig = configProblem.bind(undefined, options);
  host.step = stepper(steps, shared.checks);
  host.convertPending = convert.bind(undefined, pending);
  declareIterators();
  instantiateBuiltins();
}

function serve(types: ObjectType[], tables: Binding[]): void {
  host.replay = (type, workflow, values) => (types[type]?.workflows as Workflows).replay(workflow, values);
  host.rewriteField = (type, field, json) => (types[type] as ObjectType).rewriteField(field, json);
  host.rewriteRow = (table, json) => rewrite((tables[table] as Binding).value, json);
  host.checkRow = (table, row) => {
    let found: string | undefined;
    decode((tables[table] as Binding).value, row, (problem) => (found = problem.toWellFormed()));
    return found;
  };
}

function addedClass(name: string, type: Class | undefined, ofMain: Options): Class {
  if (!type) throw new TypeError(`${name} is undefined in \`types\`: remove the circular import of its file`);
  for (const option of ["layout", "steps", "validateConfig"] as const) {
    // A class may inherit the main type's options.
    if (type.options?.[option] === undefined || type.options === ofMain) continue;
    const hint = option === "validateConfig" ? "" : `, and give each of its steps \`of: ${name}\``;
    throw new TypeError(
      `\`${option}\` is an option of the whole plugin: move it from ${name} to the default class${hint}`,
    );
  }
  return type;
}

/** A class that inherits the main type's options usually inherits its fields, which its steps would leave as they are. */
function checkInheritedSteps(name: string, steps: NamedStep[]): void {
  const own = steps.filter(({ of }) => of === name).map(({ layout }) => layout);
  const missing = steps.find(({ of, layout }) => of === "" && !own.includes(layout));
  if (!missing) return;
  throw new TypeError(
    `${name} inherits step ${String(missing.layout)}, which converts only the main type: ` +
      `add one with \`of: "${name}"\`, or give ${name} its own \`static options\` if its rows need none`,
  );
}

/** The description with the stored names of fields and tables. */
function asStored(description: TypeDescription, storedAs: Record<string, string> = {}): TypeDescription {
  const properties = [...Object.keys(description.fields), ...Object.keys(description.tables)];
  const unknown = Object.keys(storedAs).find((name) => !properties.includes(name));
  if (unknown !== undefined)
    throw new TypeError(`\`storedAs\` names ${unknown}, which is no field or table of ${description.name}`);
  const stored = (property: string): string =>
    Object.hasOwn(storedAs, property) ? String(storedAs[property]) : property;
  const wrong = properties
    .map(stored)
    .find((name, place, names) => /[$:]|^\d*$/.test(name) || names.indexOf(name) < place);
  if (wrong !== undefined)
    throw new TypeError(
      `the stored name "${wrong}" in ${description.name} must be unique, no number, and have no $ or :`,
    );
  const renamed = <T>(all: Record<string, T>): Record<string, T> =>
    Object.fromEntries(Object.entries(all).map(([property, value]) => [stored(property), value]));
  return { ...description, fields: renamed(description.fields), tables: renamed(description.tables) };
}

function declaration(types: Declared[], layout: number, steps: NamedStep[], pending: Conversion[]): Declaration {
  const [main, ...added] = types.map(({ stored }) => stored);
  const irreversible = [...new Set(steps.filter((step) => !step.down).map((step) => step.layout))];
  return {
    types: types.map(({ name, stored }) => ({
      name,
      methods: stored.methods.map(({ name, kind, message, callback, web, webhook, arguments: all }) => ({
        name,
        kind: webhook ? "webhook" : callback ? "callback" : message && kind === "timer" ? "handler" : kind,
        web: web === true,
        arguments: all.map((one) => one.name),
      })),
      fields: Object.keys(stored.fields),
      workflows: stored.workflows?.map((one) => one.name) ?? [],
    })),
    tables: types.flatMap(({ name: of, stored }) =>
      Object.entries(stored.tables).map(([name, { key, indexes }]) => ({ of, name, key: keyParts(key), indexes })),
    ),
    code: host.code,
    layout,
    steps: steps.map(({ layout, of, gradual }) => ({ layout, of, gradual })),
    pending,
    interface: JSON.stringify(
      {
        format: 1,
        layout,
        irreversible,
        steps: describeSteps(steps),
        ...(pending.length > 0 && { pending }),
        ...main,
        ...(added.length > 0 && { types: added }),
      },
      (name, value: unknown) => (INTERNAL.includes(name) ? undefined : value),
    ),
  };
}
