/** A keyspace during a restore, and after it: the progress, and the buttons that finish, undo and resume. */

import { useRef, useState } from "preact/hooks";
import { type Restore, type Target, beginRestore, lastRestore, resume } from "../../api/history";
import type { Keyspace } from "../../api/types";
import { Cell, useCell } from "../../lib/cell";
import { refresh, useAction, useLoad } from "../../lib/hooks";
import { instant } from "../../lib/instant";
import { isAdmin, unlessAdmin } from "../../model/session";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Button, Notice } from "../../ui/parts";
import { Prose } from "../../ui/text";

const BUSY_MS = 1000;
const IDLE_MS = 10_000;

/** The number of requests for restores from this tab. Each outdates the notices. */
const requests = new Cell(0);

export const isBeingRestored = ({ replacing, closed_for_restore }: Keyspace): boolean =>
  Boolean(replacing || closed_for_restore);

/** Makes the button with which a dialog begins a restore. */
export function useRestoreButton(keyspace: string) {
  const dialog = useDialog();
  return (text: string, target: Target) => ({
    text,
    work: (): Promise<void> =>
      beginRestore(keyspace, target)
        .then(() => dialog.finish(`The restore of ${keyspace} to ${instant(target.unix_ms)} has begun.`))
        .finally(() => requests.set(requests.value + 1)),
    isDestructive: true,
    ignoresEnter: true,
    refusal: unlessAdmin(),
  });
}

export function RestoreNotice({ of }: { of?: Keyspace }) {
  return of ? <Notices of={of} /> : null;
}

function Notices({ of }: { of: Keyspace }) {
  const [{ keyspace, id }, isClosed, round] = [of, isBeingRestored(of), useCell(requests)];
  const [isRunning, setRunning] = useState(false);
  const seenRef = useRef<string>(undefined);
  const load = async (signal: AbortSignal): Promise<{ restore: Restore | null }> => {
    const { restore } = isAdmin() ? await lastRestore(keyspace, signal) : { restore: null };
    // Each stage of a restore, wherever it runs, outdates the keyspace's lists.
    const seen = [restore?.state, restore?.unix_ms, restore?.saved_unix_ms, isClosed, of.paused].join();
    if (seen !== (seenRef.current ?? seen)) refresh();
    seenRef.current = seen;
    setRunning(restore?.state === "running");
    return { restore };
  };
  const everyMs = isRunning || isClosed ? BUSY_MS : IDLE_MS;
  const { data, error } = useLoad(`${id} ${round} ${isAdmin()}`, load, { everyMs, version: `${of.paused}` });
  if (!data && !error) return null;
  const restore = data?.restore;
  if (restore?.state === "running") return <Progress of={restore} isSilent={error !== undefined} />;
  if (restore?.state === "unfinished") return <Unfinished of={restore} />;
  return (
    <>
      {restore && <Outcome of={restore} mayUndo={!isClosed} />}
      {isClosed ? <Closed of={of} /> : of.paused && <Paused keyspace={keyspace} />}
    </>
  );
}

function Progress({ of: { keyspace, unix_ms, stage, percent }, isSilent }: { of: Restore; isSilent: boolean }) {
  return (
    <Notice tone={isSilent ? "warn" : "info"}>
      <span>
        <strong>
          Restoring {keyspace} to {instant(unix_ms)}
        </strong>
        : {stage ?? "starting"}
        {percent !== null && `, ${percent} %`}
        <small>
          {isSilent
            ? "The node does not answer. If it has stopped, the restore is unfinished: start the node, and finish it here."
            : "It goes on if you close this page."}
        </small>
      </span>
    </Notice>
  );
}

function Unfinished({ of }: { of: Restore }) {
  return (
    <Notice tone="warn">
      <span>
        <strong>
          The restore of {of.keyspace} to {instant(of.unix_ms)} is unfinished, so its clients are refused.
        </strong>
        <small>
          <Prose of={of.error ?? "The node stopped while it ran."} />
        </small>
      </span>
      <Button onClick={() => openDialog(<Finish of={of} />)}>Finish…</Button>
    </Notice>
  );
}

