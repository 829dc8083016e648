/** Waits that end with a signal. All polling goes through `repeat`, so a hidden tab sends nothing. */

export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", end);
  });
}

/** False if the signal came first. */
export async function whenVisible(signal: AbortSignal): Promise<boolean> {
  while (document.hidden && !signal.aborted) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
  return !signal.aborted;
}

/** A signal that also comes when the tab is hidden. */
export function untilHidden(signal: AbortSignal): AbortSignal {
  const hidden = new AbortController();
  document.addEventListener("visibilitychange", () => hidden.abort(), { signal });
  return AbortSignal.any([signal, hidden.signal]);
}

/** `step` returns the time until its next turn, or null to end. Turns never overlap. */
export async function repeat(step: () => Promise<number | null>, signal: AbortSignal): Promise<void> {
  while (await whenVisible(signal)) {
    const delay = await step();
    if (delay === null) return;
    await pause(delay, signal);
  }
}
