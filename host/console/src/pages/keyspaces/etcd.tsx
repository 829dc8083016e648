/** A keyspace with etcd's API: its keys, its leases, and how to connect. Its clients own the data, so nothing is edited. */

import { type Lease, type Pair, type Range, etcd, fromBase64, leaseName, listKeys } from "../../api/etcd";
import { forEach } from "../../api/http";
import { PAGE_ROWS } from "../../api/keys";
import { decoded } from "../../lib/bytes";
import { DASH, plural, size } from "../../lib/format";
import { refresh, useLoad } from "../../lib/hooks";
import { indented } from "../../lib/json";
import { ttlText } from "../../lib/ttl";
import { Dialog, openDialog } from "../../ui/dialog";
import { Await, Card } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Block, KeyText, Text } from "../../ui/text";
import { Paged } from "./paged";
import { usePrefix } from "./prefix";

const leaseButton = (keyspace: string, id: string) => (
  <button type="button" class="link" onClick={() => openDialog(<LeasedKeys keyspace={keyspace} id={id} />)}>
    {leaseName(id)}
  </button>
);

export function EtcdKeys({ keyspace }: { keyspace: string }) {
  const prefix = usePrefix(keyspace);
  const load = async (cursor: string, signal: AbortSignal) => {
    const page = await listKeys(keyspace, prefix.bytes, cursor, signal);
    return {
      ...page,
      note: `Revision ${page.revision} · ${plural(page.count, "key")}${cursor && " from this page on"}`,
    };
  };
  const columns: Column<Pair>[] = [
    {
      title: "Key",
      kind: "wide",
      cell: (pair) => (
        <button type="button" class="link" onClick={() => openDialog(<Value keyspace={keyspace} listed={pair} />)}>
          <KeyText of={fromBase64(pair.key)} />
        </button>
      ),
    },
    { title: "Lease", cell: ({ lease }) => (lease ? leaseButton(keyspace, lease) : DASH) },
    { title: "Create revision", kind: "number", cell: (pair) => pair.create_revision },
    { title: "Mod revision", kind: "number", cell: (pair) => pair.mod_revision },
    { title: "Version", kind: "number", cell: (pair) => pair.version },
  ];
  return (
    <Card title="Keys" actions={prefix.form}>
      <Paged list={prefix.search} load={load} columns={columns} noun="keys" />
    </Card>
  );
}

function Value({ keyspace, listed: { key: name, mod_revision } }: { keyspace: string; listed: Pair }) {
  const range = useLoad(name, async (signal) => {
    const found = await etcd<Range>(keyspace, "kv/range", { key: name }, signal);
    if (found.kvs?.[0]?.mod_revision !== mod_revision) refresh();
    return found;
  });
  const shown = ({ kvs: [pair] = [] }: Range) => {
    if (!pair) return <p>The key has been deleted, or its lease has ended.</p>;
    const value = fromBase64(pair.value);
    return (
      <>
        <p class="muted">
          Mod revision {pair.mod_revision} · {size(value.length)}
        </p>
        <Block of={indented(decoded(value.subarray(0, 1 << 18))) ?? value} />
      </>
    );
  };
  return (
    <Dialog
      title={
        <span class="mono">
          <Text of={fromBase64(name)} limit={300} isKey />
        </span>
      }
    >
      <Await on={range}>{shown}</Await>
    </Dialog>
  );
}

const timeLeft = ({ TTL = "0" }: Lease): string => (TTL === "-1" ? "none" : ttlText(1000 * Number(TTL)));

export function Leases({ keyspace }: { keyspace: string }) {
  // The API has no pages of leases, and tells the time of each by itself.
  const load = async (cursor: string, signal: AbortSignal) => {
    const { leases = [] } = await etcd<{ leases?: Lease[] }>(keyspace, "lease/leases", {}, signal);
    const ids = leases
      .map(({ ID }) => ID)
      .filter((id) => id > cursor)
      .sort();
    const rows = await forEach(ids.slice(0, PAGE_ROWS), (ID) =>
      etcd<Lease>(keyspace, "lease/timetolive", { ID }, signal),
    );
    const note = plural(leases.length, "lease");
    return { rows, note, cursor: ids.length > PAGE_ROWS ? ids[PAGE_ROWS - 1] : null };
  };
  const columns: Column<Lease>[] = [
    { title: "Lease", cell: ({ ID }) => leaseButton(keyspace, ID) },
    { title: "Granted for", cell: ({ grantedTTL }) => (grantedTTL ? ttlText(1000 * Number(grantedTTL)) : DASH) },
    { title: "Time left", cell: timeLeft },
  ];
  return (
    <Card title="Leases">
      <Paged list="" load={load} columns={columns} noun="leases" />
    </Card>
  );
}

function LeasedKeys({ keyspace, id }: { keyspace: string; id: string }) {
  const lease = useLoad(id, async (signal) => {
    const found = await etcd<Lease>(keyspace, "lease/timetolive", { ID: id, keys: true }, signal);
    if (found.TTL === "-1") refresh();
    return found;
  });
  const column: Column<string> = { title: "Key", kind: "wide", cell: (key) => <KeyText of={fromBase64(key)} /> };
  return (
    <Dialog title={`Lease ${leaseName(id)}`}>
      <Await on={lease}>
        {(found) => (
          <>
            <p class="muted">
              Time left: {timeLeft(found)} · {plural(found.keys?.length ?? 0, "key")}
            </p>
            <Table rows={found.keys ?? []} columns={[column]} keyOf={(key) => key} />
          </>
        )}
      </Await>
    </Dialog>
  );
}

export function Connect({ keyspace }: { keyspace: string }) {
  const gateway = new URL(`../ks/${keyspace}/v3/kv/range`, location.href).href;
  return (
    <Card title="Connect a client of etcd">
      <div class="padded stack">
        <p>
          Start each node with <code>--etcd-ports {keyspace}=2379</code>, or with different ports if they share a
          machine. That port serves this keyspace to any client:
        </p>
        <Block of={`etcdctl --endpoints ${location.protocol}//${location.hostname}:2379 watch --prefix /`} />
        <p>A user whose home keyspace this is needs no further port:</p>
        <Block of={`etcdctl --endpoints ${location.origin} --user NAME:TOKEN get --prefix /`} />
        <p>Nor does etcd's JSON gateway:</p>
        <Block of={`curl ${gateway} -d '{"key": "Zm9v"}'`} />
        <p class="muted">
          After <code>etcdctl auth enable</code>, the console can read the keys only if the node has users too.
        </p>
      </div>
    </Card>
  );
}
