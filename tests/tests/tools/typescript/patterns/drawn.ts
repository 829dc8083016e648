// Runs the programs that `drawn.test.ts` draws. A request's path says whether it is work or clean-up.

import pLimit from "p-limit";
import { Cancelled, type Cx, type Int, StepRefused, type Workflow, minutes } from "raftkv-plugin";

/** The test builds a second version, in which this is true. */
const IS_NEXT: boolean = false;

export interface Operation {
  kind: string;
  /** Unique in its program. */
  id: Int;
  parts: Operation[];
}

function swallow(error: unknown): undefined {
  if (!(error instanceof StepRefused || error instanceof Cancelled)) throw error;
  return undefined;
}

async function perform(wf: Workflow, { kind, id, parts }: Operation, rest: () => Promise<never>): Promise<unknown> {
  const post = (what: string) => wf.http("api").post(`/${wf.name}/${what}/${id}`, IS_NEXT);
  const inner = (part: Operation) => perform(wf, part, rest);
  const inTurn = async () => {
    for (const part of parts) await inner(part);
  };
  const fail = () => inTurn().then(() => post("refused"));
  const cleanUp = async () => {
    await post("enter");
    await wf.sleep(minutes(1));
    await post("leave");
  };
  switch (kind) {
    case "work":
    case "refused":
      return post(kind);
    case "sleep":
      return wf.sleep(minutes(1 + (id % 3)));
    case "race":
      return Promise.race([wf.signal("never"), wf.sleep(minutes(1))]);
    case "all":
      return Promise.all(parts.map(inner));
    case "settled":
      return Promise.allSettled(parts.map(inner));
    case "limit": {
      const limit = pLimit(2);
      return Promise.allSettled(parts.map((part) => limit(() => inner(part))));
    }
    case "child":
      return wf.child(`child${id}`, Drawn.run, parts, 0);
    case "detached":
      return void wf.child(`child${id}`, Drawn.run, parts, 0);
    case "restart":
      return rest();
    case "catch":
      try {
        return await inTurn();
      } catch (error) {
        return swallow(error);
      }
    case "undo":
      return fail().catch((error: unknown) => (error instanceof Cancelled ? wf.shield(cleanUp) : undefined));
    case "fallback":
      await fail().catch(swallow);
      return post("work");
    case "refund": {
      const work = () => post("acquire").then(fail);
      // A run under way goes on when its `catch` gets a shield.
      const undone = async () => {
        try {
          await work();
        } catch (error) {
          await cleanUp();
          throw error;
        }
      };
      try {
        return await (IS_NEXT ? work() : undone());
      } catch (error) {
        if (IS_NEXT) await wf.shield(cleanUp);
        return swallow(error);
      }
    }
    case "finally":
      try {
        await post("acquire");
        return await inTurn();
      } finally {
        await cleanUp();
      }
    default:
      return inTurn();
  }
}

export default class Drawn {
  begin(cx: Cx, rounds: Operation[]): void {
    cx.start("run", Drawn.run, rounds, 0);
  }
  give(cx: Cx, value: Int): boolean {
    return cx.signal("run", "value", value);
  }
  stop(cx: Cx): boolean {
    return cx.cancel("run");
  }

  /** Restarts for each further round, and gives the number of the signals that it has handled. */
  static async run(wf: Workflow, rounds: Operation[], handled: Int): Promise<Int> {
    wf.onSignal<Int>("value", async (value) => {
      await wf.http("api").post(`/${wf.name}/handle/${value}`);
      handled++;
    });
    const rest = () => wf.restart(rounds.slice(1), handled);
    if (rounds[0]) await perform(wf, rounds[0], rest);
    return rounds.length > 0 ? rest() : handled;
  }
}
