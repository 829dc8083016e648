/** All keyspaces, or those in which the user has a role. */

import { useState } from "preact/hooks";
import { begin } from "../../api/http";
import type { Keyspace, Shard, Whoami } from "../../api/types";
import { amount, count, max, size, some, sum } from "../../lib/format";
import { link } from "../../lib/route";
import { versionsOf } from "../../model/deployments";
import { type View, loadOf } from "../../model/monitor";
import { prefixes, unlessAdmin } from "../../model/session";
import { dataBytes, outageOf, sizeOf } from "../../model/shards";
import SHIPPED_PLUGINS from "../../shipped.json";
import { openDialog } from "../../ui/dialog";
import { Input, Select, optionsOf } from "../../ui/form";
import { OperationDialog } from "../../ui/operation";
import { Badge, Button, Card, Meter, NeedsRole, Page } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Prose, Text } from "../../ui/text";
import { isBeingRestored } from "./restored";

const ABOUT = "Each keyspace has its own keys, shards and plugin.";

const nameLink = (name: string) => <a href={link(["keyspaces", name])}>{name}</a>;

function State({ of, shards }: { of: Keyspace; shards: Shard[] }) {
  const { state, full, paused, unowned_slots } = of;
  const outage = state === "serving" ? outageOf(shards, unowned_slots.length > 0) : undefined;
  const closure = isBeingRestored(of) ? "being restored" : undefined;
  const tone = outage || closure ? "bad" : full || paused ? "warn" : state === "serving" ? "good" : "info";
  const words = [outage ?? closure ?? state, full && "full", paused && "paused"];
  return <Badge tone={tone}>{words.filter(Boolean).join(", ")}</Badge>;
}

export function Keyspaces({ me, view }: { me: Whoami; view?: View }) {
  if (!view) return <Own me={me} />;
  const load = ({ shards }: Keyspace): number => sum(shards.map((shard) => loadOf(view, shard) ?? 0));
  // States and sizes come from the shards, which are read more often than the keyspaces.
  const byId = new Map(view.cluster.shards.map((shard) => [shard.shard_id, shard]));
  const shardsOf = ({ shards }: Keyspace): Shard[] => shards.flatMap((name) => byId.get(name) ?? []);
  const bytes = (one: Keyspace): number => sum(shardsOf(one).map(dataBytes));
  const [busiest, largest] = [max(view.keyspaces.map(load)), max(view.keyspaces.map(bytes))];
  const quotas = ({ max_bytes, max_rate }: Keyspace): string =>
    [max_bytes && size(max_bytes), max_rate && `${amount(max_rate)} requests/s`].filter(Boolean).join(", ") || "none";
  const columns: Column<Keyspace>[] = [
    { title: "Keyspace", cell: ({ keyspace }) => nameLink(keyspace), sort: ({ keyspace }) => keyspace },
    { title: "State", cell: (one) => <State of={one} shards={shardsOf(one)} /> },
    { title: "Plugin", cell: (one) => <Text of={versionsOf(one)} />, sort: versionsOf },
    {
      title: "Requests/s",
      sort: load,
      cell: (one) => <Meter share={load(one) / busiest}>{amount(view.rates && load(one))}</Meter>,
    },
    {
      title: "Size",
      sort: bytes,
      cell: (one) => <Meter share={bytes(one) / largest}>{sizeOf(shardsOf(one))}</Meter>,
    },
    { title: "Quotas", cell: quotas },
    {
      title: "Shards",
      kind: "number",
      cell: ({ shards }) => count(shards.length),
      sort: ({ shards }) => shards.length,
    },
    { title: "Slots", kind: "number", cell: ({ slots }) => count(slots) },
  ];
  if (view.keyspaces.some(({ warnings }) => warnings))
    columns.push({ title: "Warnings", kind: "wide", cell: ({ warnings = [] }) => <Prose of={warnings.join("; ")} /> });
  const create = (
    <Button kind="primary" refusal={unlessAdmin()} onClick={() => openDialog(<Create view={view} />)}>
      New keyspace…
    </Button>
  );
  return (
    <Page title="Keyspaces" about={ABOUT} actions={create}>
      <Card title="All keyspaces">
        <Table rows={view.keyspaces} columns={columns} keyOf={({ keyspace }) => keyspace} sortedBy="Keyspace" />
      </Card>
    </Page>
  );
}

/** Without the role `monitor`, the cluster's list is not known. */
function Own({ me }: { me: Whoami }) {
  const keys = (name: string, role: "read" | "write") => {
    const found = prefixes(name, role);
    return <Text of={found.includes("") ? "all keys" : some(found.map((prefix) => `${prefix}…`)) || "nothing"} />;
  };
  const columns: Column<string>[] = [
    { title: "Keyspace", cell: nameLink },
    { title: "You may read", cell: (name) => keys(name, "read") },
    { title: "You may write", cell: (name) => keys(name, "write") },
  ];
  const names = me.admin ? [me.home] : Object.keys(me.keyspaces);
  return (
    <Page title="Keyspaces" about={ABOUT}>
      <Card title="Your keyspaces">
        <Table
          rows={names}
          columns={columns}
          keyOf={(name) => name}
          empty={<NeedsRole role="read" what="Browsing a keyspace" />}
        />
      </Card>
    </Page>
  );
}

function Create({ view }: { view: View }) {
  const [name, setName] = useState("");
  const [plugin, setPlugin] = useState("kv");
  const plugins = [...new Set([...SHIPPED_PLUGINS, ...view.plugins.map((one) => one.name)])];
  return (
    <OperationDialog
      title="New keyspace"
      verb="Create"
      begin={() => begin("admin/keyspace", { keyspace: name.trim(), plugin })}
    >
      <Input
        label="Name"
        value={name}
        onChange={setName}
        required
        hint="Lower-case letters, digits, hyphens and underscores."
      />
      <Select
        label="Plugin"
        value={plugin}
        onChange={setPlugin}
        options={optionsOf(plugins)}
        hint="Its highest version is used."
      />
      <p class="muted">
        It gets one shard, and the default number of slots for its plugin. <code>raft-kv-client keyspace create</code>{" "}
        has more options.
      </p>
    </OperationDialog>
  );
}
