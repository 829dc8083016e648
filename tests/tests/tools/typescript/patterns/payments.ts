// Patterns in which a lost signal or cancellation costs money.

import { type Cx, type Int, StepRefused, type Workflow, days, minutes } from "raftkv-plugin";

/** A saga. */
export class Trip {
  book(cx: Cx): void {
    cx.start("run", Trip.run);
  }
  static async run(wf: Workflow): Promise<string> {
    const api = wf.http("api");
    const undo: (() => Promise<unknown>)[] = [];
    try {
      for (const part of ["flight", "car", "hotel"]) {
        await api.post(`/${part}`);
        undo.push(() => api.delete(`/${part}`));
      }
      return "booked";
    } catch (error) {
      for (const step of undo.reverse()) await step();
      throw error;
    }
  }
}

/** Payment reminders. */
export class Invoice {
  send(cx: Cx): void {
    cx.start("run", Invoice.run);
  }
  pay(cx: Cx): boolean {
    return cx.signal("run", "paid");
  }
  static async run(wf: Workflow): Promise<string> {
    for (let reminder = 1; reminder <= 3; reminder++) {
      if (await Promise.race([wf.signal("paid").then(() => true), wf.sleep(days(1))])) return "paid";
      await wf.http("api").post(`/reminders/${reminder}`);
    }
    return "escalated";
  }
}

async function decision(wf: Workflow): Promise<string | undefined> {
  const isApproved = await wf.signal<boolean>("decide", { timeout: days(1) });
  return isApproved === undefined ? undefined : isApproved ? "approved" : "rejected";
}

/** An approval with a time-out. */
export class Expense {
  submit(cx: Cx): void {
    cx.start("run", Expense.run);
  }
  submitReminding(cx: Cx): void {
    cx.start("run", Expense.reminding);
  }
  decide(cx: Cx, isApproved: boolean): boolean {
    return cx.signal("run", "decide", isApproved);
  }
  static async run(wf: Workflow): Promise<string> {
    const isApproved = await Promise.race([wf.signal<boolean>("decide"), wf.sleep(days(1))]);
    if (isApproved) await wf.http("api").post("/pay");
    return isApproved ? "paid" : isApproved === false ? "rejected" : "timed out";
  }
  static async reminding(wf: Workflow): Promise<string> {
    for (let round = 0; round < 3; round++) {
      const answer = await decision(wf);
      if (answer) return answer;
      await wf.http("api").post("/remind");
    }
    return "timed out";
  }
}

/** A subscription that lasts for years. */
export class Subscription {
  join(cx: Cx): void {
    cx.start("run", Subscription.run);
  }
  joinWithTrial(cx: Cx): void {
    cx.start("run", Subscription.withTrial);
  }
  leave(cx: Cx): boolean {
    return cx.signal("run", "leave");
  }
  static async run(wf: Workflow): Promise<Int> {
    for (let month = 1; ; month++) {
      await wf.http("api").post("/charge", { month });
      await wf.http("api").post("/receipt", { month });
      if (await Promise.race([wf.signal("leave").then(() => true), wf.sleep(days(30))])) {
        await wf.http("api").post("/goodbye");
        return month;
      }
    }
  }
  static async withTrial(wf: Workflow): Promise<Int> {
    let hasLeft = false;
    let month = 0;
    wf.onSignal("leave", () => (hasLeft = true));
    await wf.until(() => hasLeft, days(30));
    while (!hasLeft && month < 12) {
      await wf.http("api").post("/charge", { month: ++month });
      await wf.sleep(days(30));
    }
    return month;
  }
}

async function using<T>(release: () => Promise<unknown>, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } finally {
    await release();
  }
}

/** A cancellation with clean-up. */
export class Job {
  begin(cx: Cx, form: "block" | "helper" | "method"): void {
    cx.start("run", Job.run, form);
  }
  order(cx: Cx): void {
    cx.start("run", Job.ordering);
  }
  stop(cx: Cx): boolean {
    return cx.cancel("run");
  }
  static async run(wf: Workflow, form: "block" | "helper" | "method"): Promise<string> {
    const api = wf.http("api");
    await api.post("/machine");
    if (form === "helper") {
      await using(
        () => api.delete("/machine"),
        () => api.post("/work"),
      );
    } else if (form === "method") {
      await api.post("/work").finally(() => api.delete("/machine"));
    } else {
      try {
        await api.post("/work");
      } finally {
        await api.delete("/machine");
      }
    }
    await api.post("/bill");
    return "finished";
  }
  static async ordering(wf: Workflow): Promise<string> {
    const api = wf.http("api");
    try {
      await api.get("/coupon");
    } catch (error) {
      if (!(error instanceof StepRefused && error.status === 404)) throw error;
    }
    await api.post("/work");
    await api.post("/charge");
    await api.post("/ship");
    return "shipped";
  }
}

/** A call with a deadline. */
export class Booking {
  book(cx: Cx): void {
    cx.start("run", Booking.run);
  }
  static async run(wf: Workflow): Promise<string> {
    await wf.http("api").post("/seat");
    try {
      await wf.http("api", { deadline: minutes(5) }).post("/charge");
      return "paid";
    } catch (error) {
      if (!(error instanceof StepRefused)) throw error;
      await wf.shield(() => wf.http("api").delete("/seat"));
      return "gave up";
    }
  }
}
