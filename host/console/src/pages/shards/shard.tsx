/** One shard, and its replicas. */

import type { Shard } from "../../api/types";
import { amount, count, percent, size, slotCount, some, versionOf } from "../../lib/format";
import { member } from "../../lib/json";
import { link } from "../../lib/route";
import { type Point, type View, loadOf } from "../../model/monitor";
import { changesOf, endOf, transfersOf } from "../../model/operations";
import { commitIndexes } from "../../model/rates";
import { unlessAdmin } from "../../model/session";
import { cannotServe, sizeOf } from "../../model/shards";
import { COLOURS, Chart } from "../../ui/chart";
import { openDialog } from "../../ui/dialog";
import { Badge, Button, Card, Empty, Notice, Page, Stat, type Tone } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Prose, Text } from "../../ui/text";
import { OperationTable, Transfers } from "../operations";
import { Lead, Merge, Move, openSplit, whyNoChange, whyNoSplit } from "./actions";
import { ShardState, downNodes, roleOf } from "./columns";

const ABOVE: [string, string] = ["Shards", link(["shards"])];
const TONES: Record<string, Tone> = { leader: "info", down: "bad", quarantined: "bad", learner: "warn" };

export function ShardPage({ name, view }: { name: string; view: View }) {
  const shard = view.cluster.shards.find((one) => one.shard_id === name);
  if (!shard) return <Gone name={name} view={view} />;
  const load = loadOf(view, name);
  const value = (point: Point) => point.shards?.get(name) ?? (point.hasAllShards ? 0 : null);
  const operations = changesOf(shard, view.cluster);
  const about = (
    <>
      <ShardState of={shard} cluster={view.cluster} /> in{" "}
      <a href={link(["keyspaces", shard.keyspace])}>{shard.keyspace}</a>, running{" "}
      <a href={link(["plugins", shard.keyspace])}>
        <Text of={versionOf(shard.plugin)} />
      </a>
    </>
  );
  const actions = (
    <>
      <Button refusal={whyNoChange(shard)} onClick={() => openDialog(<Merge shard={shard} view={view} />)}>
        Merge…
      </Button>
      <Button kind="primary" refusal={whyNoSplit(shard)} onClick={() => openSplit(shard, view)}>
        Split…
      </Button>
    </>
  );
  return (
    <Page title={name} above={ABOVE} about={about} actions={actions}>
      {shard.reason && (
        <Notice tone="bad">
          <span>
            <Prose of={shard.reason} />
          </span>
        </Notice>
      )}
      <div class="stats">
        <Stat label="Requests a second" value={amount(load)}>
          {load
            ? `${percent(Math.min(1, load / view.rates!.cluster.total))} of the cluster's`
            : cannotServe(shard)
              ? "none answered"
              : "idle"}
        </Stat>
        <Stat label="Size" value={sizeOf([shard])}>
          keys and values; {size(shard.bytes)} in files so far
        </Stat>
        <Stat label="Slots" value={count(slotCount(shard.slots))}>
          {some(shard.slots.map(({ start, end }) => `${start} to ${end - 1}`))}
        </Stat>
        <Stat label="Leader" value={shard.leader ?? "none"}>
          of {shard.replicas.length} voters
        </Stat>
      </div>
      <Chart
        title="Requests a second"
        history={view.history}
        series={[{ label: name, colour: COLOURS[0]!, isFilled: true, value }]}
        format={amount}
      />
      <Card title="Replicas">
        <Table
          rows={[...shard.replicas, ...shard.learners].sort()}
          columns={replicaColumns(shard, view)}
          keyOf={(node) => node}
        />
      </Card>
      {operations.length > 0 && (
        <Card title="Changes">
          <OperationTable operations={operations} />
        </Card>
      )}
      <Transfers of={transfersOf(view).filter(({ group }) => group === shard.group)} />
    </Page>
  );
}

function Gone({ name, view }: { name: string; view: View }) {
  const { operation, target } = endOf(name, view.cluster) ?? {};
  return (
    <Page title={name} above={ABOVE}>
      {target ? (
        <Empty title="This shard has been merged">
          Its slots and keys went to <a href={link(["shards", target])}>{target}</a>.
        </Empty>
      ) : (
        <Empty title={operation ? "This shard has been deleted" : "There is no such shard"}>
          See the recent <a href={link(["operations"])}>operations</a>.
        </Empty>
      )}
    </Page>
  );
}

function replicaColumns(shard: Shard, view: View): Column<string>[] {
  const role = (node: string): string => roleOf(shard, node, downNodes(view));
  const applied = (node: string) => member(member(view.activity.nodes, node)?.replicas, shard.shard_id)?.applied_index;
  const committed = commitIndexes(view.activity).get(shard.shard_id) ?? NaN;
  const actions = (node: string) => (
    <>
      {role(node) === "follower" && (
        <Button
          kind="small"
          refusal={unlessAdmin()}
          onClick={() => openDialog(<Lead shard={shard} node={node} view={view} />)}
        >
          Make leader…
        </Button>
      )}
      <Button
        kind="small"
        refusal={whyNoChange(shard)}
        onClick={() => openDialog(<Move shard={shard} from={node} view={view} />)}
      >
        Move…
      </Button>
    </>
  );
  return [
    { title: "Node", cell: (node) => <a href={link(["nodes", node])}>{node}</a> },
    {
      title: "Role",
      kind: "wide",
      cell: (node) => (
        <>
          <Badge tone={TONES[role(node)]}>{role(node)}</Badge>{" "}
          <Prose of={shard.failed?.find((one) => one.node_id === node)?.reason ?? ""} />
        </>
      ),
    },
    { title: "Applied index", kind: "number", cell: (node) => count(applied(node)) },
    { title: "Lag", kind: "number", cell: (node) => count(committed - (applied(node) ?? NaN)) },
    { title: "Actions", kind: "actions", cell: actions },
  ];
}
