/** The states of a request: under way, failed or done. */

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { isOutage } from "../api/http";
import { repeat } from "./time";

const RETRY_MS = 5000;

export interface Loaded<T> {
  /** The last answer stays when a later request fails. */
  data?: T;
  error?: Error;
  reload: () => void;
}

/** Loads anew when `key` changes, every `everyMs` if that is given, and until an outage ends. */
export function useLoad<T>(key: string, load: (signal: AbortSignal) => Promise<T>, everyMs?: number): Loaded<T> {
  const [state, setState] = useState<{ key: string; data?: T; error?: Error }>({ key });
  const [round, setRound] = useState(0);
  const latestRef = useRef(load);
  useLayoutEffect(() => {
    latestRef.current = load;
  });
  useEffect(() => {
    const stop = new AbortController();
    void repeat(async () => {
      const outcome = await latestRef.current(stop.signal).then(
        (data) => ({ data }),
        (error: Error) => ({ error }),
      );
      if (!stop.signal.aborted) setState((old) => ({ key, data: old.key === key ? old.data : undefined, ...outcome }));
      return everyMs ?? ("error" in outcome && isOutage(outcome.error) ? RETRY_MS : null);
    }, stop.signal);
    return () => stop.abort();
  }, [key, round, everyMs]);
  return { ...(state.key === key && state), reload: () => setRound((old) => old + 1) };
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
