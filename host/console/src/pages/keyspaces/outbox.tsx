/** A keyspace's waiting messages and dead letters, to retry or drop. */

import { useState } from "preact/hooks";
import { bytesIn } from "../../api/keys";
import { type Mend, type Message, listMessages, mendAll, mendOne, needsForce } from "../../api/outbox";
import { DASH, count, duration, firstLine, plural } from "../../lib/format";
import { useAction, useListing } from "../../lib/hooks";
import { useParameter } from "../../lib/route";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Select } from "../../ui/form";
import { Await, Badge, Button, Card, Empty, Notice } from "../../ui/parts";
import { type Column, Table, useCursors } from "../../ui/table";
import { Block, Text } from "../../ui/text";

const INTERVAL_MS = 5000;
const VERBS = { retry: "Retry", drop: "Drop" };
const MENDS: Mend[] = ["retry", "drop"];
const STATES: [string, string][] = [
  ["", "All"],
  ["waiting", "Waiting"],
  ["dead", "Dead letters"],
];

const keyCell = (name: string) => (message: Message) => (
  <span class="mono">
    <Text of={bytesIn(message, name)} limit={32} isKey />
  </span>
);

const COLUMNS: Column<Message>[] = [
  { title: "Id", cell: ({ id }) => <span class="mono">{id}</span> },
  {
    title: "State",
    cell: ({ state, outcome, error }) =>
      state === "dead" ? (
        <Badge tone="bad">dead: {outcome}</Badge>
      ) : (
        <Badge tone={error ? "warn" : "plain"}>waiting</Badge>
      ),
  },
  { title: "Age", kind: "number", cell: ({ age_ms }) => duration(age_ms) },
  { title: "Sender", cell: keyCell("sender") },
  {
    title: "To",
    cell: (message) => (
      <>
        {keyCell("key")(message)}
        <div class="muted">
          <Text
            of={[`${message.kind} ${message.destination}`, message.method].filter(Boolean).join(" · ")}
            limit={48}
          />
        </div>
      </>
    ),
  },
  { title: "Attempts", kind: "number", cell: ({ state, attempts }) => (state === "dead" ? DASH : count(attempts)) },
  {
    title: "Error",
    kind: "wide",
    cell: ({ error, callback_failed }) => (
      <>
        {callback_failed && <span class="muted">In the callback: </span>}
        <Text of={firstLine(error)} limit={200} />
      </>
    ),
  },
];

export function Outbox({ keyspace }: { keyspace: string }) {
  const [state, setState] = useParameter("state");
  const { cursor, pager } = useCursors(state);
  const page = useListing(`${keyspace} ${state} ${cursor}`, (signal) => listMessages(keyspace, state, cursor, signal), {
    everyMs: INTERVAL_MS,
  });
  const open = (mend: Mend, message?: Message) => () =>
    openDialog(<Confirm keyspace={keyspace} mend={mend} message={message} />);
  const buttons = (message: Message) =>
    MENDS.map((mend) => (
      <Button key={mend} kind="small" label={`${VERBS[mend]} ${message.id}`} onClick={open(mend, message)}>
        {VERBS[mend]}…
      </Button>
    ));
  const actions = (
    <div class="row inline">
      <Select label="Show" value={state} onChange={setState} options={STATES} />
      {MENDS.map((mend) => (
        <Button key={mend} onClick={open(mend)}>
          {VERBS[mend]} dead letters…
        </Button>
      ))}
    </div>
  );
  return (
    <Card title="Outbox" actions={actions}>
      <Await on={page}>
        {({ messages, cursor: next }) => (
          <>
            <Table
              rows={messages}
              columns={[...COLUMNS, { title: "Actions", kind: "actions", cell: buttons }]}
              keyOf={({ id }) => id}
              empty={
                <Empty title={next || cursor ? "No messages on this page" : "No messages"}>
                  A message is listed until it is delivered, or as a dead letter if it has failed.
                </Empty>
              }
            />
            {pager(next)}
          </>
        )}
      </Await>
    </Card>
  );
}

function effectOf(mend: Mend, message?: Message): string {
  if (!message)
    return mend === "drop" ? "They are removed for good." : "Dead letters with an unknown outcome are skipped.";
  if (message.state === "waiting")
    return mend === "retry"
      ? "The next attempt is made now."
      : "It may still take effect. Its callback gets an unknown outcome; without a callback it becomes a dead letter.";
  if (mend === "drop") return "It is removed for good.";
  if (needsForce(message)) return "Its outcome is unknown, so it may take effect twice. Check the destination first.";
  return message.callback_failed ? "Only its callback runs again." : "It is sent again under a new id.";
}

interface ConfirmProps {
  keyspace: string;
  mend: Mend;
  /** Without it, all dead letters. */
  message?: Message;
}

function Confirm({ keyspace, mend, message }: ConfirmProps) {
  const [action, dialog] = [useAction(), useDialog()];
  const [result, setResult] = useState("");
  const work = async (): Promise<void> => {
    if (message) {
      await mendOne(keyspace, mend, message);
      return dialog.finish(`Message ${message.id} ${mend === "drop" ? "was dropped" : "is being retried"}.`);
    }
    const { done, skipped } = await mendAll(keyspace, mend);
    const outcome = `${plural(done, "dead letter")} ${mend === "drop" ? "dropped" : `retried, ${count(skipped)} skipped`}.`;
    if (dialog.isOpen()) setResult(outcome);
    else dialog.finish(outcome);
  };
  const isDestructive = mend === "drop" || (message && needsForce(message));
  return (
    <Dialog
      title={`${VERBS[mend]} ${message ? `message ${message.id}` : "all dead letters"}`}
      action={action}
      submit={result ? undefined : { text: VERBS[mend], work, isDestructive }}
    >
      <p>{effectOf(mend, message)}</p>
      {message?.error && <Block of={message.error} />}
      {result && <Notice tone="info">{result}</Notice>}
    </Dialog>
  );
}
