/** One keyspace, with the tabs that suit its plugin. */

import type { ComponentChildren } from "preact";
import { hasCode, path, text } from "../../api/http";
import { get } from "../../api/keys";
import { type Slots, slotsOf } from "../../api/slots";
import { toBytes } from "../../lib/bytes";
import { plural } from "../../lib/format";
import { useLoad } from "../../lib/hooks";
import { parseExact } from "../../lib/json";
import { type Route, link } from "../../lib/route";
import { versionsOf } from "../../model/deployments";
import type { Description } from "../../model/interface";
import type { View } from "../../model/monitor";
import { isAdminOf, prefixes } from "../../model/session";
import { outageOf } from "../../model/shards";
import { Select, optionsOf } from "../../ui/form";
import { Await, Empty, NeedsRole, Page } from "../../ui/parts";
import { Text } from "../../ui/text";
import { RawCall } from "./call";
import { Connect, EtcdKeys, Leases } from "./etcd";
import { Events } from "./events";
import { Keys } from "./keys";
import { Locks } from "./locks";
import { Objects } from "./objects";
import { Outbox } from "./outbox";
import { Queue, Queues } from "./queues";
import { RestoreNotice } from "./restored";
import { RunDetails } from "./run";
import { Workflows } from "./workflows";

type Contents =
  { kind: "keys" | "etcd" } | { kind: "objects"; description: Description } | { kind: "other"; slots: Slots };

async function contentsOf(keyspace: string, plugin: string | undefined, signal: AbortSignal): Promise<Contents> {
  if (plugin === "kv") return { kind: "keys" };
  const slots = await slotsOf(keyspace, signal);
  if (slots.etcd) return { kind: "etcd" };
  // All other plugins need a role on all keys.
  if (slots.plugin === "kv" || !prefixes(keyspace, "read").includes("")) return { kind: "keys" };
  const unlessOther = (error: unknown): undefined => {
    if (!hasCode(error, "other_plugin")) throw error;
  };
  const described = await text(path`ks/${keyspace}/openapi.json`, { signal }).catch(unlessOther);
  if (described) return { kind: "objects", description: parseExact(described) as Description };
  return (await get(keyspace, toBytes("a"), signal).catch(unlessOther)) === undefined
    ? { kind: "other", slots }
    : { kind: "keys" };
}

export function KeyspacePage({ name, at, view }: { name: string; at: Route; view?: View }) {
  const known = view?.keyspaces.find((one) => one.keyspace === name);
  const about = known && (
    <>
      <a href={link(["plugins", name])}>
        <Text of={versionsOf(known)} />
      </a>{" "}
      · {plural(known.shards.length, "shard")} · {plural(known.slots, "slot")}
    </>
  );
  const outage = view && known && outageOf(view.cluster.shards.filter(({ keyspace }) => keyspace === name));
  // An activation changes the contents, but must not close an open tab and its events.
  const contents = useLoad(`${name} ${known?.id}`, (signal) => contentsOf(name, known?.plugin.name, signal), {
    version: `${known?.plugin.sha256} ${known?.state} ${prefixes(name, "read").join()}`,
  });
  const history = <a href={link(["keyspaces", name, "history"])}>History</a>;
  return (
    <Page title={name} above={["Keyspaces", link(["keyspaces"])]} about={about} actions={history}>
      <RestoreNotice of={known} />
      {known?.state === "creating" ? (
        <Empty title="This keyspace is being created">It opens here when its shards serve.</Empty>
      ) : prefixes(name, "read").length ? (
        <Await on={contents}>
          {(found) => (
            <Tabs keyspace={name} at={at} contents={found} outage={outage} mayHaveRateQuota={known?.max_rate !== 0} />
          )}
        </Await>
      ) : (
        <NeedsRole role="read" what="Browsing this keyspace" />
      )}
    </Page>
  );
}

const typeQuery = (type: string): Record<string, string> => (type ? { type } : {});

interface Props {
  keyspace: string;
  at: Route;
  contents: Contents;
  outage?: string;
  mayHaveRateQuota: boolean;
}

/** Its segment in the URL, its title and its content. */
type Tab = [string, string, ComponentChildren];

function dataTabs({ keyspace, at: { query }, contents, mayHaveRateQuota }: Props, type: string): Tab[] {
  switch (contents.kind) {
    case "keys":
      return [["", "Keys", <Keys keyspace={keyspace} mayHaveRateQuota={mayHaveRateQuota} />]];
    case "etcd":
      return [
        ["", "Keys", <EtcdKeys keyspace={keyspace} />],
        ["leases", "Leases", <Leases keyspace={keyspace} />],
        ["connect", "Connect", <Connect keyspace={keyspace} />],
      ];
    case "objects": {
      const shared = { keyspace, type, description: contents.description };
      return [["", "Objects", <Objects key={type} {...shared} chosen={query.get("key")} />]];
    }
    case "other": {
      const [{ slots }, queue] = [contents, query.get("queue")];
      const call: Tab = ["call", "Call", <RawCall keyspace={keyspace} plugin={slots.plugin} />];
      if (slots.plugin === "lock") return [["", "Locks", <Locks keyspace={keyspace} slots={slots} />], call];
      if (slots.plugin !== "queue") return [call];
      const queues = queue ? <Queue keyspace={keyspace} name={queue} /> : <Queues keyspace={keyspace} slots={slots} />;
      return [["", "Queues", queues], call];
    }
  }
}

function Tabs(props: Props) {
  const { keyspace, at, contents, outage } = props;
  const described = contents.kind === "objects" ? contents.description : undefined;
  const [wanted, named] = [at.segments[2], at.query.get("type") ?? ""];
  const type = described && named !== described.info.title ? named : "";
  const tabs = dataTabs(props, type);
  if (contents.kind !== "etcd") {
    const shared = { keyspace, type, outage, ofKeys: contents.kind === "keys" };
    tabs.push(["events", "Events", <Events key={type} {...shared} />]);
  }
  if (described?.paths[`/ks/${keyspace}/workflows`] || wanted === "workflows") {
    const [key, name] = [at.query.get("key"), at.query.get("run")];
    const run = key && name && <RunDetails keyspace={keyspace} id={{ type: named, key, name }} />;
    tabs.push(["workflows", "Workflows", run || <Workflows keyspace={keyspace} />]);
  }
  if (isAdminOf(keyspace)) tabs.push(["outbox", "Outbox", <Outbox keyspace={keyspace} />]);
  else if (wanted === "outbox") tabs.push(["outbox", "Outbox", <NeedsRole role="admin" what="The outbox" />]);
  const [shown, , content] = tabs.find(([segment]) => segment === wanted) ?? tabs[0]!;
  return (
    <>
      <nav class="tabs" aria-label="Views of the keyspace">
        {tabs.map(([segment, title]) => (
          <a
            href={link(["keyspaces", keyspace, segment].filter(Boolean), typeQuery(type))}
            aria-current={segment === shown ? "page" : undefined}
          >
            {title}
          </a>
        ))}
      </nav>
      {described?.tags && (shown === "" || shown === "events") && (
        <div class="row inline">
          <Select
            label="Type"
            value={type}
            onChange={(next) => location.assign(link(at.segments, typeQuery(next)))}
            options={[["", described.info.title], ...optionsOf(described.tags.map(({ name }) => name))]}
          />
        </div>
      )}
      {content}
    </>
  );
}
