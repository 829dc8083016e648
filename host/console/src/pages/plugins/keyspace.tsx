/** The plugin of one keyspace: its version on each shard, its faults and its log. */

import { DASH, amount, count, firstLine, moment, plural, versionOf } from "../../lib/format";
import { link } from "../../lib/route";
import { byVersion } from "../../lib/versions";
import type { ShardRun } from "../../model/deployments";
import type { View } from "../../model/monitor";
import { isAdminOf, unlessAdmin } from "../../model/session";
import { openDialog } from "../../ui/dialog";
import { Button, Card, Empty, NeedsRole, Notice, Page } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Lines, Text } from "../../ui/text";
import { ReturnButtons } from "./actions";
import { Activate } from "./activate";
import { Log } from "./log";

export function KeyspacePlugin({ keyspace, view }: { keyspace: string; view: View }) {
  const deployments = view.deployments.filter((one) => one.keyspace === keyspace);
  const above: [string, string] = ["Plugins", link(["plugins"])];
  if (!deployments[0]) {
    return (
      <Page title={keyspace} above={above}>
        <Empty title="No keyspace of this name has shards">Choose one from the list of plugins.</Empty>
      </Page>
    );
  }
  const { plugin } = deployments[0];
  const highest = view.plugins.toSorted(byVersion).findLast((one) => one.name === plugin.name) ?? plugin;
  const about = deployments.map((one) => `${versionOf(one.plugin)} on ${plural(one.runs.length, "shard")}`).join(" · ");
  const actions = (
    <>
      {deployments.map((one) => (
        <ReturnButtons of={one} view={view} kind={one.isFailing ? "danger" : undefined} />
      ))}
      <Button
        refusal={unlessAdmin(keyspace)}
        onClick={() => openDialog(<Activate view={view} keyspace={keyspace} plugin={highest} />)}
      >
        Activate…
      </Button>
    </>
  );
  return (
    <Page title={keyspace} above={above} about={<Text of={about} />} actions={actions}>
      {deployments
        .filter((one) => one.isFailing)
        .map((one) => (
          <Notice tone="bad">
            <span>
              <strong>
                <Text of={versionOf(one.plugin)} /> last failed at {moment(one.lastFaultAt)}.
              </strong>{" "}
              {one.firstFault && <Text of={`Its first fault: ${firstLine(one.firstFault)}`} />}
            </span>
          </Notice>
        ))}
      <Card
        title="Versions by shard"
        actions={
          <span class="muted">One replica's counts since the activation or its restart. Browsing counts as calls.</span>
        }
      >
        <Table
          rows={deployments.flatMap((one) => one.runs)}
          columns={RUNS}
          keyOf={({ shard }) => shard.shard_id}
          sortedBy="Faults"
        />
      </Card>
      {isAdminOf(keyspace) ? (
        <Log keyspace={keyspace} />
      ) : (
        <Card title="Log">
          <NeedsRole role="admin" what="The log" />
        </Card>
      )}
    </Page>
  );
}

const RUNS: Column<ShardRun>[] = [
  {
    title: "Shard",
    cell: ({ shard: { shard_id } }) => <a href={link(["shards", shard_id])}>{shard_id}</a>,
    sort: ({ shard }) => shard.shard_id,
  },
  {
    title: "Version",
    cell: ({ shard }) => <Text of={versionOf(shard.plugin)} />,
    sort: ({ shard }) => versionOf(shard.plugin),
  },
  { title: "Before", cell: ({ previous }) => <Text of={previous ? versionOf(previous) : DASH} /> },
  { title: "Fuel limit", kind: "number", cell: ({ fuelLimit }) => amount(fuelLimit) },
  { title: "Calls", kind: "number", cell: ({ calls }) => count(calls), sort: ({ calls }) => calls },
  {
    title: "Faults",
    kind: "number",
    cell: ({ faults }) => <span class={faults ? "wrong" : ""}>{count(faults)}</span>,
    sort: ({ faults }) => faults,
  },
  { title: "Last fault", cell: ({ lastFaultAt }) => moment(lastFaultAt) },
  { title: "First fault", kind: "wide", cell: ({ firstFault }) => <Lines of={firstFault ?? DASH} /> },
];
