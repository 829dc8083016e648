/** A keyspace's timeline. It is a page and no tab, because it has to work when the plugin or the keyspace does not. */

import { useState } from "preact/hooks";
import { type Span, historyOf } from "../../api/history";
import { DASH, plural, some } from "../../lib/format";
import { useAction, useListing } from "../../lib/hooks";
import { instant, parseInstant } from "../../lib/instant";
import { link } from "../../lib/route";
import type { View } from "../../model/monitor";
import { mayReadHistory } from "../../model/session";
import { openDialog } from "../../ui/dialog";
import { Form, Input } from "../../ui/form";
import { Await, Badge, Button, Card, Empty, Failure, NeedsRole, Notice, Page, type Tone } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";
import { Preview, versionsIn } from "./preview";
import { RestoreNotice, isBeingRestored } from "./restored";

/** Each reading gathers the moments of all nodes. */
const INTERVAL_MS = 30_000;
const RESTORE = "replace_keyspace";
const OPERATIONS: Record<string, string> = {
  activate_plugin: "deploy",
  roll_back_plugin: "rollback",
  [RESTORE]: "restore",
  delete_keyspace: "deletion of the keyspace",
  delete: "deletion of a shard",
};

/** A span, an operation or a gap. */
interface Entry {
  from: number;
  to?: number;
  tone: Tone;
  what: string;
  plugin: string;
  /** The moment that its button leads to. */
  target?: { unixMs: number; text: string; isBeforeRestore?: boolean };
}

function* entriesOf(spans: Span[]): Generator<Entry> {
  for (const [place, span] of spans.entries()) {
    const { from_unix_ms: from, to_unix_ms: to, before_operation: operation, gap_from_unix_ms: gap, deleted } = span;
    const [next, plugin] = [spans[place + 1], versionsIn(span.plugins)];
    const target = (text: string, isBeforeRestore = false) =>
      deleted ? undefined : { unixMs: to, text, isBeforeRestore };
    const what = plural(span.moments, "moment") + (deleted ? " of a deleted keyspace" : "");
    yield { from, to, tone: "plain", what, plugin, target: target("Back to its end") };
    if (operation) {
      const later = next && next.deleted === deleted ? versionsIn(next.plugins) : plugin;
      yield {
        from: to,
        tone: "info",
        what: OPERATIONS[operation] ?? operation,
        plugin: later === plugin ? plugin : `${plugin} → ${later}`,
        target: target("Back to before it", operation === RESTORE),
      };
    }
    if (gap) yield { from: gap, to: next?.from_unix_ms, tone: "warn", what: "gap", plugin: DASH };
  }
}

const timeCell = (unixMs?: number) => (unixMs === undefined ? DASH : <span class="mono">{instant(unixMs)}</span>);

const COLUMNS: Column<Entry>[] = [
  { title: "What", cell: ({ tone, what }) => <Badge tone={tone}>{what}</Badge> },
  { title: "From", cell: ({ from }) => timeCell(from) },
  { title: "To", cell: ({ to }) => timeCell(to) },
  { title: "Plugin", kind: "wide", cell: ({ plugin }) => <Text of={plugin} /> },
];

export function HistoryPage({ name, view }: { name: string; view?: View }) {
  const known = view?.keyspaces.find(({ keyspace }) => keyspace === name);
  const isClosed = known !== undefined && isBeingRestored(known);
  return (
    <Page
      title="History"
      above={[name, link(["keyspaces", name])]}
      about="The states that this keyspace can go back to."
    >
      <RestoreNotice of={known} />
      {mayReadHistory(name) ? (
        <Timeline
          keyspace={name}
          state={`${isClosed} ${known?.paused} ${known?.plugin.sha256}`}
          refusal={isClosed ? "A restore is unfinished" : undefined}
        />
      ) : (
        <NeedsRole role="backup" what="The history" />
      )}
    </Page>
  );
}

interface Props {
  keyspace: string;
  /** The timeline is read again when this changes. */
  state: string;
  /** Why no preview is possible. */
  refusal?: string;
}

function Timeline({ keyspace, state, refusal }: Props) {
  const history = useListing(`${keyspace} ${state}`, (signal) => historyOf(keyspace, signal), { everyMs: INTERVAL_MS });
  const [time, setTime] = useState("");
  const typed = useAction();
  const preview = (unixMs: number, isBeforeRestore = false): void =>
    openDialog(<Preview keyspace={keyspace} unixMs={unixMs} isBeforeRestore={isBeforeRestore} />);
  const button = ({ target }: Entry) =>
    target && (
      <Button kind="small" refusal={refusal} onClick={() => preview(target.unixMs, target.isBeforeRestore)}>
        {target.text}…
      </Button>
    );
  const form = (
    <Form inline onSubmit={() => typed.run(() => preview(parseInstant(time.trim())))}>
      <Input label="Time or age" value={time} onChange={setTime} placeholder="10m" required />
      <Button refusal={refusal}>Preview…</Button>
    </Form>
  );
  return (
    <Card title="Timeline" actions={form}>
      <Failure error={typed.error} />
      <Await on={history} isDated>
        {({ spans, omitted_spans, missing_nodes }) => (
          <>
            {missing_nodes.length > 0 && (
              <Notice tone="warn">Nodes that did not answer may have more moments: {some(missing_nodes)}</Notice>
            )}
            <Table
              rows={[...entriesOf(spans)].reverse()}
              columns={[...COLUMNS, { title: "Actions", kind: "actions", cell: button }]}
              keyOf={({ from, tone }) => `${from} ${tone}`}
              empty={
                <Empty title="No moments">The keyspace is new, its history was purged, or the nodes keep none.</Empty>
              }
            />
            {omitted_spans > 0 && <p class="padded muted">There are earlier moments: type a time to reach them.</p>}
          </>
        )}
      </Await>
    </Card>
  );
}
