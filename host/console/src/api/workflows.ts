/** The runs of a keyspace's workflows. */

import { type Bytes, toBytes } from "../lib/bytes";
import { parseExact } from "../lib/json";
import { json, path, text } from "./http";
import { PAGE_ROWS, keyHeader, rangeHeaders } from "./keys";

/** A node stops a search early, even with nothing found. The console then asks again, up to this often. */
const MAX_SEARCHES = 20;

export interface RunId {
  type: string;
  key: string;
  name: string;
}

export interface RunSummary extends RunId {
  workflow: string;
  status: "running" | "done" | "failed" | "cancelled";
  cancelling: boolean;
  started_ms: number;
  ended_ms?: number;
  error?: { name: string; message: string };
}

export interface Run extends RunSummary {
  arguments: unknown;
  result?: unknown;
  steps: Step[];
  /** Both are set if `steps` may be only a part. */
  first_step?: number;
  step_count?: number;
}

export interface Step {
  kind: string;
  target: string;
  method: string;
  status: "waiting" | "done" | "refused" | "unknown" | "cancelled";
  started_ms: number;
  ended_ms?: number;
  due_ms?: number;
  outcome?: unknown;
  attempts?: number;
  last_error?: string;
  child?: boolean;
}

export const isHeld = ({ status, error }: RunSummary): boolean => status === "running" && error?.name === "held";

interface Page {
  runs: RunSummary[];
  cursor: string | null;
}

export async function listRuns(
  keyspace: string,
  which: { prefix: Bytes; status: string; cursor: string },
  signal: AbortSignal,
): Promise<Page> {
  const target = path`ks/${keyspace}/workflows?limit=${PAGE_ROWS}` + (which.status && path`&status=${which.status}`);
  let page: Page = { runs: [], cursor: which.cursor };
  for (let searches = 0; searches < MAX_SEARCHES && !page.runs.length && page.cursor !== null; searches++)
    page = await json(target, { headers: rangeHeaders(which.prefix, page.cursor), signal });
  return page;
}

const targetOf = (keyspace: string, { type, name }: RunId, action = ""): string =>
  path`ks/${keyspace}/objects/-/workflows/-` +
  `${action}?name=` +
  encodeURIComponent(name) +
  (type && path`&type=${type}`);

/** Without `from`, a long run has its last steps. */
export async function showRun(
  keyspace: string,
  id: RunId,
  from: number | undefined,
  signal: AbortSignal,
): Promise<Run> {
  const target = targetOf(keyspace, id) + (from === undefined ? "" : `&from=${from}`);
  return parseExact(await text(target, { headers: keyHeader(toBytes(id.key)), signal })) as Run;
}

export function cancelRun(keyspace: string, id: RunId, force: boolean): Promise<null> {
  return json(`${targetOf(keyspace, id)}&force=${force}`, { method: "DELETE", headers: keyHeader(toBytes(id.key)) });
}

export function retryRun(keyspace: string, id: RunId): Promise<{ retried: boolean }> {
  return json(targetOf(keyspace, id, "/retry"), { method: "POST", headers: keyHeader(toBytes(id.key)) });
}
