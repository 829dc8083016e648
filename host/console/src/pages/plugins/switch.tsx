/**
 * The dialog that switches shards to another version, by an activation or a rollback.
 *
 * Invariant: a switch begins only after a dry run that found nothing, or whose findings the user has accepted.
 */

import { useState } from "preact/hooks";
import { ApiError, json } from "../../api/http";
import type { DryRun, Operation, Trial } from "../../api/types";
import { useCell } from "../../lib/cell";
import { amount, count, size } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { monitor } from "../../model/monitor";
import { mergesIn } from "../../model/operations";
import { Dialog, useDialog } from "../../ui/dialog";
import { Check } from "../../ui/form";
import { Breaks, Progress } from "../../ui/operation";
import { Badge, Button, Failure, Notice, type Parent } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Prose, Text } from "../../ui/text";

/** The node may compile a module, and a dry run performs the whole migration. */
const TRIAL_MS = 600_000;
/** The time that a dry run has for checking rows. */
const CHECK_TIME = "60s";
const WAITING = `The dry run tries the migration, and checks rows for up to ${CHECK_TIME}.`;

interface Request {
  target: string;
  body: object;
}

interface Props extends Parent {
  title: string;
  verb: string;
  keyspace: string;
  /** The request that a dry run and the operation share. */
  request: () => Request | Promise<Request>;
  /** Further members for the operation. */
  terms?: object;
  /** Further members if the user has accepted breaking changes. */
  consent?: object;
  /** Names the request. Findings, and their acceptance, hold for one choice. */
  choice?: string;
  refusal?: string;
  isDestructive?: boolean;
}

type Findings = DryRun & { choice?: string; isAccepted?: boolean; hasFailed?: boolean };

export function SwitchDialog(props: Props) {
  const { title, verb, keyspace, request, terms, consent, choice, refusal, isDestructive, children } = props;
  const [action, dryRun, dialog] = [useAction(), useAction(), useDialog()];
  const [latest, setFindings] = useState<Findings>();
  const [operation, setOperation] = useState<Operation>();
  if (operation) return <Progress of={operation} />;

  const findings = latest?.choice === choice ? latest : undefined;
  const { breaks = [], trials = [], isAccepted = false, hasFailed = false } = findings ?? {};
  const send = async <T,>(query: string, more: object): Promise<T> => {
    const { target, body } = await request();
    return json(target + query, { method: "POST", body: JSON.stringify({ ...body, ...more }), timeoutMs: TRIAL_MS });
  };
  const passesDryRun = async (): Promise<boolean> => {
    const found = await send<DryRun>(`?timeout=${CHECK_TIME}`, { dry_run: true }).catch((error: unknown) => {
      // A rollback may be needed just when a shard cannot answer.
      const isBadRequest = error instanceof ApiError && error.status >= 400 && error.status < 500;
      if (!isBadRequest) setFindings({ breaks: [], trials: [], choice, hasFailed: true });
      throw error;
    });
    setFindings({ ...found, choice });
    return found.breaks.length === 0 && found.trials.every((trial) => trial.complete && !trial.refusal);
  };
  const work = async (): Promise<void> => {
    // Without consent, the node still stops at a break in the rows that the dry run has left.
    const members = { ...terms, ...(isAccepted && breaks.length > 0 ? consent : {}) };
    if (isAccepted || (await passesDryRun())) setOperation(await send("?timeout=50ms", members));
    else if (!dialog.isOpen())
      throw new Error("nothing was switched, since the dry run found problems: open the dialog again to see them");
  };
  const isRefused = trials.some((trial) => trial.refusal);
  const isPartial = hasFailed || (!isRefused && trials.some((trial) => !trial.complete));
  const needsConsent = isPartial || (!isRefused && breaks.length > 0);
  const extra = (
    <Button refusal={dryRun.isBusy ? "Under way" : refusal} onClick={() => dryRun.run(passesDryRun)}>
      {dryRun.isBusy ? "Trying…" : "Dry run"}
    </Button>
  );
  const submit = needsConsent
    ? {
        text: `${verb} anyway`,
        refusal: refusal ?? (isAccepted ? undefined : "Accept the risk first"),
        isDestructive: true,
        ignoresEnter: true,
      }
    : { text: verb, refusal, isDestructive };
  return (
    <Dialog
      title={title}
      action={action}
      submit={{ ...submit, work, waiting: isAccepted ? undefined : WAITING }}
      extra={extra}
    >
      {children}
      <Merges keyspace={keyspace} />
      {dryRun.isBusy && <p class="muted">{WAITING}</p>}
      <Failure error={dryRun.error} />
      {trials.length > 0 && (
        <section class="card" aria-label="Dry run">
          <Table
            rows={trials}
            columns={columnsOf(breaks.length > 0)}
            keyOf={(trial) => trial.shard_id}
            sortedBy="Dry run"
          />
          <p class="padded muted">
            A dry run tries the switch and the migration, and no command. A canary tries commands.
            {trials.every((trial) => !trial.refusal && !trial.checked_rows) &&
              " No rows were checked: a dry run checks stored rows only for a plugin with objects or layouts."}
            {trials.every((trial) => !trial.refusal && !trial.rows) && " No migration has rows to convert."}
          </p>
        </section>
      )}
      {breaks.length > 0 && (
        <Breaks of={breaks}>Nothing has changed yet. This change can break callers or lose data.</Breaks>
      )}
      {isRefused && <Notice tone="bad">Nothing has changed: a shard refuses to switch.</Notice>}
      {isPartial && (
        <Notice tone="warn">The dry run did not check all rows. The others may not survive this change.</Notice>
      )}
      {needsConsent && (
        <Check
          label="I accept this risk"
          value={isAccepted}
          onChange={(isAccepted) => setFindings({ breaks, trials, choice, isAccepted, hasFailed })}
        />
      )}
    </Dialog>
  );
}

