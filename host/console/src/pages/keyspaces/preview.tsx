/** The preview of a restore, and its confirmation. All that the dialog names comes from one answer of the node. */

import { useState } from "preact/hooks";
import { type Change, type ChangeKind, type RestorePreview, previewRestore } from "../../api/history";
import { bytesIn } from "../../api/keys";
import type { PluginName } from "../../api/types";
import { count, duration, plural, sum, versionOf } from "../../lib/format";
import { useAction, useLoad } from "../../lib/hooks";
import { instant } from "../../lib/instant";
import { Dialog } from "../../ui/dialog";
import { Await, Button, Notice } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Block, KeyText, Prose, Text } from "../../ui/text";
import { useRestoreButton } from "./restored";

const SHORT_MS = 25_000;
const LONG_MS = 600_000;
/** What a restore does about each change since its moment. */
const EFFECTS: Record<ChangeKind, string> = { created: "removed", changed: "changed back", deleted: "brought back" };
const KINDS: ChangeKind[] = ["changed", "deleted", "created"];
/** Below a proxy's prefix, the origin may lead to another cluster. */
const IS_AT_ROOT = new URL("..", location.href).pathname === "/";

const local = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "long" });

export const versionsIn = (plugins: PluginName[]): string => plugins.map(versionOf).join(", ");

const commandOf = ({ keyspace, unix_ms }: RestorePreview): string =>
  `raft-kv-client --endpoints ${IS_AT_ROOT ? location.origin : "NODE"} --keyspace ${keyspace} restore --before ${instant(unix_ms)} --replace`;

const COLUMNS: Column<Change>[] = [
  {
    title: "Key",
    kind: "wide",
    cell: (change) => (
      <>
        <KeyText of={bytesIn(change, "key")} />
        {change.type && <Text of={change.type} />}
      </>
    ),
  },
  { title: "Would be", cell: ({ change }) => EFFECTS[change] },
];

interface Props {
  keyspace: string;
  unixMs: number;
  /** Whether the moment is the last one before a restore. */
  isBeforeRestore: boolean;
}

export function Preview({ keyspace, unixMs, isBeforeRestore }: Props) {
  const [withinMs, setWithinMs] = useState(SHORT_MS);
  const loaded = useLoad(`${keyspace} ${unixMs} ${withinMs}`, (signal) =>
    previewRestore(keyspace, unixMs, withinMs, signal),
  );
  const [action, buttonFor, shown] = [useAction(), useRestoreButton(keyspace), loaded.data];
  const target = shown && { unix_ms: shown.unix_ms, previewed_unix_ms: shown.present_unix_ms };
  return (
    <Dialog
      title={loaded.data ? `Restore ${keyspace} to ${instant(loaded.data.unix_ms)}` : `Restore ${keyspace}`}
      action={action}
      submit={target && buttonFor(`Restore ${keyspace}`, target)}
    >
      <Await on={loaded} waiting={`Comparing that moment with the present, for up to ${duration(withinMs)}…`}>
        {(preview) => (
          <>
            <Effects of={preview} />
            <Changes of={preview} compareLonger={withinMs < LONG_MS ? () => setWithinMs(LONG_MS) : undefined} />
            {isBeforeRestore && (
              <Notice tone="info">
                This moment may lack the last writes before that restore closed the keyspace. The restore has saved them
                all: to return to those, use Undo in the console that ran it, or the command that it printed.
              </Notice>
            )}
            <p>
              Nothing has changed yet. This node saves the present state first, so you can undo the restore. It goes on
              if you close this page.
            </p>
            <p class="muted">
              An admin of the cluster can run this instead{IS_AT_ROOT ? "" : ", with a node's URL in place of NODE"}:
            </p>
            <Block of={commandOf(preview)} />
          </>
        )}
      </Await>
    </Dialog>
  );
}

function Effects({ of: { keyspace, unix_ms, present_unix_ms, plugins, present_plugins } }: { of: RestorePreview }) {
  const [then, now] = [versionsIn(plugins), versionsIn(present_plugins)];
  return (
    <>
      <Notice tone="warn">
        <span>
          <strong>
            A restore undoes all writes to {keyspace} since {local.format(unix_ms)}
          </strong>
          , which was {duration(Math.max(0, present_unix_ms - unix_ms))} ago. That includes good writes, and those after
          this preview.
        </span>
      </Notice>
      <p>
        <Text of={then === now ? `The plugin stays ${now}.` : `The plugin returns from ${now} to ${then}.`} /> The
        keyspace is closed during the restore, and paused afterwards.
      </p>
    </>
  );
}

function Changes({ of: preview, compareLonger }: { of: RestorePreview; compareLonger?: () => void }) {
  const { complete, unreadable, first } = preview;
  if (unreadable)
    return (
      <p>
        The changes cannot be counted: <Prose of={unreadable} />.
      </p>
    );
  const total = sum(KINDS.map((kind) => preview[kind]));
  const all = plural(total, preview.objects ? "object" : "key");
  const kinds = KINDS.map((kind) => `${count(preview[kind])} ${EFFECTS[kind]}`).join(", ");
  return (
    <>
      {!complete && (
        <Notice tone="warn">
          <span>The comparison has not finished in time, so the number of changes is unknown.</span>
          {compareLonger && (
            <Button kind="small" onClick={compareLonger}>
              Compare for up to {duration(LONG_MS)}
            </Button>
          )}
        </Notice>
      )}
      {(complete || total > 0) && (
        <p>
          {complete ? all : `At least ${all}`} would change: {kinds}.
          {total > first.length && ` These are the first ${first.length}.`}
        </p>
      )}
      <Table rows={first} columns={COLUMNS} keyOf={(_, place) => place} pageRows={5} />
    </>
  );
}
