/** The one modal dialog. It lives above the pages, so it outlasts the row that opened it. */

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { Cell, useCell } from "../lib/cell";
import type { Action } from "../lib/hooks";
import { route } from "../lib/route";
import { Form } from "./form";
import { Button, Failure, type Parent } from "./parts";

const content = new Cell<VNode | null>(null);

export const openDialog = (dialog: VNode): void => content.set(dialog);
export const closeDialog = (): void => content.set(null);
route.subscribe(closeDialog);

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
  submit?: { text: string; work: () => unknown; isDestructive?: boolean; refusal?: string };
  /** Further buttons. */
  extra?: ComponentChildren;
}

/** The focus begins in the first field, or else on the button that does nothing. */
export function Dialog({ title, action, submit, extra, children }: Props) {
  const root = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    const first = ":is(input, textarea, select):not([readonly]), .dismiss button";
    root.current?.querySelector<HTMLElement>(first)?.focus();
  }, []);
  return (
    <div ref={root}>
      <Form onSubmit={() => submit && action?.run(submit.work)}>
        <h2 id="dialog-title">{title}</h2>
        {children}
        <Failure error={action?.error} isWrite />
        <footer class="row">
          <span class="row extra">{extra}</span>
          <span class="dismiss">
            <Button onClick={closeDialog}>{submit ? "Cancel" : "Close"}</Button>
          </span>
          {submit && (
            <Button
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
