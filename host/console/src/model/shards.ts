/** The state and the size of some shards. The command line has the same rules and words. */

import type { Shard } from "../api/types";
import { size, sum } from "../lib/format";

/** A merge freezes a shard briefly, and requests wait for it. */
export const cannotServe = ({ state, operation }: Shard): boolean =>
  state === "no_leader" || (state === "frozen" && !operation);

/** Nothing if all keys are served. */
export function outageOf(shards: Shard[], hasUnownedSlots = false): "unavailable" | "partly unavailable" | undefined {
  if (shards.every(cannotServe)) return "unavailable";
  return hasUnownedSlots || shards.some(cannotServe) ? "partly unavailable" : undefined;
}

/** The size of its files stands in until a shard's keys and values are counted. */
export const dataBytes = (shard: Shard): number => shard.data_bytes ?? shard.bytes;

export const sizeOf = (shards: Shard[]): string =>
  (shards.some((shard) => shard.data_bytes === undefined) ? "~" : "") + size(sum(shards.map(dataBytes)));
