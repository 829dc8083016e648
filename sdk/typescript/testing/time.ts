/** Lets a test's time pass: timers fire, answers arrive and requests are retried, in the order of their times. */

import type { Keyspace } from "./keyspace.js";
import { CallError } from "./types.js";

/** Ends a timer that keeps setting itself within seconds. */
const MAX_WAKES = 10_000;
/** A request that always fails makes about 2,900 attempts in a day. */
const MAX_MOMENTS = 1_000_000;

/**
 * Moves the time to `endMs`, or with `stopsEarly` to the first moment at which plugin code has run. Afterwards it
 * rejects with the first failure of a timer.
 */
export async function passTime(keyspace: Keyspace, endMs: number, stopsEarly = false): Promise<void> {
  const { outbox } = keyspace;
  let [wakes, failure] = [0, undefined as CallError | undefined];
  await outbox.deliver({ isHurried: false });
  for (let moment = 0; ; moment++) {
    const wakeMs = keyspace.wakeMs ?? Infinity;
    const nextMs = Math.min(wakeMs, outbox.dueMs(), endMs);
    if (nextMs === Infinity) break;
    if (nextMs === wakeMs && ++wakes > MAX_WAKES)
      throw new Error(
        `stopped after ${MAX_WAKES} wakes: a timer must not keep setting itself without a delay; ` +
          "if there are that many, let the time pass in several calls of `runFor`",
      );
    if (moment === MAX_MOMENTS)
      throw new Error(`stopped after ${moment} retries: let the mock answer, or give the request a nearer deadline`);
    try {
      // The first also finishes a gradual step.
      await keyspace.run({ [moment === 0 ? "runFor" : "advance"]: Math.max(nextMs - keyspace.timeMs, 0) });
    } catch (error) {
      if (!(error instanceof CallError)) throw error;
      failure ??= error;
    }
    const steps = await outbox.deliver({ isHurried: false });
    if (stopsEarly && (steps > 0 || nextMs === wakeMs)) break;
    if (keyspace.timeMs >= endMs && (keyspace.wakeMs ?? Infinity) > keyspace.timeMs) break;
  }
  if (failure) throw failure;
}
