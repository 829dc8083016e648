/** The keys of a key-value store, page by page. */

import { useState } from "preact/hooks";
import { forEach } from "../../api/http";
import { type Row, expiryOf, scan } from "../../api/keys";
import { percentEncoded } from "../../lib/bytes";
import { moment, size } from "../../lib/format";
import { useListing, useLoad } from "../../lib/hooks";
import { prefixes } from "../../model/session";
import { openDialog } from "../../ui/dialog";
import { Check } from "../../ui/form";
import { Await, Button, Card, Empty } from "../../ui/parts";
import { type Column, Table, useCursors } from "../../ui/table";
import { KeyText, Text } from "../../ui/text";
import { Editor, OpenKey } from "./editor";
import { usePrefix } from "./prefix";

export function Keys({ keyspace, mayHaveRateQuota }: { keyspace: string; mayHaveRateQuota: boolean }) {
  // They cost a read for each key, which would use up an application's quota.
  const [showsExpiries, setShowsExpiries] = useState(!mayHaveRateQuota);
  const prefix = usePrefix(keyspace);
  const { cursor, pager } = useCursors(prefix.search);
  const page = useListing(`${prefix.search} ${cursor}`, (signal) => scan(keyspace, prefix.bytes, cursor, signal));
  const listed = (showsExpiries && page.data?.rows) || [];
  // Keys can have the same version, so the versions alone do not name the rows.
  const expiries = useLoad(
    listed.map(({ key, version }) => `${percentEncoded(key)} ${version}`).join(" "),
    (signal) => forEach(listed, ({ key }) => expiryOf(keyspace, key, signal)),
    { version: `${page.at}` },
  );
  const expiry = (row: Row) => {
    const time = expiries.data?.[listed.indexOf(row)];
    const without = expiries.error ? "unknown" : !expiries.data ? "…" : time === null ? "never" : "gone";
    return time ? moment(time) : <span class="muted">{without}</span>;
  };
  const columns: Column<Row>[] = [
    {
      title: "Key",
      cell: ({ key, version }) => (
        <button
          type="button"
          class="link mono"
          onClick={() => openDialog(<OpenKey keyspace={keyspace} name={key} listedVersion={version} />)}
        >
          <KeyText of={key} />
        </button>
      ),
    },
    {
      title: "Value",
      kind: "wide",
      cell: ({ value }) => (
        <span class="mono line">
          <Text of={value.start} limit={200} />
        </span>
      ),
    },
    ...(showsExpiries ? [{ title: "Expires", cell: expiry }] : []),
    { title: "Size", kind: "number", cell: ({ value }) => size(value.length) },
    { title: "Version", kind: "number", cell: ({ version }) => version },
  ];
  const actions = (
    <>
      {mayHaveRateQuota && <Check label="Read expiries" value={showsExpiries} onChange={setShowsExpiries} />}
      {prefix.form}
      <Button
        kind="primary"
        refusal={prefixes(keyspace, "write").length ? undefined : "Requires the role write"}
        onClick={() => openDialog(<Editor keyspace={keyspace} name={prefix.bytes} stored={null} />)}
      >
        New key…
      </Button>
    </>
  );
  const empty = (more?: string) => (
    <Empty title={more || cursor ? "No keys on this page" : prefix.text ? "No key has this prefix" : "No keys yet"}>
      {more
        ? "The next page may have some."
        : prefix.text
          ? "Try a shorter prefix, or add a key."
          : "Add one with “New key”."}
    </Empty>
  );
  return (
    <Card title="Keys" actions={actions}>
      <Await on={page} isDated>
        {({ rows, cursor: next }) => (
          <>
            <Table rows={rows} columns={columns} keyOf={(_, place) => place} empty={empty(next)} />
            {pager(next)}
          </>
        )}
      </Await>
    </Card>
  );
}
