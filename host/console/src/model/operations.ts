/**
 * What the listed operations and leader transfers tell about a shard.
 *
 * An operation names its shards only in its description. Receipts replicate that text, so its form is fixed.
 */

import type { Cluster, Operation, Shard } from "../api/types";
import type { Reading } from "./monitor";

/** By kind. `made` is a new shard, and `shards` is a list of existing ones. */
const FORMS: Record<string, RegExp> = {
  create: /^create (?<made>\S+) on /,
  split: /^split (?<shards>\S+) into \S+ and (?<made>\S+)$/,
  merge: /^merge (?<shards>.+) into (?<target>\S+)$/,
  migrate: /^migrate (?<shards>\S+) /,
  add_replica: / of (?<shards>\S+) on /,
  remove_replica: / of (?<shards>\S+) on /,
  rebuild: / of (?<shards>\S+) on /,
  rebuild_shard: /^rebuild (?<shards>\S+) /,
  delete: /^delete (?<shards>\S+)/,
  create_keyspace: /^create keyspace (?<keyspace>\S+) /,
  activate_plugin: / on (?!all shards)(?<shards>.+)$/,
  roll_back_plugin: / on (?!all shards)(?<shards>.+)$/,
};

function subjectsOf({ kind, description }: Operation) {
  const { made, shards, target, keyspace } = FORMS[kind]?.exec(description)?.groups ?? {};
  return { made, target, keyspace, shards: shards?.split(", ") ?? [] };
}

function operationsOn(name: string, { operations }: Cluster): Operation[] {
  return operations.filter((operation) => {
    const { made, target, shards } = subjectsOf(operation);
    return [made, target, ...shards].includes(name);
  });
}

/** The operation that made the shard or its keyspace, if it is still listed. */
function originOf({ shard_id: name, keyspace }: Shard, { operations }: Cluster): Operation | undefined {
  return operations.findLast((operation) => {
    const subjects = subjectsOf(operation);
    return operation.state !== "rolled_back" && (subjects.made === name || subjects.keyspace === keyspace);
  });
}

/** The operation that merged or deleted the last shard of this name, and the target of a merge. */
export function endOf(name: string, cluster: Cluster): { operation: Operation; target?: string } | undefined {
  const operation = operationsOn(name, cluster).findLast(
    (one) => ["merge", "delete"].includes(one.kind) && one.state === "done" && subjectsOf(one).target !== name,
  );
  return operation && { operation, target: subjectsOf(operation).target };
}

/** Without the operations on an earlier shard of the same name. */
export function changesOf(shard: Shard, cluster: Cluster): Operation[] {
  const first = originOf(shard, cluster)?.id ?? 0;
  return operationsOn(shard.shard_id, cluster).filter(({ id }) => id >= first);
}

/** The shard that this one was split from, or else the one that was last split from this one. */
export function otherHalfOf(shard: Shard, cluster: Cluster, among: Shard[]): Shard | undefined {
  const splits = changesOf(shard, cluster).filter(({ kind, state }) => kind === "split" && state === "done");
  const halves = splits.map(subjectsOf);
  const parent = halves.find(({ made }) => made === shard.shard_id)?.shards[0];
  const names = [parent, ...halves.map(({ made }) => made).reverse()];
  return names.flatMap((name) => among.filter(({ shard_id }) => shard_id === name))[0];
}

/** The merges under way in a keyspace. */
export function mergesIn(keyspace: string, { shards, operations }: Cluster): Operation[] {
  const changing = new Set(shards.filter((shard) => shard.keyspace === keyspace).map(({ operation }) => operation));
  return operations.filter(({ id, kind }) => kind === "merge" && changing.has(id));
}

export interface Transfer {
  shard_id: string;
  group: number;
  from: string;
  to: string;
  at: number;
}

/** The transfers that the nodes remember, the newest first. */
export function transfersOf({ at, activity }: Reading): Transfer[] {
  const all = Object.entries(activity.nodes).flatMap(([from, { transfers = [] }]) =>
    transfers.map(({ age_ms, ...transfer }) => ({ ...transfer, from, at: at - age_ms })),
  );
  return all.sort((one, other) => other.at - one.at);
}
