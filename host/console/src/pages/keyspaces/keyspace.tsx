/** One keyspace, with the tabs that suit its plugin. */

import { hasCode, path, text } from "../../api/http";
import { get } from "../../api/keys";
import { toBytes } from "../../lib/bytes";
import { plural } from "../../lib/format";
import { useLoad } from "../../lib/hooks";
import { parseExact } from "../../lib/json";
import { type Route, link } from "../../lib/route";
import { versionsOf } from "../../model/deployments";
import type { Description } from "../../model/interface";
import type { View } from "../../model/monitor";
import { isAdminOf, prefixes } from "../../model/session";
import { Select, optionsOf } from "../../ui/form";
import { Await, Empty, NeedsRole, Page } from "../../ui/parts";
import { Text } from "../../ui/text";
import { RawCall } from "./call";
import { Events } from "./events";
import { Keys } from "./keys";
import { Objects } from "./objects";
import { Outbox } from "./outbox";
import { RunDetails } from "./run";
import { Workflows } from "./workflows";

/** The key-value store, objects with their description, or a plugin with a protocol of its own. */
type Contents = "keys" | "bytes" | Description;

async function contentsOf(keyspace: string, plugin: string | undefined, signal: AbortSignal): Promise<Contents> {
  // All other plugins need a role on all keys.
  if (plugin === "kv" || !prefixes(keyspace, "read").includes("")) return "keys";
  const unlessOther = (error: unknown): undefined => {
    if (!hasCode(error, "other_plugin")) throw error;
  };
  const described = await text(path`ks/${keyspace}/openapi.json`, { signal }).catch(unlessOther);
  if (described) return parseExact(described) as Description;
  return (await get(keyspace, toBytes("a"), signal).catch(unlessOther)) === undefined ? "bytes" : "keys";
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
  const contents = useLoad(`${name} ${known?.plugin.sha256} ${known?.state}`, (signal) =>
    contentsOf(name, known?.plugin.name, signal),
  );
  return (
    <Page title={name} above={["Keyspaces", link(["keyspaces"])]} about={about}>
      {known?.state === "creating" ? (
        <Empty title="This keyspace is being created">It opens here when its shards serve.</Empty>
      ) : prefixes(name, "read").length ? (
        <Await on={contents}>
          {(found) => <Tabs keyspace={name} at={at} contents={found} plugin={known?.plugin.name} />}
        </Await>
      ) : (
        <NeedsRole role="read" what="Browsing this keyspace" />
      )}
    </Page>
  );
}

const typeQuery = (type: string): Record<string, string> => (type ? { type } : {});

function Tabs({
  keyspace,
  at,
  contents,
  plugin,
}: {
  keyspace: string;
  at: Route;
  contents: Contents;
  plugin?: string;
}) {
  const showsEvents = at.segments[2] === "events";
  const showsOutbox = at.segments[2] === "outbox";
  const showsRuns = at.segments[2] === "workflows";
  const described = typeof contents === "string" ? undefined : contents;
  const named = at.query.get("type") ?? "";
  const type = described && named !== described.info.title ? named : "";
  const data = () => {
    if (showsOutbox)
      return isAdminOf(keyspace) ? <Outbox keyspace={keyspace} /> : <NeedsRole role="admin" what="The outbox" />;
    const [key, name] = [at.query.get("key"), at.query.get("run")];
    if (showsRuns && key && name) return <RunDetails keyspace={keyspace} id={{ type: named, key, name }} />;
    if (showsRuns) return <Workflows keyspace={keyspace} />;
    if (contents === "keys") return <Keys keyspace={keyspace} />;
    if (contents === "bytes") return <RawCall keyspace={keyspace} plugin={plugin} />;
    return <Objects key={type} keyspace={keyspace} type={type} description={contents} chosen={at.query.get("key")} />;
  };
  return (
    <>
      <nav class="tabs" aria-label="Views of the keyspace">
        <a
          href={link(["keyspaces", keyspace], typeQuery(type))}
          aria-current={showsEvents || showsOutbox || showsRuns ? undefined : "page"}
        >
          {contents === "keys" ? "Keys" : contents === "bytes" ? "Call" : "Objects"}
        </a>
        <a
          href={link(["keyspaces", keyspace, "events"], typeQuery(type))}
          aria-current={showsEvents ? "page" : undefined}
        >
          Events
        </a>
        {(described?.paths[`/ks/${keyspace}/workflows`] || showsRuns) && (
          <a
            href={link(["keyspaces", keyspace, "workflows"], typeQuery(type))}
            aria-current={showsRuns ? "page" : undefined}
          >
            Workflows
          </a>
        )}
        {(isAdminOf(keyspace) || showsOutbox) && (
          <a
            href={link(["keyspaces", keyspace, "outbox"], typeQuery(type))}
            aria-current={showsOutbox ? "page" : undefined}
          >
            Outbox
          </a>
        )}
      </nav>
      {described?.tags && !showsOutbox && !showsRuns && (
        <div class="row inline">
          <Select
            label="Type"
            value={type}
            onChange={(next) => location.assign(link(at.segments, typeQuery(next)))}
            options={[["", described.info.title], ...optionsOf(described.tags.map(({ name }) => name))]}
          />
        </div>
      )}
      {showsEvents ? <Events key={type} keyspace={keyspace} type={type} ofKeys={contents === "keys"} /> : data()}
    </>
  );
}
