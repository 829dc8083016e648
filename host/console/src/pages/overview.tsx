/** Whether all is well, and why not. */

import type { Node, Zone } from "../api/types";
import { useCell } from "../lib/cell";
import { DASH, amount, clock, count, duration, millis, percent, plural, size, some, sum } from "../lib/format";
import { member } from "../lib/json";
import { link } from "../lib/route";
import { FAILURE_SHARE, atRisk, verdict } from "../model/health";
import { type Point, type View, monitor } from "../model/monitor";
import { cannotServe } from "../model/shards";
import { COLOURS, Chart, RED, type Series } from "../ui/chart";
import { Badge, Card, Empty, Meter, Page, Stat } from "../ui/parts";
import { ProblemText } from "../ui/problem";
import { type Column, Table } from "../ui/table";
import { Text } from "../ui/text";
import { NodeState } from "./node";
import { isUnwell, shardColumns } from "./shards/columns";

const SHOWN_PROBLEMS = 8;
const SHOWN_SHARDS = 5;
const THROUGHPUT: Series[] = [
  { label: "Failed", colour: RED, value: (point) => point.failures },
  { label: "Reads", colour: COLOURS[0]!, isFilled: true, value: (point) => point.reads },
  { label: "Writes", colour: COLOURS[1]!, isFilled: true, value: (point) => point.writes },
];
const LATENCY: Series[] = [
  { label: "p50", colour: COLOURS[0]!, isFilled: true, value: (point) => point.p50 },
  { label: "p99", colour: COLOURS[2]!, value: (point) => point.p99 },
];
const ZONE_COLUMNS: Column<Zone>[] = [
  { title: "Zone", cell: ({ zone }) => zone },
  { title: "Nodes", cell: ({ nodes }) => some(nodes) },
  {
    title: "Its loss would stop",
    cell: (zone) => <Badge tone={atRisk(zone) ? "warn" : "good"}>{atRisk(zone) || "nothing"}</Badge>,
  },
  { title: "Preferred for the leaders of", cell: ({ preferred_by }) => some(preferred_by) || DASH },
];

export function Overview({ view }: { view: View }) {
  const { cluster, history, rates } = view;
  const load = rates?.cluster;
  const up = cluster.nodes.filter((node) => node.state === "up");
  const serving = cluster.shards.filter((shard) => shard.state === "serving");
  const degraded = serving.filter((shard) => isUnwell(shard, cluster)).length;
  const hasLost = cluster.shards.some(cannotServe);
  const failed = load?.total ? Math.min(1, load.failures / load.total) : 0;
  const about = `Cluster ${cluster.cluster_id} · feature level ${cluster.level.level} · read at ${clock(view.at)}`;
  return (
    <Page title="Overview" about={about}>
      <Health view={view} />
      <div class="stats">
        <Stat
          tone={up.length === cluster.nodes.length ? undefined : hasLost ? "bad" : "warn"}
          label="Nodes up"
          value={`${up.length} of ${cluster.nodes.length}`}
        >
          balancer {cluster.balancer ? "on" : "off"}
        </Stat>
        <Stat
          tone={hasLost ? "bad" : degraded ? "warn" : undefined}
          label="Shards serving"
          value={`${count(serving.length)} of ${count(cluster.shards.length)}`}
        >
          {degraded ? `${count(degraded)} degraded` : `in ${plural(view.keyspaces.length, "keyspace")}`}
        </Stat>
        <Stat tone={failed > FAILURE_SHARE ? "bad" : undefined} label="Requests a second" value={amount(load?.total)}>
          {load?.total ? `${percent(failed)} failed` : !load ? "measuring…" : hasLost ? "none answered" : "idle"}
        </Stat>
        <Stat label="Latency, p99" value={millis(load?.latency(0.99))}>
          {load?.total ? `median ${millis(load.latency(0.5))}` : "no requests"}
        </Stat>
        <Stat label="Disk used" value={size(sum(up.map((node) => node.disk_usage_bytes)))}>
          least free: {size(Math.min(...up.map((node) => node.disk_free_bytes)))}
        </Stat>
      </div>
      <div class="columns">
        <Chart title="Requests a second" history={history} series={THROUGHPUT} format={amount} />
        <Chart title="Latency" history={history} series={LATENCY} format={millis} />
      </div>
      <Card title="Nodes">
        <Table rows={cluster.nodes} columns={nodeColumns(view)} keyOf={(node) => node.node_id} sortedBy="Node" />
      </Card>
      {cluster.zones && (
        <Card title="Zones">
          <Table rows={cluster.zones} columns={ZONE_COLUMNS} keyOf={({ zone }) => zone} />
        </Card>
      )}
      <div class="columns">
        <Chart title="Lag, in entries" history={history} series={perNode(view, "lag")} format={amount} floor={10} />
        <Chart title="Disk used" history={history} series={perNode(view, "disk")} format={size} isBytes />
      </div>
      <Busiest view={view} />
    </Page>
  );
}

