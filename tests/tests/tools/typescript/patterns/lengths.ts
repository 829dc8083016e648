// Patterns with many steps, or large ones.

import { type Cx, type Int, Invalid, StepRefused, Table, type Workflow, minutes } from "raftkv-plugin";

type Statement = { task: string } | { sequence: Statement[] } | { parallel: Statement[] };

async function execute(wf: Workflow, statement: Statement): Promise<void> {
  if ("task" in statement) await wf.http("api").post(`/tasks/${statement.task}`);
  else if ("parallel" in statement) await Promise.all(statement.parallel.map((part) => execute(wf, part)));
  else for (const part of statement.sequence) await execute(wf, part);
}

/** An interpreter of plans. */
export class Plan {
  begin(cx: Cx, plan: Statement): void {
    cx.start("run", Plan.run, plan);
  }
  static async run(wf: Workflow, plan: Statement): Promise<void> {
    await execute(wf, plan);
  }
}

/** Continue-as-new. */
export class Laps {
  begin(cx: Cx): void {
    cx.start("run", Laps.run, 1);
  }
  static async run(wf: Workflow, lap: Int): Promise<Int> {
    await wf.http("api").post(`/laps/${lap}`);
    await wf.sleep(minutes(1));
    return lap === 10 ? lap : wf.restart(lap + 1);
  }
}

export class Poll {
  begin(cx: Cx): void {
    cx.start("run", Poll.run);
  }
  static async run(wf: Workflow): Promise<string> {
    while (!((await wf.http("api").get("/job")).json() as { ready: boolean }).ready) await wf.sleep(minutes(1));
    return "ready";
  }
}

export class Fan {
  begin(cx: Cx, count: Int): void {
    cx.start("run", Fan.run, count);
  }
  static async run(wf: Workflow, count: Int): Promise<Int> {
    const square = async (n: number) => (await wf.http("api").post(`/square/${n}`)).json() as number;
    const squares = await Promise.all(Array.from({ length: count }, (_, n) => square(n)));
    return squares.reduce((sum, one) => sum + one, 0);
  }
}

/** Child workflows. */
export class Family {
  begin(cx: Cx, names: string[]): void {
    cx.start("run", Family.run, names);
  }
  static async run(wf: Workflow, names: string[]): Promise<string[]> {
    return Promise.all(
      names.map(async (name) => {
        try {
          return await wf.child(name, Family.greet, name);
        } catch (error) {
          if (error instanceof StepRefused) return error.code;
          throw error;
        }
      }),
    );
  }
  static async greet(wf: Workflow, name: string): Promise<string> {
    await wf.sleep(100);
    if (name === "nobody") throw new Invalid("there is nobody to greet");
    return `hello ${name}`;
  }
}

/** Sends a model the whole conversation, until it wants no more tools. */
export class Agent {
  begin(cx: Cx): void {
    cx.start("run", Agent.run);
  }
  static async run(wf: Workflow): Promise<Int> {
    const messages = [{ role: "user", content: "plan a trip" }];
    for (;;) {
      const said = (await wf.http("api").post("/model", messages)).json() as { text: string; tool: string | null };
      messages.push({ role: "assistant", content: said.text });
      if (!said.tool) return messages.length;
      messages.push({ role: "tool", content: (await wf.http("api").post(said.tool)).text() });
    }
  }
}

export class Reader {
  countRows(cx: Cx, pages: Int, bytes: Int): void {
    cx.start("run", Reader.rows, pages, bytes);
  }
  countBytes(cx: Cx, pages: Int, bytes: Int): void {
    cx.start("run", Reader.bytes, pages, bytes);
  }
  static async rows(wf: Workflow, pages: Int, bytes: Int): Promise<Int> {
    let rows = 0;
    for (let page = 0; page < pages; page++)
      rows += ((await wf.http("api").get(`/rows/${bytes}?page=${page}`)).json() as unknown[]).length;
    return rows;
  }
  static async bytes(wf: Workflow, pages: Int, bytes: Int): Promise<Int> {
    let sum = 0;
    for (let page = 0; page < pages; page++)
      sum += (await wf.http("api").get(`/text/${bytes}?page=${page}`)).text().length;
    return sum;
  }
}

/** A run that reads its object's chat history. */
export class Session {
  private lines = new Table<Int, string>();

  say(cx: Cx, text: string): void {
    this.lines.set(this.lines.count(), text);
  }
  history(): string[] {
    return [...this.lines.values()];
  }
  begin(cx: Cx): void {
    cx.start("run", Session.run);
  }
  static async run(wf: Workflow): Promise<Int> {
    return JSON.stringify(await wf.to(Session, wf.key).history()).length;
  }
}

async function next(wf: Workflow): Promise<Int | undefined> {
  return wf.signal<Int>("item", { timeout: 150 });
}

/** Records each signal by a step, between time-outs. */
export class Inbox {
  private items: Int[] = [];

  begin(cx: Cx, count: Int): void {
    cx.start("run", Inbox.run, count);
  }
  send(cx: Cx, items: Int[]): void {
    for (const item of items) cx.signal("run", "item", item);
  }
  record(cx: Cx, item: Int): Int[] {
    this.items.push(item);
    return this.items;
  }
  static async run(wf: Workflow, count: Int): Promise<Int[]> {
    let recorded: Int[] = [];
    while (recorded.length < count) {
      const item = await next(wf);
      if (item !== undefined) recorded = await wf.to(Inbox, wf.key).record(item);
    }
    return recorded;
  }
}
