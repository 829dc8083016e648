/** Gives an object type its workflows. The builder bundles this only with a plugin that uses them. */

import { type Check, type Checks, checked } from "./checks.js";
import type { TypeDescription, WorkflowDescription } from "./description.js";
import { Conflict, Invalid, NotFound, NotSent } from "./errors.js";
import { host, requireCall, requireCommand } from "./host.js";
import { parse, stringify } from "./json.js";
import type { Messages } from "./messages.js";
import { encodeArguments } from "./messages/draft.js";
import { text } from "./messages/natives.js";
import type { Class } from "./object.js";
import { requireAlive } from "./strict.js";
import { type Answered, runs } from "./workflows/natives.js";
import { type Definition, Replay } from "./workflows/replay.js";
import { WorkflowContext, definitions } from "./workflows/steps.js";

class RunExists extends Conflict {}
class RunEnded extends Conflict {}
class UnknownRun extends NotFound {}

const runName = (name: unknown): string => text("a run's name", name);

function answered({ 0: json, 1: failure }: Answered): unknown {
  if (!failure) return parse(json) ?? undefined;
  const refusal = new NotSent(...failure);
  const Named = { run_exists: RunExists, run_ended: RunEnded, unknown_run: UnknownRun }[refusal.code];
  throw Named ? new Named(refusal.message.slice(refusal.code.length + 2)) : refusal;
}

function namedArguments({ arguments: all }: WorkflowDescription, checks: Checks): Check | undefined {
  if (all.length === 0 || all.some(({ name }) => name in Object.prototype)) return undefined;
  return checks.of({ type: "object", properties: Object.fromEntries(all.map(({ name, schema }) => [name, schema])) });
}

export class Workflows {
  private readonly definitions: Definition[];
  private readonly byFunction = new Map<unknown, Definition>();
  private readonly signals: Map<string, Check>;

  constructor(
    type: Class,
    { workflows = [], $signals = [] }: TypeDescription,
    checks: Checks,
    private readonly messages: Messages,
  ) {
    this.signals = new Map($signals.map(([name, schema]) => [name, checks.of(schema)]));
    this.definitions = workflows.map((workflow) => {
      const run = Reflect.get(type, workflow.name) as Definition["run"];
      const definition = {
        ...messages.signature(workflow),
        run,
        type,
        named: namedArguments(workflow, checks),
        result: checks.of(workflow.result),
        errors: workflow.$errorNames,
        qualified: (messages.types.get(type)?.prefix ?? "") + workflow.name,
        signals: this.signals,
        any: messages.any,
      };
      this.byFunction.set(run, definition);
      definitions.set(run, [...(definitions.get(run) ?? []), definition]);
      return definition;
    });
  }

  replay(place: number, values: string): string[] {
    const replay = new Replay(this.definitions[place] as Definition);
    host.resume = replay.resume.bind(replay);
    return replay.run(new WorkflowContext(replay, this.messages), values);
  }

  /** The members of `RunReading` and `RunControl`. */
  context(): object {
    const sending = (send: typeof runs.signal) => (name: string, signal: string, value?: unknown) => {
      requireCommand("send a signal");
      requireAlive();
      const copy = checked(this.signals.get(signal) ?? this.messages.any, value, (problem) => {
        throw new Invalid(`the value of the signal "${signal}" is wrong: ${problem}`);
      });
      return answered(send(runName(name), text("a signal's name", signal), stringify(copy ?? null)));
    };
    return {
      run: (name: string) => {
        requireCall("cx.run");
        return answered(runs.state(runName(name)));
      },
      start: (name: string, workflow: unknown, ...values: unknown[]) => {
        requireCommand("start a workflow");
        requireAlive();
        const found = this.byFunction.get(workflow);
        if (!found) throw new TypeError("`start` takes a workflow of this object's class: write `Class.workflow`");
        answered(runs.start(runName(name), found.name, encodeArguments(found, values)));
      },
      signal: sending(runs.signal),
      ask: sending(runs.ask),
      cancel: (name: string) => {
        requireCommand("cancel a run");
        requireAlive();
        return answered(runs.cancel(runName(name)));
      },
      forget: (name: string) => {
        requireCommand("forget a run");
        requireAlive();
        return answered(runs.forget(runName(name)));
      },
    };
  }
}