/** It follows the cluster, since a merge can begin while the dialog is open. */
function Merges({ keyspace }: { keyspace: string }) {
  const { view } = useCell(monitor);
  return (view ? mergesIn(keyspace, view.cluster) : []).map(({ id, description }) => (
    <Notice tone="warn">
      <span>
        Operation {id}, “<Text of={description} />
        ”, is under way. This change can roll that merge back. Wait for the merge, or begin it again afterwards.
      </span>
    </Notice>
  ));
}

function Verdict({ of: { refusal, complete }, hasBreaks }: { of: Trial; hasBreaks: boolean }) {
  if (refusal) return <Badge tone="bad">refused</Badge>;
  if (hasBreaks) return <Badge tone="warn">needs consent</Badge>;
  return complete ? <Badge tone="good">would switch</Badge> : <Badge tone="warn">checked in part</Badge>;
}

const columnsOf = (hasBreaks: boolean): Column<Trial>[] => [
  { title: "Shard", cell: (trial) => trial.shard_id },
  {
    title: "Dry run",
    kind: "wide",
    sort: ({ refusal, breaks, complete }) => (refusal ? 3 : breaks.length ? 2 : Number(!complete)),
    cell: (trial) => (
      <>
        <Verdict of={trial} hasBreaks={hasBreaks} /> <Prose of={trial.refusal ?? ""} />
        {trial.samples.map(({ key, before, after }) => (
          <small class="mono">
            <Text of={key} />: <Text of={before ?? "(new)"} /> → <Text of={after ?? "(removed)"} />
          </small>
        ))}
      </>
    ),
  },
  { title: "Rows checked", kind: "number", cell: ({ checked_rows }) => count(checked_rows) },
  { title: "Rows migrated", kind: "number", cell: ({ rows }) => count(rows) },
  { title: "Written", kind: "number", cell: ({ bytes }) => size(bytes) },
  { title: "Fuel", kind: "number", cell: ({ fuel }) => amount(fuel) },
];
