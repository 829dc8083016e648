import { Cancelled, type Cx, Invalid, StepRefused, type Workflow } from "raftkv-plugin";
import { orElse, using } from "using";

const missing = undefined as unknown as { name: string };

async function isPaid(wf: Workflow): Promise<boolean> {
  return (await wf.signal<boolean>("paid", { timeout: 1 })) ?? false;
}

/** Each fails as a library does, with an exception that the author has not made. */
const SLIPS: Record<string, () => unknown> = {
  range: () => (1).toFixed(101),
  syntax: () => JSON.parse("{") as unknown,
  library: () => rethrow(Error("no decimal")),
  schema: () => rethrow(Object.assign(Error("no id"), { issues: [{ message: "no id" }] })),
};

function rethrow(error: unknown): never {
  throw error;
}

function isCancelled(error: unknown): boolean {
  return error instanceof Cancelled;
}

export class Part {
  static async make(wf: Workflow): Promise<string> {
    return wf.signal<string>("size");
  }
}

export const types = { Part };

export default class Job {
  private notes: string[] = [];

  begin(cx: Cx, how: string): void {
    cx.start("run", Job.work, how);
  }

  note(cx: Cx, note: string): void {
    this.notes.push(note);
  }

  /** Begins again if its run has ended. */
  slip(cx: Cx, slip: string, shape: string): void {
    cx.forget("run");
    cx.start("run", Job.slipping, slip, shape);
  }

  validate(cx: Cx): void {
    SLIPS["schema"]?.();
  }

  ask(cx: Cx, id: string): void {
    if (!cx.signal("run", "asked", id)) throw new Invalid("the job has ended");
    cx.start(id, Job.question);
  }

  static async question(wf: Workflow): Promise<string | undefined> {
    return wf.signal<string>("answer", { timeout: 60_000 });
  }

  /** @message */
  answer(cx: Cx, id: string, stage: string): void {
    cx.signal(id, "answer", stage);
  }

  noted(): string[] {
    return this.notes;
  }

  tell(cx: Cx, signal: string, value: unknown): void {
    cx.signal("run", signal === "size" ? "size" : "paid", value);
  }

  static async work(wf: Workflow, how: string): Promise<unknown> {
    const note = (text: string): Promise<void> => wf.to(Job, wf.key).note(text);
    switch (how) {
      case "package":
        return using(() => note("work"), () => note("undo"));
      case "package's fallback":
        return orElse(() => wf.sleep(1), () => note("other"));
      case "finally":
        try {
          return await note("work");
        } finally {
          await note("undo");
        }
      case "catch":
        try {
          throw await note("work").then(() => new Invalid("late"));
        } catch (error) {
          await note("undo");
          throw error;
        }
      case "then":
        return note("work")
          .then(() => Promise.reject(new Invalid("late")))
          .then(undefined, (error: unknown) => note("undo").then(() => Promise.reject(error)));
      case "bug before catch":
        try {
          return await note("work").then(() => missing.name);
        } catch (error) {
          await note("undo");
          throw error;
        }
      case "bug before finally":
        try {
          return await note("work").then(() => missing.name);
        } catch (error) {
          if (error instanceof StepRefused) return "refused";
          throw error;
        } finally {
          await note("undo");
        }
      case "bug in a line":
        // These are one line in the bundle, whose columns the added code moves.
        return note("work")
          .then(undefined, rethrow)
          .then(() => missing.name)
          .then(String);
      case "handled":
        try {
          try {
            return missing.name;
          } finally {
            await note("undo");
          }
        } catch (error) {
          if (error instanceof TypeError) return "handled";
          await wf.shield(() => note("other"));
          throw error;
        }
      case "asked":
        wf.onSignal<string>("asked", (id) => wf.to(Job, wf.key).answer(id, how));
        return wf.signal("leave");
      case "ticks":
        return Job.ticks();
      default:
        return wf.sleep(1);
    }
  }

