/** State that lives outside the components. */

import { useLayoutEffect, useState } from "preact/hooks";

export class Cell<T> {
  readonly #listeners = new Set<(value: T) => void>();

  constructor(public value: T) {}

  set(value: T): void {
    this.value = value;
    for (const listener of this.#listeners) listener(value);
  }

  /** Returns the function that unsubscribes. */
  subscribe(listener: (value: T) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }
}

export function useCell<T>(cell: Cell<T>): T {
  const [, render] = useState({});
  useLayoutEffect(() => cell.subscribe(() => render({})), [cell]);
  return cell.value;
}
