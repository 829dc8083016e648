/** An operation's steps, and the dialog that begins one and follows it to its end. */

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { json, path } from "../api/http";
import type { Operation } from "../api/types";
import { duration, some } from "../lib/format";
import { refresh, useAction } from "../lib/hooks";
import { repeat } from "../lib/time";
import { inOwnWords } from "../model/words";
import { Dialog } from "./dialog";
import { Badge, Failure, Notice, type Parent } from "./parts";
import { Block, Prose, Text } from "./text";

const SWITCH = {
  spread: "Bring the module to every node of the shards",
  activate: "Switch the shards, one after the other",
};
/** By kind, the usual steps in their order. */
const PLANS: Record<string, Record<string, string>> = {
  split: { split: "Hand half of the slots to the new shard" },
  merge: {
    align: "Move the replicas to the same nodes",
    prepare: "Prepare the shard that stays",
    freeze: "Freeze the other shard, and hand its slots over",
  },
  migrate: { move: "Copy the replica, let it vote, and remove the old one" },
  add_replica: { move: "Copy the replica, and let it vote" },
  remove_replica: { move: "Remove the replica" },
  rebuild: { expel: "Remove the replica", readmit: "Copy it from the others" },
  remove_node: { drain: "Move its replicas away", leave: "Remove it from the cluster" },
  add_plugin: { spread: "Compile the module on the nodes" },
  activate_plugin: SWITCH,
  roll_back_plugin: SWITCH,
  create_keyspace: { "create shards": "Create its shards" },
  delete_keyspace: { close: "Close its shards", retire: "Delete them" },
};
const DETOURS: Record<string, string> = {
  watch: "Watch the canary",
  revert: "Switch the shards back",
  "roll back": "Undo the steps so far",
};

const isSwitch = ({ kind }: Operation): boolean => kind === "activate_plugin" || kind === "roll_back_plugin";

const isPartlyUndone = (operation: Operation): boolean =>
  operation.state === "rolled_back" && Boolean(operation.partly_undone);

export function Breaks({ of, children }: Parent & { of: string[] }) {
  return (
    <section class="stack tight" aria-label="Breaking changes">
      <Notice tone="warn">{children}</Notice>
      <Block of={of.map((line) => `• ${line}`).join("\n")} />
    </section>
  );
}

export function State({ of }: { of: Operation }) {
  if (isPartlyUndone(of)) return <Badge tone="bad">{isSwitch(of) ? "partly undone" : "outcome unknown"}</Badge>;
  const tones = { running: "info", done: "good", rolled_back: "warn" } as const;
  return <Badge tone={tones[of.state]}>{of.state.replace("_", " ")}</Badge>;
}

function stepsOf({ kind, state, step, partly_undone }: Operation): [state: string, text: string][] {
  const plan = Object.entries(PLANS[kind] ?? {});
  const end = state === "done" ? "done" : partly_undone ? "failed" : "undone";
  if (state !== "running") return plan.map(([, text]) => [end, text]);
  if (!plan.some(([name]) => name === step))
    plan.splice(step === "watch" ? 1 : plan.length, 0, [step, DETOURS[step] ?? step]);
  const now = plan.findIndex(([name]) => name === step);
  return plan.map(([, text], place) => [place < now ? "done" : place === now ? "current" : "pending", text]);
}

export function Steps({ of }: { of: Operation }) {
  const took = duration((of.ended_unix_ms ?? NaN) - of.started_unix_ms);
  const unrestored = isSwitch(of) ? "Partly undone" : "Outcome unknown";
  const ends = {
    running: ["pending", "Done"],
    done: ["done", `Done in ${took}`],
    rolled_back: ["failed", isPartlyUndone(of) ? unrestored : "Rolled back"],
  };
  const steps = [["done", `Recorded as operation ${of.id}`], ...stepsOf(of), ends[of.state]];
  const speaking = of.state === "running" ? steps.findIndex(([state]) => state === "current") : steps.length - 1;
  return (
    <ol class="steps" aria-live="polite">
      {steps.map(([state, text], place) => (
        <li class={state} aria-current={state === "current" ? "step" : undefined}>
          {text}
          {place === speaking && of.message && (
            <small class="muted">
              <Prose of={inOwnWords(of.message)} />
            </small>
          )}
        </li>
      ))}
    </ol>
  );
}

export function Progress({ of, children }: Parent & { of: Operation }) {
  const [operation, setOperation] = useState(of);
  const [readAt, setReadAt] = useState(Date.now);
  const [error, setError] = useState<Error>();
  useEffect(() => {
    const stop = new AbortController();
    const follow = async (): Promise<number | null> => {
      try {
        const now = await json<Operation>(path`admin/operation/${of.id}?timeout=1s`, { signal: stop.signal });
        setOperation(now);
        setReadAt(Date.now());
        setError(undefined);
        if (now.state === "running") return 100;
        refresh();
        return null;
      } catch (error) {
        setError(error as Error);
        return 2000;
      }
    };
    if (of.state === "running") void repeat(follow, stop.signal);
    return () => stop.abort();
  }, [of]);
  return (
    <Dialog
      title={
        <>
          <Text of={operation.description} /> <State of={operation} />
        </>
      }
    >
      <Failure error={error} outdatedAt={readAt} />
      <Steps of={operation} />
      {operation.partly_undone && isSwitch(operation) && (
        <Notice tone="bad">
          These shards were not switched back: {some(operation.partly_undone)}. The keyspace's plugin page shows the
          version that each runs now.
        </Notice>
      )}
      {operation.breaks && <Breaks of={operation.breaks}>Its checks found these breaking changes.</Breaks>}
      {children}
      {operation.state === "running" && <p class="muted">It continues if you close this.</p>}
    </Dialog>
  );
}

interface Props extends Parent {
  title: string;
  verb: string;
  begin: () => Promise<Operation>;
  isDestructive?: boolean;
  refusal?: string;
  waiting?: string;
  /** Shown below the steps. */
  outcome?: ComponentChildren;
}

/** Asks first. */
export function OperationDialog({ title, verb, begin, isDestructive, refusal, waiting, outcome, children }: Props) {
  const action = useAction();
  const [operation, setOperation] = useState<Operation>();
  if (operation) return <Progress of={operation}>{outcome}</Progress>;
  const work = async (): Promise<void> => setOperation(await begin());
  return (
    <Dialog title={title} action={action} submit={{ text: verb, work, isDestructive, refusal, waiting }}>
      {children}
    </Dialog>
  );
}
