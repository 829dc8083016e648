/** Consistent reads of many keys, and read-modify-write on their versions. */

import { atomicRequest, type Operation, type OperationResult } from "./atomic.js";
import { whole } from "./checks.js";
import { type Bytes, bytes } from "./encoding.js";
import { badResponse, invalid, VersionMismatchError } from "./errors.js";
import type { CallOptions } from "./retry.js";
import { backoffMs, Scope } from "./scope.js";
import type { Channel } from "./transport.js";

export interface UpdateOptions extends CallOptions {
  /** How often the keys are read and the function runs at most: 1 to 1,000, and 32 by default. */
  attempts?: number;
}

type Entries = OperationResult["get"][];

function listOf(keys: readonly Bytes[]): Buffer[] {
  if (!Array.isArray(keys)) throw invalid("keys must be an array");
  return Array.from(keys, (key) => bytes("key", key));
}

export async function readMany(channel: Channel, keys: readonly Bytes[], options: CallOptions): Promise<Entries> {
  const operations = listOf(keys).map((key) => ({ op: "get", key }) as const);
  if (operations.length === 0) return [];
  const outcome = await channel.send({ ...atomicRequest({ operations }), isWrite: false }, options);
  if (!outcome.held) throw badResponse("a read has no condition that could fail");
  return outcome.results as Entries;
}

export async function update(
  channel: Channel,
  given: readonly Bytes[],
  change: (entries: Entries) => unknown,
  { attempts = 32, ...options }: UpdateOptions,
): Promise<unknown> {
  const keys = listOf(given);
  const distinct = new Set(keys.map((key) => key.toString("latin1")));
  if (distinct.size < keys.length) throw invalid("keys has a key twice: give each key once");
  whole("attempts", attempts, 1, 1000);
  if (typeof change !== "function") throw invalid("update takes keys, and a function of their entries");
  for (let attempt = 1; ; attempt++) {
    const entries = await readMany(channel, keys, options);
    const compares = keys.map((key, index) => ({ key, version: entries[index]?.version ?? 0n }));
    const operations = await change(entries);
    if (!Array.isArray(operations)) throw invalid("the function must return an array of operations, as atomic takes");
    if (operations.length === 0) return [];
    const outcome = await channel.send(atomicRequest({ compares, operations: operations as Operation[] }), options);
    if (outcome.held) return outcome.results;
    if (attempt === attempts) {
      const conflict = `another write came first in each of ${attempts} attempts, last to key ${outcome.compare}`;
      throw new VersionMismatchError("version_mismatch", `${conflict}; nothing was written`);
    }
    const scope = new Scope(channel.closed, options.signal);
    await scope.pause(backoffMs(attempt - 1)).finally(() => scope.detach());
  }
}
