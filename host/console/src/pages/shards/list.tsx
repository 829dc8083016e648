/** All shards: where they are, and how large and busy. */

import type { Shard } from "../../api/types";
import { amount, byName, count, max, plural, sum } from "../../lib/format";
import { link, useFlag, useParameter } from "../../lib/route";
import { type View, loadOf } from "../../model/monitor";
import { dataBytes, sizeOf } from "../../model/shards";
import { Check, Input, Select, optionsOf } from "../../ui/form";
import { Badge, Card, Empty, Page } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { OperationTable } from "../operations";
import { downNodes, isUnwell, shardColumns } from "./columns";

/** A node shows this many of its replicas: the busiest or the largest. */
const TILES = 120;
const NAMED_TILES = 16;
const SHADES = 4;

const nodesOf = (shard: Shard): string[] => [...shard.replicas, ...shard.learners];

export function Shards({ view }: { view: View }) {
  const [text, setText] = useParameter("filter");
  const [node, setNode] = useParameter("node");
  const [onlyUnwell, setOnlyUnwell] = useFlag("unwell");
  const [zone, setZone] = useParameter("zone");
  const { shards, nodes, zones, operations, balancer } = view.cluster;
  const chosen = zones?.find((one) => one.zone === zone);
  const atRisk = new Set(chosen?.shards_at_risk);
  const matches = (shard: Shard): boolean =>
    `${shard.shard_id} ${shard.keyspace} ${shard.plugin.name}`.toLowerCase().includes(text.trim().toLowerCase()) &&
    (!node || nodesOf(shard).includes(node)) &&
    (!chosen || atRisk.has(shard.shard_id)) &&
    (!onlyUnwell || isUnwell(shard, view.cluster));
  const rows = shards.filter(matches).sort((one, other) => byName(one.shard_id, other.shard_id));
  const running = operations.filter((operation) => operation.state === "running");
  const filters = (
    <div class="row inline">
      <Check label="Only with problems" value={onlyUnwell} onChange={setOnlyUnwell} />
      <Select
        label="Node"
        value={node}
        onChange={setNode}
        options={[["", "All"], ...optionsOf(nodes.map((one) => one.node_id))]}
      />
      {zones && (
        <Select
          label="Depends on zone"
          value={zone}
          onChange={setZone}
          options={[["", "No filter"], ...optionsOf(zones.map((one) => one.zone))]}
        />
      )}
      <Input label="Filter" value={text} onChange={setText} placeholder="shard, keyspace or plugin" />
    </div>
  );
  return (
    <Page
      title="Shards"
      about={`${plural(shards.length, "shard")} on ${plural(nodes.length, "node")} · balancer ${balancer ? "on" : "off"} · a size is that of the keys and values`}
    >
      <Placement view={view} />
      {running.length > 0 && (
        <Card title="Under way">
          <OperationTable operations={running} />
        </Card>
      )}
      <Card title="All shards" actions={filters}>
        <Table
          rows={rows}
          columns={shardColumns(view)}
          keyOf={(shard) => shard.shard_id}
          sortedBy="Requests/s"
          empty={<Empty title="No shard matches">Change the filters above.</Empty>}
        />
      </Card>
    </Page>
  );
}

interface Holder {
  node: string;
  held: Shard[];
  led: Shard[];
}

function Placement({ view }: { view: View }) {
  const [shade, setShade] = useParameter("shade", "load");
  const load = (shard: Shard): number => loadOf(view, shard.shard_id) ?? 0;
  const weight = shade === "load" ? load : dataBytes;
  const shards = view.cluster.shards.toSorted((one, other) => weight(other) - weight(one));
  const weights = shards.map(weight).filter(Boolean);
  // An even spread stays pale.
  const heaviest = Math.max(max(weights), (3 * sum(weights)) / Math.max(SHADES, weights.length));
  const down = downNodes(view);
  const holders = new Map(
    view.cluster.nodes.map(({ node_id: node }): [string, Holder] => [node, { node, held: [], led: [] }]),
  );
  for (const shard of shards) {
    for (const node of nodesOf(shard)) holders.get(node)?.held.push(shard);
    holders.get(shard.leader ?? "")?.led.push(shard);
  }
  const most = max([...holders.values()].map(({ held }) => held.length));
  const density = most <= NAMED_TILES ? "named" : most > TILES / 3 ? "dense" : "";
  // The table below has the same links for the keyboard.
  const tile = (shard: Shard, node: string) => (
    <a
      key={shard.shard_id}
      href={link(["shards", shard.shard_id])}
      tabIndex={-1}
      class={`tile shade-${Math.ceil((SHADES * weight(shard)) / heaviest) || 0} ${shard.leader === node ? "leads" : ""}`}
      title={`${shard.shard_id}: ${amount(load(shard))} requests/s, ${sizeOf([shard])}`}
    >
      {density === "named" && <span class="line">{shard.shard_id}</span>}
    </a>
  );
  const tiles = ({ node, held }: Holder) => (
    <div class={`tiles ${density} ${down.has(node) ? "faded" : ""}`} aria-hidden="true">
      {held
        .slice(0, TILES)
        .sort((one, other) => byName(one.shard_id, other.shard_id))
        .map((shard) => tile(shard, node))}
      {held.length > TILES && <span class="muted">+{count(held.length - TILES)}</span>}
    </div>
  );
  const columns: Column<Holder>[] = [
    {
      title: "Node",
      cell: ({ node }) => (
        <>
          <a href={link(["nodes", node])}>{node}</a> {down.has(node) && <Badge tone="bad">down</Badge>}
        </>
      ),
    },
    { title: "Replicas (a dot marks the leader)", kind: "wide", cell: tiles },
    { title: "Has", kind: "number", cell: ({ held }) => count(held.length) },
    { title: "Size", kind: "number", cell: ({ held }) => sizeOf(held) },
    { title: "Leads", kind: "number", cell: ({ led }) => count(led.length) },
    { title: "Requests/s led", kind: "number", cell: ({ led }) => amount(sum(led.map(load))) },
  ];
  const choice = (
    <div class="row inline">
      <Select label="Shade by" value={shade} onChange={setShade} options={optionsOf(["load", "size"])} />
    </div>
  );
  return (
    <Card title="Placement" actions={choice}>
      <Table rows={[...holders.values()]} columns={columns} keyOf={({ node }) => node} />
    </Card>
  );
}
