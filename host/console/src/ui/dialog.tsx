/** The one modal dialog. It lives above the pages, so it outlasts the row that opened it. */

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { Cell, useCell } from "../lib/cell";
import { type Action, refresh } from "../lib/hooks";
import { route } from "../lib/route";
import { Form } from "./form";
import { reportFailure, reportSuccess } from "./outcome";
import { Button, Failure, Notice, type Parent } from "./parts";

const content = new Cell<VNode | null>(null);

export const openDialog = (dialog: VNode): void => content.set(dialog);
const closeDialog = (): void => content.set(null);
route.subscribe(closeDialog);

/** The dialog that shows the caller. A request can end after it was closed, and when another one is open. */
export function useDialog() {
  const own = useRef(content.value);
  const isOpen = (): boolean => content.value === own.current;
  /** Closes the dialog, and tells on the page what its request has done. */
  const finish = (outcome: ComponentChildren): void => {
    reportSuccess(outcome);
    if (isOpen()) closeDialog();
  };
  return { isOpen, finish };
}

export function DialogHost() {
  const shown = useCell(content);
  const dialog = useRef<HTMLDialogElement>(null);
  const isOpen = shown !== null;
  useLayoutEffect(() => (isOpen ? dialog.current?.showModal() : dialog.current?.close()), [isOpen]);
  useLayoutEffect(() => closeDialog, []);
  const onClose = (): void => void (dialog.current?.open || closeDialog());
  return (
    <dialog ref={dialog} aria-labelledby="dialog-title" onClose={onClose}>
      {shown}
    </dialog>
  );
}

interface Props extends Parent {
  title: ComponentChildren;
  action?: Action;
  /** Without it the dialog can only be closed. */
  submit?: {
    text: string;
    work: () => unknown;
    isDestructive?: boolean;
    refusal?: string;
    /** What a long request waits for. */
    waiting?: string;
    /** Enter in a field does nothing, and a button that changes to this loses the focus. */
    ignoresEnter?: boolean;
  };
  /** Further buttons. */
  extra?: ComponentChildren;
  /** Cancel and Escape call this instead of closing the dialog. */
  back?: () => void;
  /** Escape then asks before it closes the dialog. */
  hasEdits?: boolean;
}

/** The focus begins in the first field, or else on the button that does nothing. */
export function Dialog({ title, action, submit, extra, back, hasEdits, children }: Props) {
  const root = useRef<HTMLDivElement>(null);
  const dialog = useDialog();
  const run = (work: () => unknown): void =>
    action?.run(async () => {
      try {
        await work();
      } catch (error) {
        if (!dialog.isOpen()) reportFailure(title, error as Error);
        throw error;
      } finally {
        // A request that fails may have taken effect, or have met another's change.
        refresh();
      }
    });
  useLayoutEffect(() => {
    const first = ":is(input, textarea, select):not([readonly]), .dismiss button";
    root.current?.querySelector<HTMLElement>(first)?.focus();
  }, []);
  const goBack = action?.isBusy ? undefined : back;
  const [isAsking, setAsking] = useState(false);
  const onEscape = hasEdits && !action?.isBusy ? () => setAsking(!isAsking) : goBack;
  // After a click on its text, the focus is on none of the dialog's parts.
  useLayoutEffect(() => {
    const onKeyDown = (event: KeyboardEvent): void => {
      if (event.key !== "Escape" || !onEscape) return;
      event.preventDefault();
      onEscape();
    };
    document.addEventListener("keydown", onKeyDown);
    return () => document.removeEventListener("keydown", onKeyDown);
  });
  return (
    <div ref={root}>
      <Form onSubmit={() => submit && !submit.ignoresEnter && run(submit.work)}>
        <h2 id="dialog-title">{title}</h2>
        {children}
        <Failure error={action?.error} isWrite />
        {action?.isBusy && <p class="muted">{submit?.waiting} It continues if you close this.</p>}
        {isAsking && hasEdits && (
          <Notice tone="warn">
            <span>Discard your changes?</span>
            <span class="row">
              <Button kind="small" onClick={() => setAsking(false)}>
                Keep editing
              </Button>
              <Button kind="small" onClick={closeDialog}>
                Discard
              </Button>
            </span>
          </Notice>
        )}
        <footer class="row">
          <span class="row extra">{extra}</span>
          <span class="dismiss">
            <Button onClick={goBack ?? closeDialog}>{submit && !action?.isBusy ? "Cancel" : "Close"}</Button>
          </span>
          {submit && (
            <Button
              key={Boolean(submit.ignoresEnter)}
              onClick={submit.ignoresEnter ? () => run(submit.work) : undefined}
              kind={submit.isDestructive ? "danger" : "primary"}
              refusal={action?.isBusy ? "Under way" : submit.refusal}
            >
              {action?.isBusy ? "Working…" : submit.text}
            </Button>
          )}
        </footer>
      </Form>
    </div>
  );
}
