/** The outcomes of requests whose dialog has closed. */

import type { ComponentChildren } from "preact";
import { Cell, useCell } from "../lib/cell";
import { clock } from "../lib/format";
import { route } from "../lib/route";
import { Button, Failure, Notice } from "./parts";

/** It stays until the next one, or until the user goes elsewhere. */
const success = new Cell<{ what: ComponentChildren; at: number } | null>(null);
/** It stays until it is dismissed. */
const failure = new Cell<{ title: ComponentChildren; error: Error } | null>(null);

route.subscribe(() => success.set(null));

export const reportSuccess = (what: ComponentChildren): void => success.set({ what, at: Date.now() });
export const reportFailure = (title: ComponentChildren, error: Error): void => failure.set({ title, error });

const dismiss = <T,>(cell: Cell<T | null>) => (
  <Button kind="small" onClick={() => cell.set(null)}>
    Dismiss
  </Button>
);

export function Outcomes() {
  const [done, failed] = [useCell(success), useCell(failure)];
  if (!done && !failed) return null;
  return (
    <section class="stack tight outcomes" aria-label="Outcome">
      {failed && (
        <>
          <Notice tone="warn">
            <span>
              A request failed after its dialog was closed: <strong>{failed.title}</strong>
            </span>
            {dismiss(failure)}
          </Notice>
          <Failure error={failed.error} isWrite />
        </>
      )}
      {done && (
        <Notice tone="info">
          <span>
            <span class="muted">{clock(done.at)}</span> {done.what}
          </span>
          {dismiss(success)}
        </Notice>
      )}
    </section>
  );
}
