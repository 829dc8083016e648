/** The columns of a table of shards. */

import type { Cluster, Shard } from "../../api/types";
import { amount, count, max, slotCount, sum, versionOf } from "../../lib/format";
import { link } from "../../lib/route";
import { lacksReplica } from "../../model/health";
import { type View, loadOf } from "../../model/monitor";
import { cannotServe, dataBytes, sizeOf } from "../../model/shards";
import { Badge, Button, Meter } from "../../ui/parts";
import type { Column } from "../../ui/table";
import { Text } from "../../ui/text";
import { openSplit, whyNoSplit } from "./actions";

/** A shard is hot with this many requests a second, and this multiple of the other shards' mean. */
const HOT_RATE = 10;
const HOT_FACTOR = 3;

export const downNodes = ({ cluster }: View): Set<string> =>
  new Set(cluster.nodes.filter((node) => node.state === "down").map((node) => node.node_id));

export const isUnwell = (shard: Shard, cluster: Cluster): boolean =>
  shard.state !== "serving" ||
  Boolean(shard.failed?.length) ||
  lacksReplica(shard, cluster) ||
  cluster.nodes.some((node) => node.state === "down" && shard.replicas.includes(node.node_id));

export function ShardState({ of, cluster }: { of: Shard; cluster: Cluster }) {
  if (of.state !== "serving")
    return <Badge tone={cannotServe(of) ? "bad" : "warn"}>{of.state.replace("_", " ")}</Badge>;
  if (of.operation) return <Badge tone="info">serving, changing</Badge>;
  return isUnwell(of, cluster) ? <Badge tone="warn">serving, degraded</Badge> : <Badge tone="good">serving</Badge>;
}

export function roleOf(shard: Shard, node: string, down: Set<string>): string {
  if (down.has(node)) return "down";
  if (shard.failed?.some((failed) => failed.node_id === node)) return "quarantined";
  return node === shard.leader ? "leader" : shard.learners.includes(node) ? "learner" : "follower";
}

export function shardColumns(view: View): Column<Shard>[] {
  const rates = [...(view.rates?.shards.values() ?? [])];
  const [busiest, total] = [max(rates), sum(rates)];
  const largest = max(view.cluster.shards.map(dataBytes));
  const down = downNodes(view);
  const load = (shard: Shard): number => loadOf(view, shard.shard_id) ?? 0;
  // Idle shards would make every shard with any load look hot.
  const others = Math.max(rates.length, Math.min(view.cluster.shards.length, HOT_FACTOR + 1)) - 1;
  const isHot = (shard: Shard): boolean =>
    load(shard) >= Math.max(HOT_RATE, (HOT_FACTOR * (total - load(shard))) / others);
  const replica = (shard: Shard, node: string) => (
    <span class={`chip ${roleOf(shard, node, down)}`} title={roleOf(shard, node, down)}>
      {node}
      <span class="unseen"> ({roleOf(shard, node, down)})</span>
    </span>
  );
  return [
    {
      title: "Shard",
      sort: (shard) => shard.shard_id,
      cell: (shard) => (
        <>
          <a href={link(["shards", shard.shard_id])}>{shard.shard_id}</a>{" "}
          {isHot(shard) && <Badge tone="warn">hot</Badge>}
        </>
      ),
    },
    { title: "Keyspace", cell: (shard) => shard.keyspace, sort: (shard) => shard.keyspace },
    {
      title: "State",
      cell: (shard) => <ShardState of={shard} cluster={view.cluster} />,
      sort: (shard) => Number(isUnwell(shard, view.cluster)),
    },
    {
      title: "Requests/s",
      sort: load,
      cell: (shard) => (
        <Meter share={load(shard) / busiest} tone={isHot(shard) ? "warn" : "info"}>
          {amount(loadOf(view, shard.shard_id))}
        </Meter>
      ),
    },
    {
      title: "Size",
      sort: dataBytes,
      cell: (shard) => <Meter share={dataBytes(shard) / largest}>{sizeOf([shard])}</Meter>,
    },
    {
      title: "Slots",
      kind: "number",
      cell: ({ slots }) => count(slotCount(slots)),
      sort: ({ slots }) => slotCount(slots),
    },
    {
      title: "Replicas",
      sort: (shard) => shard.leader ?? "",
      cell: (shard) => [...shard.replicas, ...shard.learners].sort().map((node) => replica(shard, node)),
    },
    { title: "Plugin", cell: ({ plugin }) => <Text of={versionOf(plugin)} />, sort: ({ plugin }) => versionOf(plugin) },
    {
      title: "Actions",
      kind: "actions",
      cell: (shard) => (
        <Button
          kind="small"
          label={`Split ${shard.shard_id}`}
          refusal={whyNoSplit(shard)}
          onClick={() => openSplit(shard, view)}
        >
          Split…
        </Button>
      ),
    },
  ];
}
