/** One node: its state, and the last hour as the node itself has recorded it. */

import { json, path } from "../api/http";
import type { Node, NodeHistory, NodeSample } from "../api/types";
import { DASH, amount, count, duration, millis, percent, plural, size } from "../lib/format";
import { useLoad } from "../lib/hooks";
import { member } from "../lib/json";
import { link } from "../lib/route";
import { ofNode } from "../model/health";
import type { View } from "../model/monitor";
import { COLOURS, Chart, RED, type Series } from "../ui/chart";
import { Await, Badge, Empty, Notice, Page, Stat } from "../ui/parts";
import { ProblemText } from "../ui/problem";
import { Text } from "../ui/text";

const ABOVE: [string, string] = ["Overview", link(["overview"])];
/** A node takes a sample this often. */
const INTERVAL_MS = 10_000;

type Sample = NodeSample & { at: number };

export function NodeState({ of }: { of: Node }) {
  if (of.state === "down") return <Badge tone="bad">down</Badge>;
  if (of.draining || of.catching_up) return <Badge tone="warn">{of.draining ? "draining" : "catching up"}</Badge>;
  return <Badge tone="good">up</Badge>;
}

export function NodePage({ name, view }: { name: string; view: View }) {
  const node = view.cluster.nodes.find((one) => one.node_id === name);
  if (!node) {
    return (
      <Page title={name} above={ABOVE}>
        <Empty title="There is no such node">The overview lists all nodes.</Empty>
      </Page>
    );
  }
  const uptime = member(view.activity.nodes, name)?.uptime_ms;
  const facts = [
    node.address,
    node.zone && `zone ${node.zone}`,
    node.version && `version ${node.version}`,
    uptime && `started ${duration(uptime)} ago`,
  ];
  const about = (
    <>
      <NodeState of={node} /> <Text of={facts.filter(Boolean).join(" · ")} />
    </>
  );
  return (
    <Page title={name} above={ABOVE} about={about} actions={<a href={link(["shards"], { node: name })}>Its shards</a>}>
      {[...ofNode(node, view, view.rates)].map((problem) => (
        <Notice tone={problem.tone}>
          <ProblemText of={problem} />
        </Notice>
      ))}
      {node.state === "up" ? (
        <Figures node={node} />
      ) : (
        <Empty title="No figures">The other nodes' pages show when they lost a connection.</Empty>
      )}
    </Page>
  );
}

async function readHistory(node: string, signal: AbortSignal) {
  const history = await json<NodeHistory>(path`admin/node/${node}/history`, { signal });
  if (history.missing) throw new Error(`${node} gives no history: ${history.missing}`);
  const now = Date.now();
  return { ...history, samples: history.samples.map((sample): Sample => ({ ...sample, at: now - sample.age_ms })) };
}

function Figures({ node }: { node: Node }) {
  const history = useLoad(node.node_id, (signal) => readHistory(node.node_id, signal), { everyMs: INTERVAL_MS });
  const current = history.error ? undefined : history.data;
  const last = current?.samples.at(-1);
  return (
    <>
      <div class="stats">
        <Stat label="CPU" value={percent(last?.cpu_cores)}>
          {current ? `of one core; it has ${plural(current.cores, "core")}` : DASH}
        </Stat>
        <Stat label="Memory" value={size(last?.memory_bytes)}>
          resident, of {size(current?.memory_limit_bytes)}
        </Stat>
        <Stat label="Disk used" value={size(node.disk_usage_bytes)}>
          {size(node.disk_free_bytes)} free
        </Stat>
        <Stat label="Replicas" value={count(node.replicas)}>
          leads {plural(node.leaders, "shard")}
        </Stat>
      </div>
      <Await on={history}>{({ samples }) => <Charts samples={samples} />}</Await>
    </>
  );
}

function Charts({ samples }: { samples: Sample[] }) {
  const line = (label: string, figure: keyof NodeSample, colour = COLOURS[0]!): Series<Sample> => ({
    label,
    colour,
    isFilled: true,
    value: (sample) => sample[figure],
  });
  const operations = [line("Failed", "failures", RED), line("Received", "operations")];
  return (
    <>
      <p class="muted">The charts cover the last hour, or the time since the node started.</p>
      <div class="columns">
        <Chart title="CPU" history={samples} series={[line("Of one core", "cpu_cores")]} format={percent} floor={0.1} />
        <Chart title="Memory" history={samples} series={[line("Resident", "memory_bytes")]} format={size} isBytes />
        <Chart title="Requests a second" history={samples} series={operations} format={amount} />
        <Chart title="Latency" history={samples} series={[line("p99", "p99_ms", COLOURS[2])]} format={millis} />
        <Chart title="Disk" history={samples} series={[line("Free", "disk_free_bytes")]} format={size} isBytes />
        <Chart
          title="Other nodes"
          history={samples}
          series={[line("Connected", "connected_peers")]}
          format={count}
          floor={2}
        />
      </div>
    </>
  );
}
