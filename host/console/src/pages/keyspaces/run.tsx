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
import { count, duration, moment, some } from "../../lib/format";
import { useAction, useListing } from "../../lib/hooks";
import { link } from "../../lib/route";
import { unlessWriter } from "../../model/session";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Check } from "../../ui/form";
import { reportSuccess } from "../../ui/outcome";
import { Await, Badge, Button, Card, Failure, Notice, type Tone } from "../../ui/parts";
import { type Column, Pager, Table } from "../../ui/table";
import { Block, Lines, Text } from "../../ui/text";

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

type Numbered = Step & { number: number };

const numbered = ({ steps, first_step = 0 }: Run): Numbered[] =>
  steps.map((step, place) => ({ ...step, number: first_step + place + 1 }));

const COLUMNS: Column<Numbered>[] = [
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
  const loaded = useListing(`${which} ${from}`, (signal) => showRun(keyspace, id, from, signal), {
    everyMs: INTERVAL_MS,
  });
  const retrying = useAction();
  const refusal = unlessWriter(keyspace);
  const retry = async (): Promise<void> => {
    const { retried } = await retryRun(keyspace, id).finally(loaded.reload);
    reportSuccess(retried ? "The run is being retried." : "The run needed no retry.");
  };
  const buttons = (run: Run) => (
    <div class="row inline">
      {(isHeld(run) || run.status === "failed") && (
        <Button onClick={() => retrying.run(retry)} refusal={refusal}>
          Retry now
        </Button>
      )}
      {run.status === "running" && (
        <Button
          onClick={() => openDialog(<Cancel keyspace={keyspace} id={id} isCancelling={run.cancelling} />)}
          refusal={refusal}
        >
          {run.cancelling ? "End it at once…" : "Cancel run…"}
        </Button>
      )}
    </div>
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
            actions={buttons(run)}
          >
            <Failure error={retrying.error} isWrite />
            <Facts keyspace={keyspace} run={run} />
          </Card>
          <Card title="Steps">
            <Table
              rows={numbered(run)}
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
      {run.status === "running" && !isHeld(run) && <Wait of={run} />}
      {run.error && (
        <Notice tone={run.status === "cancelled" ? "info" : "bad"}>
          <Lines of={`${run.error.name}: ${run.error.message}`} />
        </Notice>
      )}
      {value("Arguments", run.arguments)}
      {value("Result", run.result)}
    </div>
  );
}

const AT_ONCE =
  "“End it at once” runs no more of the run's code, so nothing is compensated. Calls under way may still take effect.";

function stepText({ number, kind, child, target, method, due_ms }: Numbered): string {
  const parts = [child ? "child" : kind, target, method, due_ms !== undefined && `until ${moment(due_ms)}`];
  return `step ${number} (${parts.filter(Boolean).join(" ")})`;
}

function Wait({ of: run }: { of: Run }) {
  const waiting = numbered(run).filter(({ status }) => status === "waiting");
  const otherwise = run.step_count ? "a step on another page, or for its code to run" : "its code to run";
  const wait = <Text of={`The run waits for ${some(waiting.map(stepText)) || otherwise}.`} />;
  if (!run.cancelling) return <p>{wait}</p>;
  return (
    <Notice tone="warn">
      <span>
        {wait} A cancellation does not interrupt a call under way, cleanup code, or code in <code>wf.shield</code>.
        <small>{AT_ONCE}</small>
      </span>
    </Notice>
  );
}

function Cancel({ keyspace, id, isCancelling }: Props & { isCancelling: boolean }) {
  const [action, dialog] = [useAction(), useDialog()];
  const [force, setForce] = useState(isCancelling);
  const work = async (): Promise<void> => {
    await cancelRun(keyspace, id, force);
    const outcome = force
      ? "has ended."
      : "was told to stop. A run that has passed its point of no return still ends as done.";
    dialog.finish(<Text of={`The run ${id.name} ${outcome}`} />);
  };
  return (
    <Dialog
      title={
        <>
          {isCancelling ? "End" : "Cancel"} the run <Text of={id.name} limit={80} />
        </>
      }
      action={action}
      submit={{ text: "Stop the run", work, isDestructive: true, ignoresEnter: true }}
    >
      {!isCancelling && (
        <>
          <p>
            The run's sleeps and signals fail, and its code can then compensate. Calls under way, cleanup code and code
            in <code>wf.shield</code> still finish.
          </p>
          <Check label="End it at once" value={force} onChange={setForce} />
        </>
      )}
      <p class={force ? "" : "muted"}>{AT_ONCE}</p>
    </Dialog>
  );
}
