/** Which version of a plugin runs where, and how it fares. */

import type { Keyspace, NodeActivity, Plugin, PluginName, ReplicaActivity, Shard } from "../api/types";
import { DASH, byName, max, percent, sum, versionOf } from "../lib/format";
import { member } from "../lib/json";
import type { Reading } from "./monitor";
import type { Rates } from "./rates";
import { outageOf } from "./shards";

/** A version counts as failing for this long after a fault. */
const FAILING_MS = 60_000;
/** A node that starts runs the end of its log again, with the old faults in it. */
const REPLAY_MS = 10_000;

export interface ShardRun {
  shard: Shard;
  /** The version that a rollback returns to. */
  previous?: Plugin;
  fuelLimit?: number;
  /** Since the activation, on the replica with the most faults. */
  calls: number;
  faults: number;
  firstFault?: string;
  lastFaultAt?: number;
}

/** One version in one keyspace. */
export interface Deployment {
  keyspace: string;
  plugin: PluginName;
  runs: ShardRun[];
  faults: number;
  firstFault?: string;
  lastFaultAt?: number;
  isFailing: boolean;
}

/** The time of a replica's last fault by the browser's clock; 0 if none is known. */
function lastFaultOn(node: NodeActivity | undefined, shard: string, readAt: number): number {
  const age = member(node?.replicas, shard)?.last_fault_age_ms;
  return node && age !== undefined && node.uptime_ms - age > REPLAY_MS ? readAt - age : 0;
}

export function deployments({ at, cluster, activity, plugins }: Reading, rates?: Rates): Deployment[] {
  const previous = new Map(plugins.flatMap((plugin) => plugin.previous.map((shard) => [shard, plugin] as const)));
  const fuel = new Map(plugins.flatMap(({ active }) => active.map((one) => [one.shard_id, one.fuel] as const)));
  const groups = new Map<string, ShardRun[]>();
  for (const shard of cluster.shards) {
    const name = shard.shard_id;
    const replicas = shard.replicas.flatMap((node) => member(member(activity.nodes, node)?.replicas, name) ?? []);
    const worst: ReplicaActivity | undefined = replicas.sort((a, b) => b.faults - a.faults || b.calls - a.calls)[0];
    const current = shard.replicas.filter((node) => !rates?.behind.get(node)?.includes(name));
    const dated = max(current.map((node) => lastFaultOn(member(activity.nodes, node), name, at)));
    const group = `${shard.keyspace} ${shard.plugin.sha256}`;
    if (!groups.has(group)) groups.set(group, []);
    groups.get(group)!.push({
      shard,
      previous: previous.get(name),
      fuelLimit: fuel.get(name),
      calls: worst?.calls ?? 0,
      faults: worst?.faults ?? 0,
      firstFault: worst?.first_fault,
      lastFaultAt: dated || undefined,
    });
  }
  const deploymentOf = (runs: ShardRun[]): Deployment => {
    const { keyspace, plugin } = runs[0]!.shard;
    const faults = sum(runs.map((run) => run.faults));
    const lastFaultAt = max(runs.map((run) => run.lastFaultAt ?? 0)) || undefined;
    const isFailing = lastFaultAt !== undefined && at - lastFaultAt < FAILING_MS;
    const firstFault = runs.find((run) => run.faults)?.firstFault;
    return { keyspace, plugin, runs, faults, firstFault, lastFaultAt, isFailing };
  };
  return [...groups.values()].map(deploymentOf).sort((one, other) => byName(one.keyspace, other.keyspace));
}

export const deploymentState = ({ runs, isFailing }: Deployment): string =>
  outageOf(runs.map(({ shard }) => shard)) ?? (isFailing ? "failing" : "working");

/** The versions that a keyspace's shards run. */
export const versionsOf = ({ plugin, running }: Keyspace): string =>
  (running?.length ? running : [plugin]).map(versionOf).join(", ");

/** A version's commands on all nodes. Each replica counts a command, so only ratios mean something. */
export function commandsOf({ activity }: Reading, plugin: PluginName) {
  const all = Object.values(activity.nodes).flatMap((node) =>
    node.plugins.filter((one) => versionOf(one) === versionOf(plugin)),
  );
  const results = new Map<string, number>();
  for (const [result, times] of all.flatMap((one) => Object.entries(one.commands))) {
    results.set(result, (results.get(result) ?? 0) + times);
  }
  const total = sum([...results.values()]);
  const name = (result: string): string => (result === "failed" ? "refused" : result.replaceAll("_", " "));
  const failures = [...results]
    .filter(([result]) => result !== "ok")
    .map(([result, times]) => `${percent(times / total)} ${name(result)}`);
  const hasFaults = [...results.keys()].some((result) => result !== "ok" && result !== "failed");
  return {
    hasFaults,
    failures: failures.join(", ") || (total ? "none" : DASH),
    fuel: sum(all.map((one) => one.fuel)) / total,
  };
}
