/** The versions that run, and all modules that the cluster has. */

import type { Plugin } from "../../api/types";
import { DASH, amount, count, firstLine, moment, size, sum, versionOf } from "../../lib/format";
import { link } from "../../lib/route";
import { type Deployment, commandsOf, deploymentState } from "../../model/deployments";
import { type View, loadOf } from "../../model/monitor";
import { isAdminOf, unlessAdmin } from "../../model/session";
import { openDialog } from "../../ui/dialog";
import { Badge, Button, Card, Page } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { downNodes } from "../shards/columns";
import { Activate } from "./activate";
import { Delete, ReturnButtons, Upload } from "./actions";

export function Plugins({ view }: { view: View }) {
  const upload = (
    <Button
      kind="primary"
      refusal={unlessAdmin()}
      onClick={() => openDialog(<Upload down={[...downNodes(view)]} plugins={view.plugins} />)}
    >
      Upload…
    </Button>
  );
  const keyOf = ({ keyspace, plugin }: Deployment): string => `${keyspace} ${plugin.sha256}`;
  return (
    <Page
      title="Plugins"
      about="Upload a version, try it with a dry run and a canary, and roll it back if it fails."
      actions={upload}
    >
      <Card title="Running">
        <Table rows={view.deployments} columns={deploymentColumns(view)} keyOf={keyOf} sortedBy="State" />
      </Card>
      <Card title="Modules" actions={<span class="muted">Failures and fuel count since the nodes started.</span>}>
        <Table rows={view.plugins} columns={moduleColumns(view)} keyOf={({ sha256 }) => sha256} sortedBy="Module" />
      </Card>
    </Page>
  );
}

function deploymentColumns(view: View): Column<Deployment>[] {
  const load = ({ runs }: Deployment): number => sum(runs.map(({ shard }) => loadOf(view, shard.shard_id) ?? 0));
  return [
    {
      title: "Keyspace",
      cell: ({ keyspace }) => <a href={link(["plugins", keyspace])}>{keyspace}</a>,
      sort: ({ keyspace }) => keyspace,
    },
    {
      title: "Version",
      cell: ({ plugin }) => <Text of={versionOf(plugin)} />,
      sort: ({ plugin }) => versionOf(plugin),
    },
    {
      title: "State",
      sort: (one) => Number(deploymentState(one) !== "working"),
      cell: (one) => <Badge tone={deploymentState(one) === "working" ? "good" : "bad"}>{deploymentState(one)}</Badge>,
    },
    { title: "Shards", kind: "number", cell: ({ runs }) => count(runs.length), sort: ({ runs }) => runs.length },
    { title: "Requests/s", kind: "number", cell: (one) => amount(view.rates && load(one)), sort: load },
    {
      title: "Faults",
      kind: "number",
      cell: ({ faults }) => count(faults),
      sort: ({ faults }) => faults,
    },
    { title: "Last fault", cell: ({ lastFaultAt }) => moment(lastFaultAt) },
    {
      title: "First fault",
      kind: "wide",
      cell: ({ firstFault }) => <Text of={firstLine(firstFault ?? DASH)} limit={160} />,
    },
    {
      title: "Actions",
      kind: "actions",
      cell: (one) => (
        <>
          <a href={link(["plugins", one.keyspace])}>Shards and log</a>
          <ReturnButtons of={one} view={view} kind="small" />
        </>
      ),
    },
  ];
}

function moduleColumns(view: View): Column<Plugin>[] {
  const mayActivate = view.keyspaces.some(({ keyspace }) => isAdminOf(keyspace));
  const nodes = ({ nodes, refusals = {} }: Plugin) => (
    <>
      {nodes.length} of {view.cluster.nodes.length} nodes
      {Object.entries(refusals)
        .slice(0, 3)
        .map(([node, reason]) => (
          <small class="wrong">
            <Text of={`${node}: ${reason}`} limit={80} />
          </small>
        ))}
    </>
  );
  const actions = (plugin: Plugin) => (
    <>
      <Button
        kind="small"
        label={`Activate ${versionOf(plugin)}`}
        refusal={mayActivate ? undefined : unlessAdmin()}
        onClick={() => openDialog(<Activate view={view} plugin={plugin} />)}
      >
        Activate…
      </Button>
      <Button
        kind="small"
        label={`Delete ${versionOf(plugin)}`}
        refusal={
          unlessAdmin() ??
          (plugin.active.length + plugin.previous.length ? "Shards run it, or can roll back to it" : undefined)
        }
        onClick={() => openDialog(<Delete plugin={plugin} />)}
      >
        Delete…
      </Button>
    </>
  );
  return [
    { title: "Module", cell: (plugin) => <Text of={versionOf(plugin)} />, sort: versionOf },
    {
      title: "Shards",
      kind: "number",
      cell: ({ active }) => count(active.length),
      sort: ({ active }) => active.length,
    },
    { title: "Failed commands", kind: "wide", cell: (plugin) => commandsOf(view, plugin).failures },
    { title: "Fuel a command", kind: "number", cell: (plugin) => amount(commandsOf(view, plugin).fuel) },
    { title: "Size", kind: "number", cell: ({ bytes }) => size(bytes) },
    { title: "Stored on", cell: nodes },
    {
      title: "Uploaded",
      cell: (plugin) => moment(plugin.uploaded_unix_ms || null),
      sort: (plugin) => plugin.uploaded_unix_ms,
    },
    { title: "Actions", kind: "actions", cell: actions },
  ];
}