  static async slipping(wf: Workflow, slip: string, shape: string): Promise<unknown> {
    const undo = (): Promise<void> => wf.to(Job, wf.key).note("undo");
    const work = async (): Promise<void> => {
      await wf.to(Job, wf.key).note("work");
      if (slip === "method") await wf.to(Job, wf.key).validate();
      if (slip === "path") await wf.http("api").get("/a b");
      if (slip === "header") await wf.http("api").header("x-note", "\n").get("/");
      if (slip === "own") throw new Error("late");
      SLIPS[slip]?.();
    };
    if (shape === "callback") return wf.shield(() => work().catch(undo));
    if (shape === "settled") {
      const [{ status }] = await Promise.allSettled([work()]);
      return status === "rejected" && undo();
    }
    if (shape === "tested") {
      try {
        return await work();
      } catch (error) {
        if (!(error instanceof SyntaxError)) throw error;
        return wf.shield(undo);
      }
    }
    if (shape === "close") {
      try {
        return SLIPS[slip]?.();
      } catch {
        return wf.shield(undo);
      }
    }
    try {
      return await work();
    } catch (error) {
      if (shape === "swallow") return wf.shield(undo);
      await wf.shield(undo);
      throw error;
    }
  }

  /** The order of microtasks around clean-up code. */
  private static async ticks(): Promise<string> {
    let order = "";
    const add = (mark: string | number): string => (order += String(mark));
    const clock = async (): Promise<void> => {
      for (let tick = 0; tick < 6; tick++) await Promise.resolve(add(tick));
    };
    const work = async (): Promise<void> => {
      try {
        await Promise.reject(new Invalid("no"));
      } catch (error) {
        await Promise.resolve(add("c"));
        throw error;
      } finally {
        await Promise.resolve(add("f"));
      }
    };
    await Promise.all([clock(), work().then(undefined, (error) => add(error instanceof Invalid ? "t" : "?"))]);
    return order;
  }

  /** Never started: the build must have nothing to say about these forms. */
  static async sound(wf: Workflow): Promise<unknown> {
    const api = wf.http("api");
    wf.onSignal("size", (size: number) => size);
    await Promise.race([wf.signal("leave").then(() => true), wf.sleep(1)]);
    await Promise.race([wf.child("part", Part.make), wf.child("work", Job.work, "x"), wf.sleep(1)]);
    const begin = (work: () => Promise<unknown>): Promise<unknown> => work();
    const paid = await begin(() => isPaid(wf));
    await Promise.race([begin(() => wf.sleep(1)), wf.sleep(2)]);
    await Promise.race([wf.sleep(paid ? 1 : 2), wf.signal("leave")]);
    const count = (): number => {
      let sum = 0;
      for (const one of [1, 2]) sum += one;
      return sum;
    };
    await Promise.race([wf.signal("leave").then(count), wf.sleep(1)]);
    await Promise.race([api.get("/"), wf.sleep(1)]);
    const pool = [api.post("/a"), api.post("/b")];
    await Promise.race([...pool, wf.sleep(1)]);
    await Promise.allSettled(pool);
    await Promise.any([api.get("/a"), wf.sleep(1).then(() => api.get("/b"))]);
    const slow = api.post("/");
    if (!(await Promise.race([slow, wf.sleep(1)]))) await api.post("/still-working");
    await slow;

    await api.get("/").catch(rethrow);
    await api.get("/").catch((error: unknown) => (isCancelled(error) ? rethrow(error) : undefined));
    await wf.shield(() => api.get("/").catch(() => undefined));
    try {
      JSON.parse("{");
    } catch {
      console.log("no step");
    }
    try {
      await api.post("/");
    } catch (error) {
      for (const path of ["/a", "/b"]) if (await api.delete(path).catch(() => undefined)) break;
      if (paid) throw new Invalid("failed");
      else throw error;
    }
    try {
      await api.post("/");
    } catch (error) {
      if (error instanceof StepRefused) return error.response?.json();
      throw error;
    }
    const pause = (round: number): Promise<void> => wf.sleep(2 ** round);
    const undo = (): Promise<unknown> => wf.shield(() => api.delete("/"));
    for (let round = 0; round < 3; round++) {
      try {
        await api.post("/");
        break;
      } catch (error) {
        if (!(error instanceof StepRefused)) throw error;
        if (round === 0) {
          await pause(round);
          continue;
        }
        if (paid) await pause(round);
        else await undo();
        await Promise.race([pause(round), wf.signal("leave")]);
      }
    }
    try {
      await api.post("/");
    } catch {
      wf.ignoreCancel();
      await api.delete("/");
      return "failed";
    }
    wf.ignoreCancel();
    return api.get("/").catch(() => undefined).then(() => "done");
  }
}
