/** A keyspace's moments, what has changed since one of them, and its restores. */

import { json, path } from "./http";
import type { Fields } from "./keys";
import type { PluginName } from "./types";

/** The node needs this much besides the comparison, to find the moment and to take a new one. */
const OPENING_MS = 40_000;

/** Moments that follow each other without a gap, and have the same plugins. */
export interface Span {
  from_unix_ms: number;
  to_unix_ms: number;
  moments: number;
  plugins: PluginName[];
  before_operation: string | null;
  gap_from_unix_ms: number | null;
  deleted: boolean;
}

export interface History {
  /** The oldest first. */
  spans: Span[];
  omitted_spans: number;
  missing_nodes: string[];
}

export type ChangeKind = "created" | "changed" | "deleted";

/** `Fields` has `key`, and `type` for an added type. */
export type Change = Fields & { change: ChangeKind };

export interface RestorePreview extends Record<ChangeKind, number> {
  keyspace: string;
  unix_ms: number;
  plugins: PluginName[];
  present_unix_ms: number;
  present_plugins: PluginName[];
  objects: boolean;
  /** Otherwise the counts are lower bounds. */
  complete: boolean;
  unreadable: string | null;
  first: Change[];
}

/** The state to go back to. The node restores a target once, however often it is sent. */
export interface Target {
  unix_ms: number;
  /** The `present_unix_ms` of a moment's preview; null for the saved state. */
  previewed_unix_ms: number | null;
}

/** The last restore that the page's node has run. */
export interface Restore extends Target {
  keyspace: string;
  state: "running" | "unfinished" | "done" | "failed";
  stage: string | null;
  percent: number | null;
  error: string | null;
  saved_unix_ms: number | null;
  saved_until_unix_ms: number | null;
}

export const historyOf = (keyspace: string, signal: AbortSignal): Promise<History> =>
  json(path`ks/${keyspace}/admin/history`, { signal });

export function previewRestore(
  keyspace: string,
  unixMs: number,
  withinMs: number,
  signal: AbortSignal,
): Promise<RestorePreview> {
  const target = path`ks/${keyspace}/admin/history/preview?before_unix_ms=${unixMs}&timeout=${withinMs}ms`;
  return json(target, { method: "POST", signal, timeoutMs: withinMs + OPENING_MS });
}

export const lastRestore = (keyspace: string, signal: AbortSignal): Promise<{ restore: Restore | null }> =>
  json(path`ks/${keyspace}/admin/history/restore`, { signal });

/** It does not wait for the end. */
export function beginRestore(keyspace: string, { unix_ms, previewed_unix_ms }: Target): Promise<unknown> {
  const source = previewed_unix_ms === null ? "undo=true" : `previewed_unix_ms=${previewed_unix_ms}`;
  return json(path`ks/${keyspace}/admin/history/restore?unix_ms=${unix_ms}&timeout=0&` + source, { method: "POST" });
}

export const resume = (keyspace: string): Promise<unknown> =>
  json(path`admin/keyspace/${keyspace}/resume`, { method: "POST" });
