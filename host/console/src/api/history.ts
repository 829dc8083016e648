/** A keyspace's moments, and what has changed since one of them. */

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

export const resume = (keyspace: string): Promise<unknown> =>
  json(path`admin/keyspace/${keyspace}/resume`, { method: "POST" });
