/** One run of a workflow, with its steps. */

import { useState } from "preact/hooks";
import {
  type Run,
  type RunId,
  type RunSummary,
  type Step,
  cancelRun,
  isHeld,
  retryRun,
  showRun,
} from "../../api/workflows";
import { count, duration, moment } from "../../lib/format";
import { useAction, useLoad } from "../../lib/hooks";
import { link } from "../../lib/route";
import { prefixes } from "../../model/session";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Check } from "../../ui/form";
import { Await, Badge, Button, Card, Notice, type Tone } from "../../ui/parts";
import { type Column, Pager, Table } from "../../ui/table";
import { Block, Text } from "../../ui/text";

const INTERVAL_MS = 2000;
/** A node gives this many steps at once. */
const PAGE_STEPS = 200;
const TONES: Record<(Run | Step)["status"], Tone> = {
  running: "info",
  waiting: "info",
  done: "good",
  failed: "bad",
  refused: "bad",
  unknown: "warn",
  cancelled: "plain",
};

interface Props {
  keyspace: string;
  id: RunId;
}

export const lasted = ({ started_ms, ended_ms }: RunSummary | Step): string =>
  duration(ended_ms && ended_ms - started_ms);

export function Status({ of }: { of: RunSummary | Step }) {
  if (of.status === "running" && isHeld(of))
    return <Badge tone="bad">{of.cancelling ? "held, cancelling" : "held"}</Badge>;
  if (of.status === "running" && of.cancelling) return <Badge tone="warn">cancelling</Badge>;
  return <Badge tone={TONES[of.status]}>{of.status}</Badge>;
}

export function ObjectLink({ keyspace, id: { type, key } }: Props) {
  return (
    <a class="mono" href={link(["keyspaces", keyspace], { type, key })}>
      <Text of={key} limit={40} />
    </a>
  );
}

export function RunLink({ keyspace, id: { type, key, name } }: Props) {
  return (
    <a class="mono" href={link(["keyspaces", keyspace, "workflows"], { type, key, run: name })}>
      <Text of={name} limit={40} />
    </a>
  );
}

const COLUMNS: Column<Step & { number: number }>[] = [
  { title: "Step", kind: "number", cell: ({ number }) => number },
  { title: "Kind", cell: ({ kind, child }) => <Text of={child ? "child" : kind} /> },
  {
    title: "Target",
    cell: ({ target, method, due_ms }) => (
      <>
        <Text of={[target, method].filter(Boolean).join(" · ")} limit={64} />
        {due_ms !== undefined && <div class="muted">until {moment(due_ms)}</div>}
      </>
    ),
  },
  { title: "Status", cell: (step) => <Status of={step} /> },
  { title: "Started", cell: ({ started_ms }) => moment(started_ms) },
  { title: "Took", kind: "number", cell: lasted },
  { title: "Attempts", kind: "number", cell: ({ attempts }) => attempts !== undefined && count(attempts) },
  {
    title: "Outcome",
    kind: "wide",
    cell: ({ outcome, last_error }) => (
      <>
        {outcome != null && (
          <span class="mono">
            <Text of={JSON.stringify(outcome)} limit={400} />
          </span>
        )}
        {last_error && (
          <div class="muted">
            Last error: <Text of={last_error} limit={400} />
          </div>
        )}
      </>
    ),
  },
];

export function RunDetails({ keyspace, id }: Props) {
  const which = JSON.stringify([keyspace, id]);
  const [page, setPage] = useState<{ which: string; from?: number }>({ which });
  const from = page.which === which ? page.from : undefined;
  const loaded = useLoad(`${which} ${from}`, (signal) => showRun(keyspace, id, from, signal), INTERVAL_MS);
  const retrying = useAction();
  const refusal = prefixes(keyspace, "write").includes("") ? undefined : "Requires the role write on all keys";
  const retry = (
    <Button onClick={() => retrying.run(() => retryRun(keyspace, id).finally(loaded.reload))} refusal={refusal}>
      Retry now
    </Button>
  );
  const cancel = (
    <Button
      onClick={() => openDialog(<Cancel keyspace={keyspace} id={id} onChange={loaded.reload} />)}
      refusal={refusal}
    >
      Cancel run…
    </Button>
  );
  return (
    <Await on={loaded}>
      {(run) => (
        <>
          <Card
            title={
              <>
                Run <Text of={run.name} limit={80} />
              </>
            }
            actions={
              ["running", "failed"].includes(run.status) && (
                <div class="row inline">
                  {(isHeld(run) || run.status === "failed") && retry}
                  {run.status === "running" && cancel}
                </div>
              )
            }
          >
            {retrying.error && (
              <div class="padded">
                <Notice tone="bad">
                  <Text of={retrying.error.message} />
                </Notice>
              </div>
            )}
            <Facts keyspace={keyspace} run={run} />
          </Card>
          <Card title="Steps">
            <Table
              rows={run.steps.map((step, place) => ({ ...step, number: (run.first_step ?? 0) + place + 1 }))}
              columns={COLUMNS}
              keyOf={({ number }) => number}
              pageRows={PAGE_STEPS}
              empty={<p class="padded muted">None.</p>}
            />
            <StepPager run={run} onChange={(first) => setPage({ which, from: first })} />
          </Card>
        </>
      )}
    </Await>
  );
}

/** The last page has no number, so that it follows new steps. */
function StepPager({ run, onChange }: { run: Run; onChange: (from?: number) => void }) {
  const { steps, first_step: first = 0, step_count: total = 0 } = run;
  const end = first + steps.length;
  if (steps.length >= total && !first) return null;
  return (
    <Pager
      text={`Steps ${count(Math.min(first + 1, end))} to ${count(end)} of ${count(total)}`}
      previous={first > 0 ? () => onChange(Math.max(0, first - PAGE_STEPS)) : undefined}
      next={end < total ? () => onChange(end + PAGE_STEPS < total ? end : undefined) : undefined}
    />
  );
}

function Facts({ keyspace, run }: { keyspace: string; run: Run }) {
  const value = (title: string, json: unknown) =>
    json !== undefined && (
      <div class="stack tight">
        <span class="muted">{title}</span>
        <Block of={JSON.stringify(json, null, 2)} />
      </div>
    );
  return (
    <div class="padded stack">
      <p>
        <Status of={run} /> <Text of={`${run.type}.${run.workflow}`} /> of <ObjectLink keyspace={keyspace} id={run} /> ·
        started {moment(run.started_ms)}
        {run.ended_ms !== undefined && ` · took ${lasted(run)}`}
      </p>
      {run.error && (
        <Notice tone={run.status === "cancelled" ? "info" : "bad"}>
          <Text of={`${run.error.name}: ${run.error.message}`} keepsLines />
        </Notice>
      )}
      {value("Arguments", run.arguments)}
      {value("Result", run.result)}
    </div>
  );
}

function Cancel({ keyspace, id, onChange }: Props & { onChange: () => void }) {
  const [action, dialog] = [useAction(), useDialog()];
  const [force, setForce] = useState(false);
  const work = () => cancelRun(keyspace, id, force).then(dialog.close).finally(onChange);
  return (
    <Dialog
      title={
        <>
          Cancel the run <Text of={id.name} limit={80} />
        </>
      }
      action={action}
      submit={{ text: "Stop the run", work, isDestructive: true, ignoresEnter: true }}
    >
      <p>
        {force
          ? "None of its code runs, so nothing is compensated. Calls under way may still take effect."
          : "Its sleeps and signals fail, and its code can then compensate. Calls under way still finish."}
      </p>
      <Check label="End it at once" value={force} onChange={setForce} />
    </Dialog>
  );
}
