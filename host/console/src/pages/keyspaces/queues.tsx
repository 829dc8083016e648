/** The queues of the plugin `queue`, and the messages of one. Looking at a message does not receive it. */

import { useState } from "preact/hooks";
import { send } from "../../api/calls";
import { isUnknownRequest } from "../../api/http";
import { type Slots, listSlots, query } from "../../api/slots";
import { type Bytes, decoded, escaped, toBytes, unescaped } from "../../lib/bytes";
import { DASH, count, moment, plural } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { parseExact } from "../../lib/json";
import { withParameter } from "../../lib/route";
import { unlessWriter } from "../../model/session";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Input } from "../../ui/form";
import { Badge, Button, Card } from "../../ui/parts";
import type { Column } from "../../ui/table";
import { KeyText, Text, ValueText } from "../../ui/text";
import { Paged } from "./paged";
import { usePrefix } from "./prefix";

interface Status {
  messages: number;
  next_ms: number | null;
  now_ms: number;
  dead?: number;
  max_deliveries?: number;
}

interface Listed {
  name: string | number[];
  status: Status;
}

interface Message {
  id: unknown;
  deliveries: number;
  body: string;
}

const nameOf = ({ name }: Listed): Bytes => (typeof name === "string" ? toBytes(name) : Uint8Array.from(name));

function nextOf({ status: { next_ms, now_ms } }: Listed): string {
  if (next_ms === null) return DASH;
  return next_ms <= now_ms ? `ready since ${moment(next_ms)}` : `hidden until ${moment(next_ms)}`;
}

const QUEUES: Column<Listed>[] = [
  {
    title: "Queue",
    cell: (one) => (
      <a href={withParameter("queue", escaped(nameOf(one)))}>
        <KeyText of={nameOf(one)} />
      </a>
    ),
    sort: (one) => escaped(nameOf(one)),
  },
  {
    title: "Messages",
    kind: "number",
    cell: ({ status }) => count(status.messages),
    sort: ({ status }) => status.messages,
  },
  {
    title: "Dead letters",
    kind: "number",
    cell: ({ status }) => count(status.dead ?? 0),
    sort: ({ status }) => status.dead ?? 0,
  },
  { title: "Delivery limit", kind: "number", cell: ({ status }) => count(status.max_deliveries) },
  { title: "Next message", kind: "wide", cell: nextOf },
];

const explained =
  (keyspace: string) =>
  (error: Error): never => {
    if (!isUnknownRequest(error)) throw error;
    const command = `raft-kv-client plugin activate queue 0.1.6 --keyspace ${keyspace}`;
    throw new Error(`this version of the plugin lists no queues or messages: upgrade it with \`${command}\``);
  };

export function Queues({ keyspace, slots }: { keyspace: string; slots: Slots }) {
  const prefix = usePrefix(keyspace);
  const load = (cursor: string, signal: AbortSignal) =>
    listSlots(slots, cursor, async (key, from) => {
      const request = { op: "queues", prefix: [...prefix.bytes], after: from };
      const { queues, after } = await query<{ queues: Listed[]; after: unknown }>(keyspace, key, request, signal);
      return { rows: queues, after };
    }).catch(explained(keyspace));
  return (
    <Card
      title="Queues"
      actions={
        <>
          {prefix.form}
          <SendButton keyspace={keyspace} name="" />
        </>
      }
    >
      <Paged list={prefix.search} load={load} columns={QUEUES} sortedBy="Queue" noun="queues" />
    </Card>
  );
}

const LETTERS: Column<Message>[] = [
  { title: "Id", cell: ({ id }) => JSON.stringify(id) },
  { title: "Deliveries", kind: "number", cell: ({ deliveries }) => count(deliveries) },
  { title: "Body", kind: "wide", cell: ({ body }) => <ValueText of={body} /> },
];

type Waiting = Message & { visible_ms: number };

const MESSAGES: Column<Waiting & { isReady: boolean }>[] = [
  ...LETTERS,
  {
    title: "State",
    cell: ({ isReady, deliveries, visible_ms }) => (
      <>
        <Badge tone={isReady ? "info" : "plain"}>{isReady ? "ready" : deliveries ? "received" : "delayed"}</Badge>{" "}
        {isReady ? "since" : "until"} {moment(visible_ms)}
      </>
    ),
  },
];

interface Props {
  keyspace: string;
  /** In the escaped form. */
  name: string;
}

export function Queue({ keyspace, name }: Props) {
  const ask = <T,>(request: object, signal: AbortSignal): Promise<T> =>
    query<T>(keyspace, unescaped(name), request, signal).catch(explained(keyspace));
  const next = async (_: string, signal: AbortSignal) => {
    const { messages } = await ask<{ messages: Waiting[] }>({ op: "peek" }, signal);
    const status = await ask<Status>({ op: "status" }, signal);
    const rows = messages.map((one) => ({ ...one, isReady: one.visible_ms <= status.now_ms }));
    return { rows, note: `The next ${rows.length} of ${plural(status.messages, "message")}.` };
  };
  const dead = async (cursor: string, signal: AbortSignal) => {
    const page = await ask<{ dead: Message[]; after: unknown }>(
      { op: "dead", after: parseExact(cursor || "null") },
      signal,
    );
    return { rows: page.dead, cursor: page.after === null ? null : JSON.stringify(page.after) };
  };
  return (
    <>
      <Card title={<Text of={`Queue ${name}`} limit={300} />} actions={<SendButton keyspace={keyspace} name={name} />}>
        <Paged list={name} load={next} columns={MESSAGES} noun="messages" />
      </Card>
      <Card title="Dead letters">
        <Paged list={name} load={dead} columns={LETTERS} noun="dead letters" />
      </Card>
    </>
  );
}

function SendButton(props: Props) {
  return (
    <Button kind="primary" refusal={unlessWriter(props.keyspace)} onClick={() => openDialog(<Send {...props} />)}>
      Send…
    </Button>
  );
}

function Send({ keyspace, name }: Props) {
  const [action, dialog] = [useAction(), useDialog()];
  const [queue, setQueue] = useState(name);
  const [body, setBody] = useState("");
  const work = async (): Promise<void> => {
    const request = toBytes(JSON.stringify({ op: "send", body }));
    const answer = await send(keyspace, { target: "apply/", key: unescaped(queue), body: request, isCommand: true });
    const { id } = parseExact(decoded(answer)) as { id: unknown };
    dialog.finish(<Text of={`Message ${JSON.stringify(id)} was sent to the queue ${queue}.`} limit={200} />);
  };
  return (
    <Dialog title="Send a message" action={action} submit={{ text: "Send", work }} hasEdits={body !== ""}>
      <Input
        label="Queue"
        value={queue}
        onChange={setQueue}
        readOnly={name !== ""}
        required
        hint="A queue exists from its first message."
      />
      <Input label="Body" rows={5} value={body} onChange={setBody} />
    </Dialog>
  );
}
