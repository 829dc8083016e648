/** Requests to the node that served the page, with the user's token. */

import { Cell } from "../lib/cell";

/** The node answers within 30 s, unless a call says otherwise. */
const TIMEOUT_MS = 40_000;
/** Relative, so that the console also works below a proxy's prefix. */
const ROOT = new URL("..", location.href);
/** Clusters behind one proxy share the storage, and must not get each other's token. */
const TOKEN = `raftkv-token ${ROOT.pathname}`;

/** The node's error, or `unreachable` if no answer came. */
export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
    readonly status = 0,
    /** The code with which a plugin has refused the request. */
    readonly pluginCode?: number,
  ) {
    super(message);
  }

  /** Whether a write may have taken effect all the same. */
  get leavesOutcomeOpen(): boolean {
    return ["unreachable", "outcome_unknown", "internal"].includes(this.code);
  }
}

export const hasCode = (error: unknown, ...codes: string[]): boolean =>
  error instanceof ApiError && codes.includes(error.code);

export const isOutage = (error: unknown): boolean =>
  hasCode(error, "unreachable", "not_leader") || (error instanceof ApiError && [502, 503, 504].includes(error.status));

/** The user may not read it, or it does not exist. */
export const isRefused = (error: unknown): boolean =>
  error instanceof ApiError && [401, 403, 404].includes(error.status);

/** Whether the plugin could not parse the request. */
export const isUnknownRequest = (error: unknown): boolean =>
  error instanceof ApiError && error.pluginCode === 1_000_001;

/** The latest refusal of the token. */
export const refusal = new Cell<ApiError | null>(null);

/** It lasts as long as the tab, and is no cookie, so no other page can make the browser send it. */
export const token = {
  get: (): string => sessionStorage.getItem(TOKEN) ?? "",
  set: (text: string): void => sessionStorage.setItem(TOKEN, text),
};

export interface Call {
  method?: "GET" | "HEAD" | "PUT" | "POST" | "DELETE";
  headers?: Record<string, string>;
  body?: BodyInit;
  signal?: AbortSignal;
  /** 0 for none. */
  timeoutMs?: number;
}

const unreachable = (): ApiError => new ApiError("unreachable", `the node at ${location.host} does not answer`);

/** `path` has no leading slash. */
export async function request(path: string, { timeoutMs = TIMEOUT_MS, ...call }: Call = {}): Promise<Response> {
  const sent = token.get();
  const headers = { ...call.headers, ...(sent && { authorization: `Bearer ${sent}` }) };
  const signals = [call.signal, timeoutMs ? AbortSignal.timeout(timeoutMs) : undefined];
  const signal = AbortSignal.any(signals.filter((one) => one !== undefined));
  const response = await fetch(new URL(path, ROOT), { ...call, headers, signal }).catch(() => {
    throw unreachable();
  });
  if (response.ok) return response;
  const error = errorIn(await response.text().catch(() => ""), response.status);
  if (response.status === 401 && error.code !== "etcd" && sent === token.get()) refusal.set(error);
  throw error;
}

interface Refusal {
  code: string;
  name?: string;
  message: string;
  plugin_code?: number;
}

export function errorIn(body: string, status: number): ApiError {
  try {
    const { error } = JSON.parse(body) as { error: string | Refusal };
    if (typeof error === "string") return new ApiError("etcd", error, status);
    const message = error.name ? `${error.name}: ${error.message}` : error.message;
    return new ApiError(error.code, message, status, error.plugin_code);
  } catch {
    return new ApiError("unreachable", `a proxy in front of the node answered with status ${status}`, status);
  }
}

export async function bytesOf(response: Response): Promise<Uint8Array<ArrayBuffer>> {
  const buffer = await response.arrayBuffer().catch(() => null);
  if (!buffer) throw unreachable();
  return new Uint8Array(buffer);
}

export async function text(path: string, call?: Call): Promise<string> {
  return new TextDecoder().decode(await bytesOf(await request(path, call)));
}

export async function json<T>(path: string, call?: Call): Promise<T> {
  return JSON.parse(await text(path, call)) as T;
}

/** A template whose values are path segments. */
export function path(parts: TemplateStringsArray, ...values: (string | number)[]): string {
  // A browser resolves these, also if they are encoded.
  const dots = values.find((value) => value === "." || value === "..");
  if (dots) throw new Error(`the console cannot send “${dots}” in a URL: use raft-kv-client`);
  return String.raw(parts, ...values.map(encodeURIComponent));
}

/** Begins an operation without waiting for its end. */
export function begin<T>(target: string, body: object): Promise<T> {
  return json(`${target}?timeout=50ms`, { method: "POST", body: JSON.stringify(body) });
}

/** Leaves some of the browser's six connections to the rest of the page. */
export const AT_ONCE = 4;

/** A request for each item, a few at a time. */
export async function forEach<T, R>(items: T[], ask: (item: T) => Promise<R>): Promise<R[]> {
  const answers: R[] = [];
  for (let at = 0; at < items.length; at += AT_ONCE)
    answers.push(...(await Promise.all(items.slice(at, at + AT_ONCE).map(ask))));
  return answers;
}
