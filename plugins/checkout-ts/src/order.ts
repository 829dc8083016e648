import { Cancelled, Conflict, Invalid, StepRefused, days } from "raftkv-plugin";
import type { Cx, Uint32, WebhookRequest, Workflow } from "raftkv-plugin";

import { Stock } from "./stock.js";

export interface Line {
  sku: string;
  count: Uint32;
}
type End = "shipped" | "sold_out" | "declined" | "cancelled" | "overdue";
type Status = "new" | "reserving" | "charging" | "paid" | End;

/** One checkout. */
export class Order {
  private history: Status[] = [];
  private held: Line[] = [];
  private tracking: string | null = null;

  /** Reserves, charges and waits for the shipment. If the order ends otherwise, it undoes its steps. */
  static async checkout(wf: Workflow, lines: Line[]): Promise<End> {
    const undo: (() => Promise<unknown>)[] = [];
    // With keys of its own, the order is charged once even if it is placed again after a restore.
    // A restore also gives its number out again, so the keys have the amount.
    const payments = (effect: string, amount: number) =>
      wf.http("payments", { idempotencyKey: `${effect}-${encodeURIComponent(wf.key)}-${amount}` });
    let end: End;
    try {
      let amount = 0;
      for (const { sku, count } of lines) {
        amount += await wf.to(Stock, sku).reserve(count);
        undo.push(() => wf.to(Stock, sku).release(count));
      }
      await wf.to(Order, wf.key).record("charging", lines);
      // A cancellation would stop the charge's retries, and could leave its outcome unknown.
      await wf.shield(() => payments("charge", amount).post("/charges", { order: wf.key, amount }));
      undo.push(() => payments("refund", amount).post("/refunds", { order: wf.key, amount }));
      await wf.to(Order, wf.key).record("paid", lines);
      const tracking = await wf.signal<string>("shipped", { timeout: days(14) });
      end = tracking ? "shipped" : "overdue";
    } catch (error) {
      if (error instanceof Cancelled) end = "cancelled";
      else if (error instanceof StepRefused) end = error.code === "sold_out" ? "sold_out" : "declined";
      // After StepUnknown the customer may have paid. The run fails, and the items stay held.
      else throw error;
    }
    // The point of no return.
    wf.ignoreCancel();
    end = await wf.to(Order, wf.key).close(end);
    if (end !== "shipped") await Promise.all(undo.map((step) => step()));
    return end;
  }

  /** @message */
  place(cx: Cx, lines: Line[]): void {
    this.history.push("reserving");
    cx.start("checkout", Order.checkout, lines);
  }
  /** @message */
  record(cx: Cx, status: Status, held: Line[]): void {
    this.history.push(status);
    this.held = held;
  }
  /** Decides the end: a shipment that is reported until now still counts. @message */
  close(cx: Cx, proposed: End): End {
    const end = this.tracking === null ? proposed : "shipped";
    this.record(cx, end, end === "shipped" ? this.held : []);
    return end;
  }
  /** The carrier's report, which may come several times. @webhook */
  shipped(cx: Cx, request: WebhookRequest): void {
    const { tracking } = request.json() as { tracking?: unknown };
    if (typeof tracking !== "string" || tracking === "" || tracking.length > 100) {
      throw new Invalid("tracking has 1 to 100 characters");
    }
    if (this.tracking !== null) return;
    if (this.history.at(-1) !== "paid") throw new Conflict(`${cx.key} awaits no shipment`);
    this.tracking = tracking;
    cx.signal("checkout", "shipped", tracking);
  }
  cancel(cx: Cx): void {
    if (this.tracking !== null) throw new Conflict(`${cx.key} is on its way`);
    if (!cx.cancel("checkout")) throw new Conflict(`${cx.key} has ended`);
  }
  show(): { status: Status; history: Status[]; held: Line[]; tracking: string | null } {
    return { status: this.history.at(-1) ?? "new", history: this.history, held: this.held, tracking: this.tracking };
  }
}
