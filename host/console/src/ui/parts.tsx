/** The small parts that all pages share. */

import type { ComponentChildren } from "preact";
import { useEffect, useId } from "preact/hooks";
import { moment } from "../lib/format";
import type { Loaded } from "../lib/hooks";
import { adviceOn, messageOf } from "../model/words";
import { Prose, Text } from "./text";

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

export function Loading({ children = "Loading…" }: Parent) {
  return (
    <div class="empty muted" role="status">
      {children}
    </div>
  );
}

interface FailureProps extends Parent {
  error?: Error;
  retry?: () => void;
  isWrite?: boolean;
  /** The time of the older data that follows. The styles then show nothing in that data as well. */
  outdatedAt?: number;
}

/** Every error is shown by this. */
export function Failure({ error, retry, isWrite, outdatedAt, children }: FailureProps) {
  if (!error) return null;
  const advice = adviceOn(error, isWrite);
  return (
    <div class={`notice bad ${outdatedAt ? "outdated" : ""}`} role="alert">
      <span class="message">
        {outdatedAt && <strong>The data below is from {moment(outdatedAt)}: </strong>}
        <Prose of={messageOf(error)} />
        {advice && <small>{advice}</small>}
        {children}
      </span>
      {retry && (
        <Button kind="small" onClick={retry}>
          Try again
        </Button>
      )}
    </div>
  );
}

interface AwaitProps<T> {
  on: Loaded<T>;
  /** The text during a long wait. */
  waiting?: string;
  /** For data that is not read again by itself: adds its time, and a button to reload it. */
  isDated?: boolean;
  children: (data: T) => ComponentChildren;
}

/** The error, the wait or the result of a request. */
export function Await<T>({ on: { data, at, error, reload }, waiting, isDated, children }: AwaitProps<T>) {
  return (
    <>
      <Failure error={error} retry={reload} outdatedAt={at} />
      {isDated && at && !error && (
        <p class="row dated muted">
          As of {moment(at)}
          <Button kind="small" onClick={reload}>
            Reload
          </Button>
        </p>
      )}
      {data !== undefined ? children(data) : !error && <Loading>{waiting}</Loading>}
    </>
  );
}

export function NeedsRole({ role, what }: { role: string; what: string }) {
  return (
    <Empty title={`${what} requires the role ${role}`}>
      An operator can add it with <code>raft-kv-client user grant</code>.
    </Empty>
  );
}
