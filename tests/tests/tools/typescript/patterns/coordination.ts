// Patterns in which many callers share something.

import { type Cx, type Int, type Workflow, hours, minutes, seconds } from "raftkv-plugin";

/** Sends its items ten at a time, or a second after the first. */
export class Batcher {
  add(cx: Cx, item: Int): void {
    if (!cx.run("run")) cx.start("run", Batcher.run);
    cx.signal("run", "item", item);
  }
  static async run(wf: Workflow): Promise<void> {
    for (;;) {
      const batch = [await wf.signal<Int>("item")];
      const timeout = new Date(Date.now() + seconds(1));
      while (batch.length < 10) {
        const item = await wf.signal<Int>("item", { timeout });
        if (item === undefined) break;
        batch.push(item);
      }
      await wf.http("api").post("/batches", batch);
    }
  }
}

/** Lets one caller pass each second. */
export class Limiter {
  private freeAt = 0;

  reserve(cx: Cx): Date {
    const at = Math.max(this.freeAt, Date.now());
    this.freeAt = at + seconds(1);
    return new Date(at);
  }
}

export class Caller {
  call(cx: Cx): void {
    cx.start("run", Caller.run);
  }
  static async run(wf: Workflow): Promise<void> {
    await wf.sleep(await wf.to(Limiter, "api").reserve());
    await wf.http("api").post("/limited");
  }
}

/** Grants itself to one worker at a time, for an hour at most. */
export class Mutex {
  acquire(cx: Cx, worker: string): void {
    if (!cx.run("run")) cx.start("run", Mutex.run);
    cx.signal("run", "acquire", worker);
  }
  release(cx: Cx): void {
    cx.signal("run", "release");
  }
  static async run(wf: Workflow): Promise<void> {
    for (;;) {
      await wf.to(Worker, await wf.signal<string>("acquire")).grant();
      await Promise.race([wf.signal("release"), wf.sleep(hours(1))]);
    }
  }
}

export class Worker {
  work(cx: Cx): void {
    cx.start("run", Worker.run);
  }
  grant(cx: Cx): void {
    cx.signal("run", "granted");
  }
  static async run(wf: Workflow): Promise<void> {
    await wf.to(Mutex, "printer").acquire(wf.key);
    await wf.signal("granted");
    try {
      await wf.http("api").post(`/printer/${wf.key}`);
      await wf.sleep(minutes(1));
    } finally {
      await wf.http("api").delete(`/printer/${wf.key}`);
      await wf.to(Mutex, "printer").release();
    }
  }
}
