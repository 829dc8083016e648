/** The states of a request: under way, failed, done or out of date. */

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { isOutage, isRefused } from "../api/http";
import { Cell, useCell } from "./cell";
import { repeat } from "./time";

const RETRY_MS = 5000;

/** Counts the calls of `refresh`. */
export const changes = new Cell(0);

/** The page has made a change, or learned of one. The cluster and all of `useListing` are read again. */
export const refresh = (): void => changes.set(changes.value + 1);

export interface Loaded<T> {
  /** The last answer stays when a later request fails, unless the node refuses that request. */
  data?: T;
  /** When `data` was read. */
  at?: number;
  error?: Error;
  reload: () => void;
}

interface Repetition {
  everyMs?: number;
  /** It loads again when this changes, and keeps the last answer meanwhile. */
  version?: string;
}

/** Loads anew when `key` changes, and until an outage ends. */
export function useLoad<T>(
  key: string,
  load: (signal: AbortSignal) => Promise<T>,
  { everyMs, version }: Repetition = {},
): Loaded<T> {
  const [state, setState] = useState<{ key: string; data?: T; at?: number; error?: Error }>({ key });
  const [round, setRound] = useState(0);
  const latestRef = useRef(load);
  useLayoutEffect(() => {
    latestRef.current = load;
  });
  useEffect(() => {
    const stop = new AbortController();
    void repeat(async () => {
      try {
        const data = await latestRef.current(stop.signal);
        if (!stop.signal.aborted) setState({ key, data, at: Date.now() });
        return everyMs ?? null;
      } catch (error) {
        if (stop.signal.aborted) return null;
        setState((old) => ({ ...(old.key === key && !isRefused(error) && old), key, error: error as Error }));
        return everyMs ?? (isOutage(error) ? RETRY_MS : null);
      }
    }, stop.signal);
    return () => stop.abort();
  }, [key, round, everyMs, version]);
  return { ...(state.key === key && state), reload: () => setRound((old) => old + 1) };
}

/** Loads a page's data, and again after each `refresh`. A dialog uses `useLoad`, since it acts on what it has shown. */
export function useListing<T>(
  key: string,
  load: (signal: AbortSignal) => Promise<T>,
  { everyMs, version }: Repetition = {},
): Loaded<T> {
  return useLoad(key, load, { everyMs, version: `${useCell(changes)} ${version}` });
}

export interface Action {
  isBusy: boolean;
  error?: Error;
  /** Does nothing while an earlier run is under way. */
  run: (work: () => unknown) => void;
}

export function useAction(): Action {
  const [state, setState] = useState<{ isBusy: boolean; error?: Error }>({ isBusy: false });
  const isBusyRef = useRef(false);
  const run = async (work: () => unknown): Promise<void> => {
    if (isBusyRef.current) return;
    isBusyRef.current = true;
    setState({ isBusy: true });
    try {
      await work();
      setState({ isBusy: false });
    } catch (error) {
      setState({ isBusy: false, error: error as Error });
    }
    isBusyRef.current = false;
  };
  return { ...state, run: (work) => void run(work) };
}
