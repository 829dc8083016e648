// Makes a request in each way that can wait, and gives up on some.

import { StepRefused, StepUnknown } from "raftkv-plugin";
import type { Cx, HttpResponse, Int, Outcome, Workflow } from "raftkv-plugin";

const WAIT_MS = 4000;

export default class Probe {
  private notes: string[] = [];

  plan(cx: Cx): void {
    cx.start("pay", Probe.pay);
    cx.timer("bill").after(WAIT_MS, this.bill);
    cx.http("api").after(WAIT_MS).post("/200/delay");
    cx.to(Probe, "next").after(WAIT_MS).relay();
    cx.keyspace("other").to(Probe, "desk").after(WAIT_MS).hear();
  }
  static async pay(wf: Workflow): Promise<void> {
    await wf.sleep(WAIT_MS);
    await wf.http("api").post("/200/workflow", { at: Date.now() });
    await wf.http("api").post("/200/workflow", { at: Date.now() });
  }
  private bill(cx: Cx): void {
    cx.http("api").reply(this.billed).post("/200/timer", { at: Date.now() });
  }
  private billed(cx: Cx, outcome: Outcome<HttpResponse>): void {
    cx.http("api").post(`/200/callback-${outcome.kind}`);
    cx.http("ungranted", { deadline: 0 }).reply(this.answered).post("/");
  }
  relay(cx: Cx): void {
    cx.http("api").post("/200/handler");
  }
  hear(cx: Cx): void {
    this.notes.push(`from ${cx.sender?.key ?? ""}`);
  }

  ask(cx: Cx, status: Int): void {
    cx.http("api", { attempts: 2, idempotencyKey: `own-${status}` }).reply(this.answered).post(`/${status}/callback`);
    cx.start("ask", Probe.asking, status);
  }
  private answered(cx: Cx, outcome: Outcome<HttpResponse>): void {
    if (outcome.kind !== "done") this.notes.push(`${outcome.kind} ${String(outcome.response?.text())}`);
  }
  static async asking(wf: Workflow, status: Int): Promise<void> {
    try {
      await wf.http("api", { attempts: 2, deadline: 3_600_000 }).post(`/${status}/step`);
    } catch (error) {
      if (!(error instanceof StepRefused || error instanceof StepUnknown)) throw error;
      const kind = error instanceof StepRefused ? "refused" : "unknown";
      await wf.shield(() => wf.to(Probe, wf.key).note(`${kind} ${String(error.response?.text())}`));
    }
  }
  note(cx: Cx, text: string): void {
    this.notes.push(text);
  }

  insist(cx: Cx, name: string): void {
    cx.start(name, Probe.insisting, name);
  }
  static async insisting(wf: Workflow, name: string): Promise<void> {
    await wf.http("api").post(`/503/${name}`);
  }
  noted(): string[] {
    return this.notes;
  }
}
