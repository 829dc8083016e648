/** The small parts that all pages share. */

import type { ComponentChildren } from "preact";
import { useEffect, useId } from "preact/hooks";
import { ApiError } from "../api/http";
import type { Loaded } from "../lib/hooks";
import { Text } from "./text";

export type Tone = "good" | "warn" | "bad" | "info" | "plain";
export interface Parent {
  children?: ComponentChildren;
}

interface PageProps extends Parent {
  title: string;
  /** The name and link of the page above. */
  above?: [string, string];
  about?: ComponentChildren;
  actions?: ComponentChildren;
}

export function Page({ title, above, about, actions, children }: PageProps) {
  useEffect(() => void (document.title = `${title} · RaftKV`), [title]);
  return (
    <>
      <header class="page-head">
        <div>
          <h1>
            {above && (
              <span class="above">
                <a href={above[1]}>{above[0]}</a> /{" "}
              </span>
            )}
            <Text of={title} limit={80} />
          </h1>
          {about && <p class="muted">{about}</p>}
        </div>
        <div class="row">{actions}</div>
      </header>
      {children}
    </>
  );
}

export function Card({ title, actions, children }: Parent & { title: ComponentChildren; actions?: ComponentChildren }) {
  const id = useId();
  return (
    <section class="card" aria-labelledby={id}>
      <header>
        <h2 id={id}>{title}</h2>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </section>
  );
}

export function Badge({ tone = "plain", children }: Parent & { tone?: Tone }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Stat({ label, value, tone, children }: Parent & { label: string; value: string; tone?: Tone }) {
  return (
    <div class="stat" role="group" aria-label={label}>
      <span class="muted">{label}</span>
      <strong class={tone && `toned ${tone}`}>{value}</strong>
      <small class="muted">{children}</small>
    </div>
  );
}

/** A figure with a bar for its share of the largest. */
export function Meter({ share, tone = "info", children }: Parent & { share: number; tone?: Tone }) {
  return (
    <span class="meter">
      <span>{children}</span>
      <span class={`track ${tone}`}>
        <span style={{ width: `${Math.round(100 * Math.min(1, share || 0))}%` }} />
      </span>
    </span>
  );
}

interface ButtonProps extends Parent {
  onClick?: () => void;
  kind?: "primary" | "danger" | "small";
  /** The reason why it is disabled. */
  refusal?: string;
  label?: string;
}

/** Without `onClick` it submits its form. A disabled one keeps its place in the tab order, and tells why. */
export function Button({ onClick, kind, refusal, label, children }: ButtonProps) {
  // A node can answer before the second click of a double click, which would then repeat or confirm a change.
  const click = (event: MouseEvent): void => {
    const isRepeated = event.detail > 1 && (!onClick || kind === "danger" || kind === "primary");
    if (refusal !== undefined || isRepeated) event.preventDefault();
    else onClick?.();
  };
  return (
    <button
      type={onClick ? "button" : "submit"}
      class={kind}
      title={refusal}
      aria-label={label}
      aria-disabled={refusal !== undefined}
      onClick={click}
    >
      {children}
    </button>
  );
}

export function Notice({ tone, children }: Parent & { tone: Tone }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      {children}
    </div>
  );
}

export function Empty({ title, children }: Parent & { title: string }) {
  return (
    <div class="empty">
      <strong>{title}</strong>
      <p class="muted">{children}</p>
    </div>
  );
}

export function Loading() {
  return (
    <div class="empty muted" role="status">
      Loading…
    </div>
  );
}

const ADVICE: Record<string, string> = {
  unreachable: "Check that the node runs.",
  not_ready: "The console goes on when the node is ready.",
  not_leader: "Try again; the overview shows which nodes are missing.",
  shard_unavailable: "Try again; the overview shows which shards cannot serve.",
  resource_exhausted: "Try again later.",
  plugin_error: "The plugin's log may say more.",
  unknown_keyspace: "Choose one from the list of keyspaces.",
};

/** The forms' words for the API's fields, with which an error begins. */
const inOwnWords = (message: string): string =>
  message.replace(/^ttl:/, "Time to live:").replace(/^canary_time:/, "Watch it for:");

export function Failure({ error, retry, isWrite }: { error?: Error; retry?: () => void; isWrite?: boolean }) {
  if (!error) return null;
  const known = error instanceof ApiError ? error : undefined;
  const advice = isWrite && known?.leavesOutcomeOpen ? "The change may have taken effect." : ADVICE[known?.code ?? ""];
  return (
    <Notice tone="bad">
      <span>
        <Text of={inOwnWords(error.message)} />
        {advice && <small>{advice}</small>}
      </span>
      {retry && (
        <Button kind="small" onClick={retry}>
          Try again
        </Button>
      )}
    </Notice>
  );
}

/** The error, the wait or the result of a request. */
export function Await<T>({ on, children }: { on: Loaded<T>; children: (data: T) => ComponentChildren }) {
  return (
    <>
      <Failure error={on.error} retry={on.reload} />
      {on.data !== undefined ? children(on.data) : !on.error && <Loading />}
    </>
  );
}

export function NeedsRole({ role, what }: { role: string; what: string }) {
  return (
    <Empty title={`${what} requires the role ${role}`}>
      An operator can add it with <code>raft-kv-client user grant</code>. Then reload this page.
    </Empty>
  );
}
