/** A keyspace's waiting messages and dead letters. */

import { json, path } from "./http";
import { type Fields, PAGE_ROWS } from "./keys";

/** `Fields` has `sender` and `key`. */
export type Message = Fields & {
  id: string;
  state: "waiting" | "dead";
  age_ms: number;
  kind: "keyspace" | "endpoint" | "turn";
  destination: string;
  method: string;
  error: string;
  attempts: number;
  outcome: "" | "done" | "refused" | "unknown";
  callback_failed: boolean;
};

interface Page {
  messages: Message[];
  skipped: number;
  cursor: string | null;
}

export type Mend = "retry" | "drop";

/** Whether a retry can make it take effect twice. */
export const needsForce = (message: Message): boolean => message.outcome === "unknown" && !message.callback_failed;

export function listMessages(keyspace: string, state: string, cursor: string, signal: AbortSignal): Promise<Page> {
  const query = new URLSearchParams({ limit: `${PAGE_ROWS}`, ...(state && { state }), ...(cursor && { cursor }) });
  return json(`${path`ks/${keyspace}/outbox`}?${query}`, { signal });
}

export function mendOne(keyspace: string, mend: Mend, message: Message): Promise<Page> {
  const target = path`ks/${keyspace}/outbox/${message.id}`;
  return mend === "retry"
    ? json(`${target}/retry?force=${needsForce(message)}`, { method: "POST" })
    : json(`${target}?state=${message.state}`, { method: "DELETE" });
}

/** Covers all dead letters, page by page. */
export async function mendAll(keyspace: string, mend: Mend): Promise<{ done: number; skipped: number }> {
  const total = { done: 0, skipped: 0 };
  let cursor: string | null = null;
  do {
    const body: string = JSON.stringify({ all: true, cursor });
    const page: Page = await json(path`ks/${keyspace}/outbox/${mend}`, { method: "POST", body });
    total.done += page.messages.length;
    total.skipped += page.skipped;
    cursor = page.cursor;
  } while (cursor);
  return total;
}
