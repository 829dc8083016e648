/** The held locks of the plugin `lock`. */

import { PAGE_ROWS } from "../../api/keys";
import { type Slots, listSlots, query } from "../../api/slots";
import { decoded, toBytes } from "../../lib/bytes";
import { moment } from "../../lib/format";
import { Card } from "../../ui/parts";
import type { Column } from "../../ui/table";
import { KeyText, Text } from "../../ui/text";
import { Paged } from "./paged";
import { usePrefix } from "./prefix";

interface Held {
  lock: string;
  lease: { owner: string; token: unknown; expires_ms: number };
}

const COLUMNS: Column<Held>[] = [
  { title: "Lock", cell: ({ lock }) => <KeyText of={toBytes(lock)} />, sort: ({ lock }) => lock },
  { title: "Owner", kind: "wide", cell: ({ lease }) => <Text of={lease.owner} /> },
  { title: "Token", kind: "number", cell: ({ lease }) => JSON.stringify(lease.token) },
  { title: "Expires", cell: ({ lease }) => moment(lease.expires_ms) },
];

export function Locks({ keyspace, slots }: { keyspace: string; slots: Slots }) {
  const prefix = usePrefix(keyspace);
  const load = (cursor: string, signal: AbortSignal) =>
    listSlots(slots, cursor, async (key, from) => {
      const request = { op: "held", after: from, limit: PAGE_ROWS };
      const { held, after } = await query<{ held: Held[]; after: unknown }>(keyspace, key, request, signal);
      return { rows: held.filter(({ lock }) => lock.startsWith(decoded(prefix.bytes))), after };
    });
  return (
    <Card title="Held locks" actions={prefix.form}>
      <Paged list={prefix.search} load={load} columns={COLUMNS} sortedBy="Lock" noun="held locks" />
    </Card>
  );
}
