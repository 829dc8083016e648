// Runs the programs that `draw.rs` makes.

import { Conflict, type Cx, type Int, StepRefused, type Workflow, days, minutes } from "raftkv-plugin";

interface Operation {
  kind: string;
  /** Unique in its program. */
  id: Int;
  /** By its kind: whether a step is refused, or the days of a wait, with 0 for no limit. */
  amount: Int;
  parts: Operation[][];
}

/** A run's main line is outside all races and joins. */
type Line = "main" | "branch";
type Perform = (operation: Operation, line: Line) => Promise<void>;

/** No two waits of a program end within ten minutes of each other. */
function due({ id, amount }: Operation): Date {
  return new Date(days(Math.floor(Date.now() / days(1)) + amount) + minutes(10 * id));
}

async function inTurn(operations: Operation[] | undefined, line: Line, perform: Perform): Promise<void> {
  for (const operation of operations ?? []) await perform(operation, line);
}

class Interpreter {
  readonly trace: string[] = [];
  private readonly branches: Promise<void>[] = [];
  private readonly losers: (() => Promise<void>)[] = [];
  private heard = 0;
  private shields = 0;

  constructor(private readonly wf: Workflow) {}

  listen(): void {
    this.wf.onSignal<Int>("heard", (value) => {
      this.heard++;
      this.trace.push(`heard ${value}`);
    });
  }

  async anything(operation: Operation, line: Line): Promise<void> {
    const { wf } = this;
    const options = { timeout: due(operation) };
    switch (operation.kind) {
      case "signal":
        return this.took(await (operation.amount ? wf.signal<Int>("value", options) : wf.signal<Int>("value")));
      case "until": {
        const before = this.heard;
        const holds = await wf.until(() => this.heard > before, operation.amount ? options.timeout : undefined);
        return void this.trace.push(`until ${holds}`);
      }
      case "race_signal": {
        const signal = wf.signal<Int>("value");
        const branches = this.beginRace(operation);
        const value = await Promise.race([signal, ...branches]);
        // The build has to see that the losers are awaited.
        this.losers.push(async () => void (await Promise.allSettled(branches)));
        return this.took(value);
      }
      default:
        return this.perform(operation, line, (one, on) => this.anything(one, on));
    }
  }

  /** Waits for the branches that lost, which may begin further ones. */
  async settle(): Promise<void> {
    while (this.branches.length > 0) await Promise.allSettled(this.branches.splice(0));
    for (const settle of this.losers.splice(0)) await settle();
  }

  async drain(): Promise<void> {
    for (;;) {
      const value = await this.wf.signal<Int>("value", { timeout: 0 });
      if (value === undefined) return;
      this.took(value);
    }
  }

  private withoutSignals(operation: Operation, line: Line): Promise<void> {
    return this.perform(operation, line, (one, on) => this.withoutSignals(one, on));
  }

  private async perform(operation: Operation, line: Line, inner: Perform): Promise<void> {
    const { wf, trace } = this;
    const { kind, id, amount, parts } = operation;
    if (kind === "step") await this.step(`${amount ? "refused" : "step"}-${id}`, line);
    else if (kind === "request") await this.step(`${amount ? "refused" : "request"}-${id}`, "branch");
    else if (kind === "sleep") await wf.sleep(due(operation));
    else if (kind === "all") await Promise.all(this.begin(operation, inner));
    else if (kind === "settled") await Promise.allSettled(this.begin(operation, inner));
    else if (kind === "race") await Promise.race(this.beginRace(operation));
    else if (kind === "child") await wf.child(`child-${id}`, Program.run, parts[0] ?? []);
    else if (kind === "shield") await wf.shield(() => this.shielded(() => inTurn(parts[0], line, inner)));
    else if (kind === "catch") {
      try {
        await inTurn(parts[0], line, inner);
      } catch (error) {
        const name = error instanceof StepRefused ? error.code : (error as Error).name;
        trace.push(`caught ${name}`);
        await wf.shield(() => this.shielded(() => inTurn(parts[1], line, inner)));
      }
    } else {
      trace.push(`entered ${id}`);
      try {
        await inTurn(parts[0], line, inner);
      } finally {
        await this.shielded(async () => {
          await this.step(`tidy-${id}`, "branch");
          await this.step(`release-${id}`, line);
        });
      }
    }
    trace.push(`${kind} ${id}`);
  }

  /** Only the main line calls an object: the test cannot order the answers of several. */
  private async step(name: string, line: Line): Promise<void> {
    const { wf } = this;
    if (line === "branch") return void (await wf.http("api", { deadline: days(1000) }).post(`/${wf.key}/${name}`));
    const mayGoOn = wf.name !== "run" || this.shields > 0;
    const wasCancelled = await wf.to(Program, wf.key).note(wf.name, name);
    if (wasCancelled && !mayGoOn) this.trace.push(`ignored a cancellation at ${name}`);
  }

  private begin({ parts }: Operation, perform: Perform): Promise<void>[] {
    const branches = parts.map((part) => inTurn(part, "branch", perform));
    this.branches.push(...branches);
    return branches;
  }

  private beginRace({ parts }: Operation): Promise<void>[] {
    const branches = parts.map((part) => inTurn(part, "branch", (one, on) => this.withoutSignals(one, on)));
    this.branches.push(...branches);
    return branches;
  }

  /** Counts the code in which a cancellation may wait. */
  private shielded(work: () => Promise<void>): Promise<void> {
    this.shields++;
    const done = work();
    void Promise.allSettled([done]).then(() => this.shields--);
    return done;
  }

  private took(value: Int | undefined | void): void {
    this.trace.push(typeof value === "number" ? `took ${value}` : "no value");
  }
}

export default class Program {
  /** The notes and then the trace of each run. */
  private lines: Record<string, string[]> = {};
  private inputs: Int = 0;
  private isCancelled = false;

  begin(cx: Cx, operations: Operation[]): void {
    if (!cx.run("run")) cx.start("run", Program.run, operations);
  }
  /** The number makes a repeated input harmless. */
  give(cx: Cx, input: "value" | "heard" | "cancel" | "end", number: Int): void {
    if (number <= this.inputs) return;
    this.inputs = number;
    this.isCancelled ||= input === "cancel";
    let isAccepted;
    if (input === "cancel") isAccepted = cx.cancel("run");
    else if (input === "end") isAccepted = cx.signal("run", "end");
    else if (input === "heard") isAccepted = cx.signal("run", "heard", number);
    else isAccepted = cx.signal("run", "value", number);
    if (!isAccepted) throw new Conflict("the run has ended");
  }
  note(cx: Cx, run: string, effect: string): boolean {
    if (effect.startsWith("refused")) throw new Conflict(effect);
    this.report(cx, run, [`noted ${effect}`]);
    return this.isCancelled;
  }
  report(cx: Cx, run: string, trace: string[]): void {
    (this.lines[run] ??= []).push(...trace);
  }
  show(): Record<string, string[]> {
    return this.lines;
  }

  static async run(wf: Workflow, operations: Operation[]): Promise<Int> {
    const interpreter = new Interpreter(wf);
    if (wf.name === "run") interpreter.listen();
    try {
      await inTurn(operations, "main", (one, on) => interpreter.anything(one, on));
      return interpreter.trace.length;
    } finally {
      await wf.shield(async () => {
        await interpreter.settle();
        if (wf.name === "run") {
          await wf.signal("end");
          await interpreter.drain();
        }
        await wf.to(Program, wf.key).report(wf.name, interpreter.trace);
      });
    }
  }
}
