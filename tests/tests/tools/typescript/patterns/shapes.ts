// Cancellations and restarts in ordinary code. The tests cancel while the endpoint has the first request for /hold.

import pLimit from "p-limit";
import { Cancelled, type Cx, type Int, StepRefused, type Workflow, days, hours } from "raftkv-plugin";

const post = (wf: Workflow, name: string) => wf.http("api").post(`/${name}`);
const item = (wf: Workflow, n: number) => post(wf, n === 0 ? "hold" : "send");
const upTo = (count: number) => Array.from({ length: count }, (_, n) => n);

async function release(wf: Workflow): Promise<void> {
  await wf.sleep(hours(1));
  await post(wf, "release");
}

async function again(wf: Workflow, tries: number): Promise<unknown> {
  try {
    return await item(wf, 3 - tries).then(() => post(wf, "send"));
  } catch (error) {
    if (tries === 1) throw error;
    return again(wf, tries - 1);
  }
}

function againInCallback(wf: Workflow, path: string): Promise<unknown> {
  return post(wf, path)
    .then(() => post(wf, "send"))
    .catch((error: unknown) => (error instanceof StepRefused ? againInCallback(wf, "hold") : Promise.reject(error)));
}

/** Begins the next task in a `finally` of the one before. */
function oneAtATime(): (task: () => Promise<unknown>) => Promise<unknown> {
  const queue: (() => void)[] = [];
  const next = (): void => {
    queue.shift();
    queue[0]?.();
  };
  return (task) =>
    new Promise((resolve, reject) => {
      if (queue.push(() => void task().finally(next).then(resolve, reject)) === 1) queue[0]?.();
    });
}

const SHAPES = {
  async pages(wf: Workflow) {
    for (const n of upTo(4)) await Promise.allSettled([item(wf, n)]);
  },
  async limit(wf: Workflow) {
    const limit = pLimit(1);
    try {
      await Promise.all(upTo(6).map((n) => limit(() => item(wf, n))));
    } finally {
      await limit(() => release(wf));
    }
  },
  async ownLimit(wf: Workflow) {
    const limit = oneAtATime();
    await Promise.allSettled(upTo(4).map((n) => limit(() => item(wf, n))));
  },
  async ignoring(wf: Workflow) {
    const limit = pLimit(1);
    await Promise.allSettled([Promise.all(upTo(6).map((n) => limit(() => item(wf, n))))]);
    wf.ignoreCancel();
    await release(wf);
  },
  async workers(wf: Workflow) {
    const work = async (n: number) => {
      for (;;) {
        try {
          await (n === 0 ? item(wf, 0) : wf.sleep(days(1)));
        } finally {
          await wf.sleep(hours(n));
          await post(wf, "release");
        }
      }
    };
    await Promise.all(upTo(3).map(work));
  },
  async generator(wf: Workflow) {
    async function* pages() {
      try {
        for (const n of upTo(3)) yield await item(wf, n);
      } finally {
        await release(wf);
      }
    }
    for await (const page of pages()) void page;
  },
  recursion: (wf: Workflow) => again(wf, 3),
  recursingCallback: (wf: Workflow) => againInCallback(wf, "refused"),
  async backOff(wf: Workflow) {
    await item(wf, 0);
    for (let round = 0; ; round++) {
      try {
        return await post(wf, "send");
      } catch (error) {
        if (!(error instanceof StepRefused)) await wf.sleep(hours(2 ** round));
      }
    }
  },
  async undoing(wf: Workflow) {
    try {
      await post(wf, "refused");
    } catch (error) {
      await item(wf, 0);
      await release(wf);
      throw error;
    }
  },
  async handled(wf: Workflow) {
    const acknowledged = wf.signal("never", { timeout: hours(1) });
    try {
      await item(wf, 0);
      await item(wf, 1);
    } catch (error) {
      if (!(error instanceof Cancelled)) throw error;
      return wf.shield(async () => {
        await acknowledged;
        await release(wf);
      });
    }
  },
  async undoingCallback(wf: Workflow) {
    await post(wf, "refused").catch(async (error: unknown) => {
      await item(wf, 0);
      await release(wf);
      throw error;
    });
  },
  async refund(wf: Workflow) {
    try {
      await post(wf, "refused");
    } catch (error) {
      if (!(error instanceof StepRefused)) throw error;
      await wf.shield(() => item(wf, 0).then(() => release(wf)));
    }
    await post(wf, "send");
  },
  async fallback(wf: Workflow) {
    try {
      return await item(wf, 0).then(() => post(wf, "send"));
    } catch (error) {
      if (!(error instanceof StepRefused)) await wf.signal("approved");
    }
    await post(wf, "send");
  },
  async leaf(wf: Workflow) {
    await wf.sleep(days(1)).finally(() => release(wf));
    await post(wf, "send");
  },
  async earlier(wf: Workflow): Promise<unknown> {
    void wf.child("child", Shape.run, "leaf");
    await wf.sleep(1);
    return wf.restart("pages");
  },
  async alone(wf: Workflow): Promise<unknown> {
    const steps = [post(wf, "busy"), wf.child("child", Shape.run, "leaf"), wf.sleep(days(1))];
    await wf.sleep(1);
    for (const step of steps) wf.cancel(step);
    const ends = await Promise.allSettled(steps);
    await post(wf, "send");
    return ends.map((end) => end.status === "rejected" && (end.reason as StepRefused).code).join();
  },
};

export default class Shape {
  begin(cx: Cx, shape: keyof typeof SHAPES): void {
    cx.start("run", Shape.run, shape);
  }
  stop(cx: Cx): boolean {
    return cx.cancel("run");
  }
  static async run(wf: Workflow, shape: keyof typeof SHAPES): Promise<unknown> {
    return (await SHAPES[shape](wf)) ?? null;
  }

  bill(cx: Cx): void {
    cx.start("run", Shape.billing, 0);
  }
  static async billing(wf: Workflow, from: Int): Promise<void> {
    const mayRestart = async (month: number) => (month - from === 1 ? wf.restart(month + 1) : undefined);
    try {
      for (let month = from; month < 4; month++) {
        await post(wf, `charge${month}`);
        await Promise.allSettled([mayRestart(month).catch(() => wf.shield(() => post(wf, "refund")))]);
      }
    } catch (error) {
      await post(wf, "refund");
      throw error;
    } finally {
      await release(wf);
    }
  }

  count(cx: Cx): void {
    cx.start("run", Shape.counting, 0);
  }
  add(cx: Cx, times: Int): void {
    for (const _ of upTo(times)) cx.signal("run", "add");
  }
  static async counting(wf: Workflow, total: Int): Promise<Int> {
    let begun = 0;
    wf.onSignal("add", async () => {
      begun++;
      await post(wf, "add");
      await wf.sleep(hours(1));
      total++;
    });
    return (await wf.until(() => begun >= 3, days(1))) ? wf.restart(total) : total;
  }
}
