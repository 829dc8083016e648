/** A keyspace's objects, and the state of one of them. */

import { Fragment } from "preact";
import { useState } from "preact/hooks";
import { ApiError, json, path, text } from "../../api/http";
import { PAGE_ROWS, keyHeader, rangeHeaders } from "../../api/keys";
import { toBytes } from "../../lib/bytes";
import { useListing, useLoad } from "../../lib/hooks";
import { member, parseExact } from "../../lib/json";
import { withParameter } from "../../lib/route";
import type { Description } from "../../model/interface";
import { isAdminOf } from "../../model/session";
import { Form, Input } from "../../ui/form";
import { Await, Button, Card, Empty } from "../../ui/parts";
import { Table, useCursors } from "../../ui/table";
import { KeyText, Prose, Text } from "../../ui/text";
import { Log } from "../plugins/log";
import { Methods } from "./call";
import { usePrefix } from "./prefix";
import { type Entry, columnsOf, plainColumns } from "./rows";
import { RunLink } from "./run";

const SDK_TABLES = new Map([
  ["$timers", "Timers"],
  ["$callbacks", "Callbacks"],
  ["$workflows", "Runs"],
]);

const pageOf = (type: string): string => `?limit=${PAGE_ROWS}` + (type && path`&type=${type}`);

interface Rows {
  rows: Entry[];
  cursor: string | null;
}

interface State {
  fields: Record<string, unknown>;
  tables: Record<string, Rows>;
}

interface Props {
  keyspace: string;
  /** Empty for the main type. */
  type: string;
  description: Description;
  chosen: string | null;
}

export function Objects({ keyspace, type, description, chosen }: Props) {
  const title = type || description.info.title;
  const about = (description.tags?.find(({ name }) => name === type) ?? description.info).description;
  return (
    <div class="master">
      <List keyspace={keyspace} type={type} chosen={chosen} />
      <div class={`stack ${chosen ? "chosen" : ""}`}>
        {chosen ? (
          <Fragment key={chosen}>
            <Methods keyspace={keyspace} type={type} object={chosen} description={description} />
            <ObjectState keyspace={keyspace} type={title} object={chosen} />
            {isAdminOf(keyspace) && <Log keyspace={keyspace} object={{ type, key: chosen }} />}
          </Fragment>
        ) : (
          <Card title={<Text of={title} />}>
            <Empty title="Choose an object, or open a new key">
              <Prose of={about} /> An object exists from its first successful command.
            </Empty>
          </Card>
        )}
      </div>
    </div>
  );
}

function List({ keyspace, type, chosen }: Omit<Props, "description">) {
  const [key, setKey] = useState("");
  const prefix = usePrefix(keyspace);
  const { cursor, pager } = useCursors(prefix.search);
  const page = useListing(`${prefix.search} ${cursor}`, (signal) => {
    const call = { headers: rangeHeaders(prefix.bytes, cursor), signal };
    return json<{ keys: string[]; cursor: string | null }>(path`ks/${keyspace}/objects` + pageOf(type), call);
  });
  const linkTo = (key: string): string => withParameter("key", key);
  const cell = (key: string) => (
    <a href={linkTo(key)} aria-current={key === chosen ? "true" : undefined}>
      <KeyText of={key} />
    </a>
  );
  const empty = <Empty title="No objects found">Open a key, and call a command.</Empty>;
  return (
    <Card title="Objects">
      <div class="padded stack">
        <Form inline onSubmit={() => location.assign(linkTo(key))}>
          <Input label="Key" value={key} onChange={setKey} required placeholder="any, also a new one" />
          <Button>Open</Button>
        </Form>
        {prefix.form}
      </div>
      <Await on={page} isDated>
        {({ keys, cursor: next }) => (
          <>
            <Table rows={keys} columns={[{ title: "Key", kind: "wide", cell }]} keyOf={(key) => key} empty={empty} />
            {pager(next)}
          </>
        )}
      </Await>
    </Card>
  );
}

interface Target {
  keyspace: string;
  type: string;
  object: string;
}

/** Null if the object does not exist. */
async function show(
  { keyspace, type, object }: Target,
  signal: AbortSignal,
  table = "",
  cursor = "",
): Promise<State | null> {
  const target = path`ks/${keyspace}/objects/-` + pageOf(type) + (table && path`&table=${table}`);
  try {
    return parseExact(
      await text(target, { headers: { ...keyHeader(toBytes(object)), "raftkv-cursor": cursor }, signal }),
    ) as State;
  } catch (error) {
    if (error instanceof ApiError && error.status === 404 && error.code !== "unknown_keyspace") return null;
    throw error;
  }
}

function ObjectState(target: Target) {
  const state = useListing("", (signal) => show(target, signal));
  const fields = Object.entries(state.data?.fields ?? {}).map(([key, value]) => ({ key, value }));
  const tables = Object.entries(state.data?.tables ?? {}).sort(
    ([one], [other]) => Number(SDK_TABLES.has(one)) - Number(SDK_TABLES.has(other)),
  );
  const empty = state.data ? (
    <Empty title="No plain fields" />
  ) : (
    <Empty title="This object does not exist yet">Its first successful command creates it.</Empty>
  );
  return (
    <>
      <Card title="State">
        <Await on={state} isDated>
          {() => <Table rows={fields} columns={plainColumns("Field")} keyOf={({ key }) => String(key)} empty={empty} />}
        </Await>
      </Card>
      {tables.map(([name, first]) => (
        <ObjectTable key={name} target={target} name={name} first={first} readAt={state.at} />
      ))}
    </>
  );
}

interface TableProps {
  target: Target;
  name: string;
  first: Rows;
  /** The time of `first`. A later page is read again with it. */
  readAt?: number;
}

function ObjectTable({ target, name, first, readAt }: TableProps) {
  const { cursor, pager } = useCursors(name);
  const load = async (signal: AbortSignal): Promise<Rows> =>
    cursor ? (member((await show(target, signal, name, cursor))?.tables, name) ?? { rows: [], cursor: null }) : first;
  const page = useLoad(cursor, load, { version: `${readAt}` });
  const runLink = ({ key }: Entry) => (
    <RunLink keyspace={target.keyspace} id={{ type: target.type, key: target.object, name: String(key) }} />
  );
  return (
    <Card title={SDK_TABLES.get(name) ?? <Text of={`Table ${name}`} />}>
      <Await on={page}>
        {({ rows, cursor: next }) => (
          <>
            <Table
              rows={rows}
              columns={columnsOf(name, rows, runLink)}
              keyOf={(_, place) => place}
              empty={<p class="padded muted">None.</p>}
            />
            {pager(next)}
          </>
        )}
      </Await>
    </Card>
  );
}
