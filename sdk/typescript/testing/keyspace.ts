/** A keyspace in the tool's memory, with its versions and the output that the test has not read yet. */

import path from "node:path";

import type { Description, TypeDescription } from "../src/description.js";
import type { Ending, Letter } from "./letters.js";
import { Outbox } from "./outbox.js";
import { ask } from "./tool.js";
import { CallError, type LogLine, type Replayed, type Settings, SwitchError, type SwitchOptions } from "./types.js";
import { parse, revive } from "./values.js";

/** The most unread events, log lines and warnings of each kind. The oldest go first. */
const MAX_UNREAD = 100_000;

/** A module that the tool has loaded. */
export interface Version {
  module: number;
  interface: Description;
}

interface Activation extends Settings {
  version: Version;
}

/** `Report` in the tool's `kit/report.rs`. */
interface Report {
  answer: string | null;
  failure: { code: string; status: number; message: string; fault?: string | null } | null;
  /** The functions at a method's fault. */
  backtrace: string[];
  refusal: string | null;
  breaks: string[];
  events: [type: string, key: string, json: string][];
  sent: Letter[];
  /** That of a handler or a callback. */
  ending: Ending | null;
  /** Why runs are newly held. */
  held: string[];
  /** The tokens of the requests that their runs have stopped. */
  recalled: string[];
  wakeMs: number | null;
  logs: LogLine[];
  warnings: string[];
  timeMs: number;
}

/** It keeps failures too, so that a mistake costs one build. */
const loaded = new Map<string, Promise<Version>>();

/** Builds a source file or a project, or reads a module, once for each process. */
export function load(source: string): Promise<Version> {
  if (typeof source !== "string")
    throw new TypeError('give the class as a type and its file as a path, as in `testObjects<Cart>("src/index.ts")`');
  const file = path.resolve(source);
  const version = loaded.get(file) ?? ask<Version>({ load: file });
  loaded.set(file, version);
  return version;
}

/** Throws unless a number is whole and not negative. */
export function whole(what: string, value: number): number {
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw new RangeError(`${what} must be a whole number from 0 on, and is ${value}`);
}

/** An object type of a version. The main one has the name "". */
export function typeOf({ interface: main }: Version, name: string): TypeDescription | undefined {
  return name === "" ? main : main.types?.find((type) => type.name === name);
}

function append<T>(unread: T[], more: T[]): void {
  for (const item of more) unread.push(item);
  unread.splice(0, unread.length - MAX_UNREAD);
}

export class Keyspace {
  readonly logs: LogLine[] = [];
  readonly warnings: string[] = [];
  readonly outbox = new Outbox(this);
  previous: Activation | undefined;
  timeMs = 0;
  /** The time of the next timer. */
  wakeMs: number | null = null;
  private held: string | undefined;
  private events: { type: string; key: string; event: unknown }[] = [];
  private readonly printed = new Set<string>();

  constructor(
    private readonly id: number,
    readonly name: string,
    public active: Activation,
  ) {}

  /** Runs an action, and gives its answer as parsed JSON. */
  async run(action: object): Promise<unknown> {
    return this.receive(await ask({ act: [this.id, action] }));
  }

  /** Runs all calls or none, and gives their answers. */
  async transact(calls: object[]): Promise<unknown[]> {
    const reports = await ask<Report[]>({ transact: [this.id, calls] });
    return reports.map((report, position) => {
      try {
        return this.receive(report);
      } catch (error) {
        if (error instanceof CallError) error.call = position;
        throw error;
      }
    });
  }

  /** Runs a node's record, and goes on from its rows, time and configuration. */
  async replay(file: string): Promise<Replayed> {
    const { config, ...replayed } = (await this.run({ replay: path.resolve(file) })) as Replayed & { config: string };
    this.active = { ...this.active, config };
    return replayed;
  }

  /** Runs a handler or a callback. */
  async runMail(action: object): Promise<Ending> {
    const report = await ask<Report>({ act: [this.id, action] });
    this.receive(report);
    return report.ending as Ending;
  }

  /** Runs an `Errand` of the tool's `kit/outbox.rs`. */
  errand<T>(errand: object): Promise<T> {
    return ask<T>({ outbox: [this.id, errand] });
  }

  /** Throws if a run has been held since the last time. */
  reportHeld(): void {
    const { held } = this;
    this.held = undefined;
    if (held !== undefined) throw new CallError("held", 500, held);
  }

  warn(warnings: string[]): void {
    append(this.warnings, warnings);
    for (const warning of warnings) {
      if (!this.printed.has(warning)) console.warn(`warning: ${warning}`);
      this.printed.add(warning);
    }
  }

  /** Takes the events of one object type. */
  takeEvents(of: string): { key: string; event: unknown }[] {
    const taken = this.events.filter(({ type }) => type === of);
    this.events = this.events.filter(({ type }) => type !== of);
    return taken.map(({ key, event }) => ({ key, event }));
  }

  /** `options` override the settings of `base`. */
  async activate(base: Activation, options: SwitchOptions): Promise<void> {
    const { config = base.config ?? "", fuel = base.fuel ?? 0, memoryBytes = base.memoryBytes ?? 0 } = options;
    const settings = { config, fuel: whole("fuel", fuel), memoryBytes: whole("memoryBytes", memoryBytes) };
    const [{ version }, { allowBreaking = false, finish = true }] = [base, options];
    const activate = [version.module, { ...settings, allowBreaking, finish }];
    const report = await ask<Report>({ act: [this.id, { activate }] });
    if (report.refusal === null) {
      if (version.module !== this.active.version.module) this.previous = this.active;
      this.active = { version, ...settings };
    }
    this.receive(report);
  }

  private receive(report: Report): unknown {
    const { answer, failure, refusal, breaks, events, sent, held, recalled, logs, warnings, timeMs } = report;
    const { version } = this.active;
    const revived = events.map(([type, key, json]) => {
      return { type, key, event: revive(parse(json), [typeOf(version, type)?.events], version.interface.$defs) };
    });
    [this.timeMs, this.wakeMs] = [timeMs, report.wakeMs];
    this.held ??= held[0];
    append(this.events, revived);
    append(this.logs, logs);
    this.warn(warnings);
    this.outbox.add(sent);
    if (recalled.length > 0) this.outbox.stop(new Set(recalled));
    if (refusal !== null) throw new SwitchError(refusal, breaks);
    if (failure) {
      const { code, status, message, fault } = failure;
      const [error, { backtrace }] = [new CallError(code, status, message), report];
      if (backtrace.length > 0) error.stack = [error.stack, "  in the plugin:", ...backtrace].join("\n    ");
      throw Object.assign(error, fault && { fault, backtrace });
    }
    return parse(answer ?? "null");
  }
}
