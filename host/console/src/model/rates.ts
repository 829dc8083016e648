/** Rates, latencies and lag, from the counters of `/admin/activity`. */

import type { Activity, NodeActivity } from "../api/types";
import { max, sum } from "../lib/format";
import { member } from "../lib/json";

const READS = ["get", "scan", "query"];
/** These errors are answers to what a client asked, and no fault of the cluster. */
const CLIENT_CAUSES = ["invalid_argument", "permission_denied", "plugin_refused"];

/** Per second. */
export class Load {
  reads = 0;
  writes = 0;
  readonly errors = new Map<string, number>();
  /** By upper bound in milliseconds; not cumulative. */
  readonly #buckets = new Map<number, number>();

  get total(): number {
    return this.reads + this.writes;
  }

  get failures(): number {
    return sum([...this.errors.values()]);
  }

  add(before: NodeActivity, after: NodeActivity): void {
    const rate = rateBetween(before, after);
    for (const { op, buckets } of after.operations) {
      const earlier = before.operations.find((other) => other.op === op)?.buckets;
      buckets.forEach((count, place) => {
        const grown = rate(earlier?.[place], count);
        addTo(this.#buckets, (after.bucket_micros[place] ?? Infinity) / 1000, grown);
        this[READS.includes(op) ? "reads" : "writes"] += grown;
      });
    }
    for (const [cause, count] of Object.entries(after.errors)) {
      if (!CLIENT_CAUSES.includes(cause)) addTo(this.errors, cause, rate(before.errors[cause], count));
    }
  }

  /** In milliseconds, interpolated within its bucket as Prometheus does; null without operations. */
  latency(quantile: number): number | null {
    if (this.total === 0) return null;
    let [rank, lower] = [quantile * this.total, 0];
    for (const [upper, rate] of [...this.#buckets].sort(([one], [other]) => one - other)) {
      if (upper === Infinity) break;
      if (rate >= rank) return lower + ((upper - lower) * rank) / rate;
      [rank, lower] = [rank - rate, upper];
    }
    return lower;
  }
}

export interface Rates {
  cluster: Load;
  nodes: Map<string, Load>;
  /** Only shards with operations. */
  shards: Map<string, number>;
  /** By node, the shards whose replica has not yet applied what was committed at the earlier reading. */
  behind: Map<string, string[]>;
}

function addTo<K>(map: Map<K, number>, key: K, value: number): void {
  map.set(key, (map.get(key) ?? 0) + value);
}

/** A counter that has fallen has started again at zero. */
function rateBetween(before: NodeActivity, after: NodeActivity): (earlier: number | undefined, now: number) => number {
  const seconds = (after.uptime_ms - before.uptime_ms) / 1000;
  return (earlier = 0, now) => (now >= earlier ? now - earlier : now) / seconds;
}

/** Leaves out the nodes that have restarted, or are missing from one reading. */
export function ratesBetween(earlier: Activity, later: Activity): Rates {
  const rates: Rates = { cluster: new Load(), nodes: new Map(), shards: new Map(), behind: new Map() };
  const committed = commitIndexes(earlier);
  for (const [node, after] of Object.entries(later.nodes)) {
    const before = member(earlier.nodes, node);
    if (!before || before.uptime_ms >= after.uptime_ms) continue;
    const [load, rate] = [new Load(), rateBetween(before, after)];
    load.add(before, after);
    rates.cluster.add(before, after);
    rates.nodes.set(node, load);
    for (const [shard, count] of Object.entries(after.load)) {
      const counted = member(before.load, shard);
      if (counted !== count && (counted !== undefined || !before.truncated))
        addTo(rates.shards, shard, rate(counted, count));
    }
    const behind = [];
    for (const [shard, replica] of Object.entries(after.replicas)) {
      const was = member(before.replicas, shard);
      if (was && replica.applied_index < (committed.get(shard) ?? 0)) behind.push(shard);
    }
    rates.behind.set(node, behind);
  }
  return rates;
}

/** By shard, the highest that any replica knows. */
export function commitIndexes(activity: Activity): Map<string, number> {
  const indexes = new Map<string, number>();
  for (const node of Object.values(activity.nodes)) {
    for (const [shard, { commit_index }] of Object.entries(node.replicas)) {
      indexes.set(shard, Math.max(indexes.get(shard) ?? 0, commit_index));
    }
  }
  return indexes;
}

/** By node, the committed entries that its slowest replica has not applied. */
export function lagOfNodes(activity: Activity): Map<string, number> {
  const committed = commitIndexes(activity);
  const lagOf = ({ replicas }: NodeActivity): number =>
    max(Object.entries(replicas).map(([shard, replica]) => committed.get(shard)! - replica.applied_index));
  return new Map(Object.entries(activity.nodes).map(([name, node]) => [name, lagOf(node)]));
}