function Finish({ of }: { of: Restore }) {
  const [action, buttonFor] = [useAction(), useRestoreButton(of.keyspace)];
  return (
    <Dialog
      title={`Finish the restore of ${of.keyspace} to ${instant(of.unix_ms)}`}
      action={action}
      submit={buttonFor("Finish the restore", of)}
    >
      <p>The restore goes on where it stopped. The keyspace is paused afterwards, and you can undo the restore then.</p>
    </Dialog>
  );
}

function Outcome({ of, mayUndo }: { of: Restore; mayUndo: boolean }) {
  const { keyspace, unix_ms, state, error, saved_unix_ms: saved, saved_until_unix_ms: until } = of;
  const isDone = state === "done";
  return (
    <Notice tone={isDone ? "info" : "warn"}>
      <span>
        <strong>
          {isDone
            ? `${keyspace} was restored to ${instant(unix_ms)}.`
            : `The restore of ${keyspace} to ${instant(unix_ms)} has failed.`}
        </strong>{" "}
        {error && <Prose of={error} />}
        {saved !== null && until !== null && (
          <small>
            This node keeps the replaced state of {instant(saved)} until {instant(until)}, or until a purge.
          </small>
        )}
      </span>
      {saved !== null && mayUndo && (
        <Button onClick={() => openDialog(<Undo keyspace={keyspace} unixMs={saved} />)}>
          {isDone ? "Undo…" : "Back to that state…"}
        </Button>
      )}
    </Notice>
  );
}

function Undo({ keyspace, unixMs }: { keyspace: string; unixMs: number }) {
  const [action, buttonFor] = [useAction(), useRestoreButton(keyspace)];
  return (
    <Dialog
      title={`Restore ${keyspace} to ${instant(unixMs)}`}
      action={action}
      submit={buttonFor(`Restore ${keyspace}`, { unix_ms: unixMs, previewed_unix_ms: null })}
    >
      <Notice tone="warn">
        <span>
          <strong>
            This undoes all writes to {keyspace} since {instant(unixMs)}
          </strong>
          , and all restores since then.
        </span>
      </Notice>
      <p>
        The keyspace returns to exactly the state that the restore replaced, with the plugin of that time. It is closed
        meanwhile, and paused afterwards. This node then keeps the present state in place of that one.
      </p>
    </Dialog>
  );
}

/** Another node or a command has begun the restore, or the user is no admin. */
function Closed({ of }: { of: Keyspace }) {
  return (
    <Notice tone="warn">
      <span>
        <strong>A restore of {of.keyspace} is unfinished, so its clients are refused.</strong> If a console began it, an
        admin sees its state in the console of that node, and can finish it there. If the restore's command no longer
        runs, repeat that command in the same directory.
        <small>
          <Prose of={(of.warnings ?? []).join("; ")} />
        </small>
      </span>
    </Notice>
  );
}

function Paused({ keyspace }: { keyspace: string }) {
  return (
    <Notice tone="warn">
      <span>
        <strong>{keyspace} is paused since a restore.</strong> It serves, but its timers, workflows, messages and
        outside calls wait.
        <small>Check the data, and then resume it.</small>
      </span>
      <Button refusal={unlessAdmin()} onClick={() => openDialog(<Resume keyspace={keyspace} />)}>
        Resume…
      </Button>
    </Notice>
  );
}

function Resume({ keyspace }: { keyspace: string }) {
  const [action, dialog] = [useAction(), useDialog()];
  const work = (): Promise<void> => resume(keyspace).then(() => dialog.finish(`${keyspace} was resumed.`));
  return (
    <Dialog title={`Resume ${keyspace}`} action={action} submit={{ text: "Resume", work, isDestructive: true }}>
      <p>
        Overdue timers fire at once. Messages and outside calls that were made after the restored moment may repeat,
        with their old idempotency keys. No restore takes those back.
      </p>
    </Dialog>
  );
}