function Health({ view }: { view: View }) {
  const { error } = useCell(monitor);
  const { tone, word } = verdict({ view, error });
  const { problems, cluster } = view;
  const running = cluster.operations.filter((operation) => operation.state === "running").length;
  return (
    <section class={`health ${tone}`} aria-label="Health">
      <header>
        <h2 aria-live="polite">{word}</h2>
        {tone === "good" && <span>All nodes are up, and all shards serve.</span>}
        {error && <span>The present state is unknown. The last reading was at {clock(view.at)}.</span>}
        {running > 0 && <a href={link(["operations"])}>{plural(running, "operation")} under way</a>}
      </header>
      {problems.length > 0 && (
        <ul>
          {problems.slice(0, SHOWN_PROBLEMS).map((problem) => (
            <li>
              <ProblemText of={problem} />
            </li>
          ))}
          {problems.length > SHOWN_PROBLEMS && <li>and {count(problems.length - SHOWN_PROBLEMS)} more</li>}
        </ul>
      )}
    </section>
  );
}

/** A line for each node, or only the highest if there are too many. */
function perNode({ cluster }: View, figure: "lag" | "disk"): Series[] {
  if (cluster.nodes.length > COLOURS.length) {
    const value = (point: Point) => point[figure] && Math.max(0, ...point[figure].values());
    return [{ label: "Highest node", colour: COLOURS[0]!, value }];
  }
  return cluster.nodes.map(({ node_id }, place) => ({
    label: node_id,
    colour: COLOURS[place]!,
    value: (point) => point[figure]?.get(node_id),
  }));
}

function nodeColumns({ cluster, rates, lag, activity }: View): Column<Node>[] {
  const figure = (title: string, value: (node: Node) => number | null | undefined, format = count): Column<Node> => ({
    title,
    kind: "number",
    cell: (node) => format(value(node)),
    sort: (node) => value(node) ?? -1,
  });
  const disk = ({ state, disk_usage_bytes: used, disk_free_bytes: free }: Node) =>
    state === "down" ? (
      DASH
    ) : (
      <Meter share={used / (used + free)}>
        {size(used)} <span class="muted">· {size(free)} free</span>
      </Meter>
    );
  const zone: Column<Node> = { title: "Zone", cell: (node) => node.zone ?? DASH, sort: (node) => node.zone ?? "" };
  return [
    {
      title: "Node",
      cell: ({ node_id }) => <a href={link(["nodes", node_id])}>{node_id}</a>,
      sort: (node) => node.node_id,
    },
    { title: "State", cell: (node) => <NodeState of={node} />, sort: (node) => node.state },
    ...(cluster.zones ? [zone] : []),
    { title: "Address", cell: (node) => <Text of={node.address} /> },
    figure("Replicas", (node) => node.replicas),
    figure("Leads", (node) => node.leaders),
    figure("Requests/s received", (node) => rates?.nodes.get(node.node_id)?.total, amount),
    figure("p99", (node) => rates?.nodes.get(node.node_id)?.latency(0.99), millis),
    figure("Lag", (node) => lag.get(node.node_id)),
    { title: "Disk", cell: disk, sort: (node) => node.disk_usage_bytes },
    figure("Uptime", (node) => member(activity.nodes, node.node_id)?.uptime_ms, duration),
    { title: "Version", cell: (node) => <Text of={node.version || DASH} /> },
  ];
}

function Busiest({ view }: { view: View }) {
  const rates = view.rates?.shards ?? new Map<string, number>();
  // A shard without a leader answers nothing, however many requests wait for it.
  const busy = view.cluster.shards.filter((shard) => rates.has(shard.shard_id) || shard.state === "no_leader");
  busy.sort((one, other) => (rates.get(other.shard_id) ?? 0) - (rates.get(one.shard_id) ?? 0));
  return (
    <Card title="Busiest shards" actions={<a href={link(["shards"])}>All shards</a>}>
      <Table
        rows={busy.slice(0, SHOWN_SHARDS)}
        columns={shardColumns(view)}
        keyOf={(shard) => shard.shard_id}
        empty={
          <Empty title="No requests right now">
            Write a key under <a href={link(["keyspaces"])}>Keyspaces</a>, or run{" "}
            <code>raft-kv-client put KEY VALUE</code>.
          </Empty>
        }
      />
    </Card>
  );
}
