import type { Cx, HttpResponse, Int, Outcome, WebhookRequest, Workflow } from "raftkv-plugin";

const size = (value: unknown): Int => (Array.isArray(value) ? value.length : typeof value === "object" ? -1 : -2);

export default class Reader {
  private kept: unknown = null;
  private answered: Int = 0;

  take(cx: Cx, value: unknown): Int {
    return size(value);
  }
  orders(cx: Cx, value: { id: unknown; name: string; price: number; paid: boolean }[]): Int {
    return value.length;
  }
  numbers(cx: Cx, value: number[]): Int {
    return value.length;
  }
  keep(cx: Cx, value: unknown): void {
    this.kept = value;
  }
  get(): unknown {
    return this.kept;
  }

  /** @webhook */
  hook(cx: Cx, request: WebhookRequest): Int {
    return size(request.json());
  }

  /**
   * Writes the parsed body so that a `bigint`, an infinite number and -0 can be told apart.
   * @webhook
   */
  show(cx: Cx, request: WebhookRequest): string {
    const marked = (_: string, value: unknown): unknown =>
      typeof value === "bigint" ? `${value}n` : typeof value === "number" ? `${value} ${1 / value > 0}` : value;
    return JSON.stringify(request.json(), marked);
  }

  fetch(cx: Cx): void {
    cx.http("api").reply(this.got).get("/");
  }
  private got(cx: Cx, outcome: Outcome<HttpResponse>): void {
    if (outcome.kind === "done") this.answered = size(outcome.answer?.json());
  }
  answer(): Int {
    return this.answered;
  }

  begin(cx: Cx): void {
    cx.start("run", Reader.page);
  }
  static async page(wf: Workflow): Promise<Int> {
    return size((await wf.http("api").get("/")).json());
  }

  relay(cx: Cx, values: number[]): void {
    cx.start("run", Reader.pass, values);
  }
  static async pass(wf: Workflow, values: number[]): Promise<Int> {
    return await wf.to(Reader, "b").numbers(values);
  }

  stall(cx: Cx): void {
    cx.start("run", Reader.wait);
  }
  static async wait(wf: Workflow): Promise<void> {
    await wf.to(Reader, "b").spin();
  }
  spin(cx: Cx): void {
    for (let turn = 0; turn >= 0; turn++);
  }
}
