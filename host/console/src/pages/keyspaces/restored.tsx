/** A keyspace during a restore, and in the pause after it. */

import { resume } from "../../api/history";
import type { Keyspace } from "../../api/types";
import { useAction } from "../../lib/hooks";
import { refresh } from "../../model/monitor";
import { unlessAdmin } from "../../model/session";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Button, Notice } from "../../ui/parts";
import { Text } from "../../ui/text";

export const isBeingRestored = ({ replacing, closed_for_restore }: Keyspace): boolean =>
  Boolean(replacing || closed_for_restore);

export function RestoreNotice({ of }: { of?: Keyspace }) {
  if (of && isBeingRestored(of))
    return (
      <Notice tone="warn">
        <span>
          <strong>A restore of {of.keyspace} is unfinished, so its clients are refused.</strong> If the restore's
          command no longer runs, repeat that command in the same directory.
          <small>
            <Text of={(of.warnings ?? []).join("; ")} />
          </small>
        </span>
      </Notice>
    );
  if (!of?.paused) return null;
  return (
    <Notice tone="warn">
      <span>
        <strong>{of.keyspace} is paused since a restore.</strong> It serves, but its timers, workflows, messages and
        outside calls wait.
        <small>Check the data, and then resume it. Its history can undo a restore in place.</small>
      </span>
      <Button refusal={unlessAdmin()} onClick={() => openDialog(<Resume keyspace={of.keyspace} />)}>
        Resume…
      </Button>
    </Notice>
  );
}

function Resume({ keyspace }: { keyspace: string }) {
  const [action, dialog] = [useAction(), useDialog()];
  const work = (): Promise<void> => resume(keyspace).then(dialog.close).finally(refresh);
  return (
    <Dialog title={`Resume ${keyspace}`} action={action} submit={{ text: "Resume", work, isDestructive: true }}>
      <p>
        Overdue timers fire at once. Messages and outside calls that were made after the restored moment may repeat,
        with their old idempotency keys. No restore takes those back.
      </p>
    </Dialog>
  );
}
