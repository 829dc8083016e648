/** The log of a keyspace's plugin, or of one object and the handlers of its messages. */

import { useState } from "preact/hooks";
import { json, path } from "../../api/http";
import { bytesIn } from "../../api/keys";
import { percentEncoded, toBytes } from "../../lib/bytes";
import { DASH, moment, some } from "../../lib/format";
import { useListing } from "../../lib/hooks";
import { link, useFlag, useParameter } from "../../lib/route";
import { Check, Input } from "../../ui/form";
import { Await, Badge, Card, Empty, Notice, type Tone } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { KeyText, Lines, Text } from "../../ui/text";

const LINES = 200;
const INTERVAL_MS = 5000;
/** A line has only this much of its key. */
const KEY_BYTES = 256;
const TONES: Record<string, Tone> = { error: "bad", warn: "warn", info: "info" };

interface Line {
  unix_ms: number;
  level: string;
  plugin: string;
  slot: number;
  text: string;
  key?: string;
  key_base64?: string;
  method?: string;
  failure: boolean;
  run?: string;
  sender?: string;
  sender_base64?: string;
  sender_keyspace?: string;
  sender_run?: string;
}

/** The added type in `Stock.reserve` or `$cancel.Stock`; empty for the main one. */
const typeOf = ({ method = "" }: Line): string =>
  method.includes(".") ? method.split(".")[method.startsWith("$") ? 1 : 0]! : "";

/** Whether the line is that of a handler of this key's message. A line has only the start of a long key. */
const isSentBy = ({ sender, sender_base64, sender_keyspace }: Line, key: string): boolean =>
  !sender_keyspace && bytesIn({ sender, sender_base64 }, "sender").join() === toBytes(key).slice(0, KEY_BYTES).join();

function Key({ keyspace, line }: { keyspace: string; line: Line }) {
  const { key, key_base64, method } = line;
  const bytes = bytesIn({ key, key_base64 }, "key");
  if (!bytes.length) return <span class="muted">slot {line.slot}</span>;
  if (!key || !method || bytes.length >= KEY_BYTES) return <KeyText of={bytes} />;
  return (
    <a href={link(["keyspaces", keyspace], { type: typeOf(line), key })}>
      <KeyText of={key} />
    </a>
  );
}

/** The run of a workflow's line, and the sender of a handler's. */
function Cause({ line: { run, sender, sender_base64, sender_keyspace, sender_run } }: { line: Line }) {
  const from = bytesIn({ sender, sender_base64 }, "sender");
  if (!run && !from.length) return <>{DASH}</>;
  return (
    <>
      {run && (
        <div>
          run <KeyText of={run} />
        </div>
      )}
      {from.length > 0 && (
        <div>
          from{" "}
          {sender_run && (
            <>
              run <KeyText of={sender_run} /> of{" "}
            </>
          )}
          <KeyText of={from} />
          {sender_keyspace && (
            <>
              {" "}
              in <Text of={sender_keyspace} />
            </>
          )}
        </div>
      )}
    </>
  );
}

const columnsOf = (keyspace: string): Column<Line>[] => [
  { title: "Time", cell: (line) => moment(line.unix_ms) },
  {
    title: "Level",
    cell: ({ level, failure }) => <Badge tone={failure ? "bad" : TONES[level]}>{failure ? "failure" : level}</Badge>,
  },
  { title: "Version", cell: ({ plugin }) => <Text of={plugin} /> },
  { title: "Key", cell: (line) => <Key keyspace={keyspace} line={line} /> },
  { title: "Method", cell: ({ method }) => <Text of={method ?? DASH} limit={60} /> },
  { title: "Cause", cell: (line) => <Cause line={line} /> },
  { title: "Message", kind: "wide", cell: ({ text }) => <Lines of={text} /> },
];

export function Log({ keyspace, object }: { keyspace: string; object?: { type: string; key: string } }) {
  const [follows, setFollows] = useState(true);
  const [onlyFailures, setOnlyFailures] = useFlag("failures", Boolean(object));
  const [filter, setFilter] = useParameter("filter");
  const key = percentEncoded(toBytes(object?.key ?? "").slice(0, KEY_BYTES));
  const target = path`ks/${keyspace}/admin/plugin-log?limit=${LINES}` + `&failures=${onlyFailures}&key=${key}`;
  const load = (signal: AbortSignal) => json<{ lines: Line[]; missing: Record<string, string> }>(target, { signal });
  const log = useListing(target, load, { everyMs: follows ? INTERVAL_MS : undefined });
  const actions = (
    <div class="row inline">
      <Check label="Only failures" value={onlyFailures} onChange={setOnlyFailures} />
      <Check label="Follow" value={follows} onChange={setFollows} />
      {!object && <Input label="Filter" value={filter} onChange={setFilter} />}
    </div>
  );
  const matches = (line: Line): boolean =>
    object
      ? !line.method || typeOf(line) === object.type || isSentBy(line, object.key)
      : [line.level, line.plugin, line.key, line.method, line.run, line.sender, line.sender_run, line.text]
          .join(" ")
          .toLowerCase()
          .includes(filter.toLowerCase());
  const empty = (
    <Empty title={filter ? "No line matches" : onlyFailures ? "No recent failures" : "No lines"}>
      The last {LINES} appear here, from all nodes. An error by which a method refuses its caller is no failure.
    </Empty>
  );
  return (
    <Card title={object && onlyFailures ? "Recent failures" : "Log"} actions={actions}>
      <Await on={log} isDated={!follows}>
        {({ lines, missing }) => (
          <>
            {Object.keys(missing).length > 0 && (
              <Notice tone="warn">Without the lines of {some(Object.keys(missing))}.</Notice>
            )}
            <Table
              rows={lines.filter(matches).reverse()}
              columns={columnsOf(keyspace)}
              keyOf={(_, place) => place}
              empty={!Object.keys(missing).length && empty}
            />
          </>
        )}
      </Await>
    </Card>
  );
}
