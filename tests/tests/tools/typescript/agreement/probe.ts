// Runs the cases of `tests/fixtures/calls.json`. Its twin in Rust is in `sdk/tests/sdk/agreement.rs`.

import type { Cx, HttpResponse, Int, Outcome, Workflow } from "raftkv-plugin";

export interface Terms {
  endpoint?: string;
  path?: string;
  attempts?: Int;
  timeout?: Int;
  deadline?: Int;
}

function shown(kind: string, response: HttpResponse | undefined): string {
  if (!response) return kind;
  const { length } = response.body;
  const names = Object.keys(response.headers).filter((name) => name.startsWith("x-") || name === "set-cookie");
  return [kind, response.status, length < 4096 ? length : `${Math.floor(length / 1024)}k`, ...names].join(" ");
}

export default class Probe {
  private notes: string[] = [];

  begin(cx: Cx, how: string, terms: Terms): void {
    const { endpoint = "api", path = "/", ...options } = terms;
    const post = (to: string, end: string) => cx.http(to, options).reply(this.answered).post(`/${cx.key}${end}`, 1);
    if (how === "both") for (const end of ["/0", "/1"]) post("api", end);
    else if (how === "many") for (let number = 0; number < 17; number++) post(`e${number}`, "/");
    else if (how === "race") cx.start("run", Probe.racing);
    else if (how === "read") cx.start("run", Probe.reading);
    else if (how === "ticks") cx.start("run", Probe.ticking);
    else post(endpoint, path);
  }

  private answered(cx: Cx, outcome: Outcome<HttpResponse>): void {
    if (outcome.kind === "refused" && !outcome.response) this.notes.push(outcome.code);
    else this.notes.push(shown(outcome.kind, outcome.kind === "done" ? outcome.answer : outcome.response));
  }

  static async racing(wf: Workflow): Promise<void> {
    const step = wf.to(Probe, wf.key).note("step");
    const note = await Promise.race([step.then(() => "won"), wf.sleep(50_000).then(() => "lost")]);
    await wf.to(Probe, wf.key).note(note);
  }

  static async reading(wf: Workflow): Promise<void> {
    const probe = wf.to(Probe, wf.key);
    const response = await wf.http("api").get(`/${wf.key}/`).catch(() => undefined);
    await probe.note(shown(response ? "done" : "unknown", response));
    await probe.note(String((await probe.text(300_000)).length));
  }

  text(length: Int): string {
    return "x".repeat(length);
  }

  static async ticking(wf: Workflow): Promise<void> {
    for (let round = 0; round < 4; round++) {
      await wf.sleep(500);
      await wf.to(Probe, wf.key).note("tick");
    }
  }

  tell(cx: Cx, key: string, text: string): void {
    cx.to(Probe, key).reply(this.told, text).note(text);
  }

  private told(cx: Cx, outcome: Outcome, text: string): void {
    this.notes.push(text);
  }

  note(cx: Cx, text: string): void {
    this.notes.push(text);
  }

  noted(): string[] {
    return this.notes;
  }
}
