/** The runs of workflows: listing, showing, awaiting, cancelling and retrying them. */

import { checkOptions, flag, objectKey, typeName, whole } from "./checks.js";
import { json, percent } from "./encoding.js";
import { invalid, ObjectError } from "./errors.js";
import { parseExact } from "./json.js";
import type { KeysOptions } from "./objects.js";
import { Outage } from "./outage.js";
import { keyHeader } from "./plugin.js";
import type { CallOptions } from "./retry.js";
import { Scope } from "./scope.js";
import { type Channel, decoded } from "./transport.js";

const POLL_MS = 30_000;

export type RunStatus = "running" | "done" | "failed" | "cancelled";

/** Times are milliseconds since 1970. */
export interface RunSummary {
  /** The type and key of the object that started it. */
  type: string;
  key: string;
  name: string;
  workflow: string;
  status: RunStatus;
  cancelling: boolean;
  startedMs: number;
  endedMs?: number;
  /** Why it has failed. A running one has the error `held` while it cannot go on. */
  error?: { name: string; message: string };
}

export interface Run<R = unknown> extends RunSummary {
  arguments: unknown;
  result?: R;
  steps: Step[];
  /** If `steps` may be only a part: the number of steps before them, and of all. */
  firstStep?: number;
  stepCount?: number;
}

export interface Step {
  kind: "call" | "http" | "sleep" | "signal" | "patch";
  target: string;
  method: string;
  status: "waiting" | "done" | "refused" | "unknown" | "cancelled";
  startedMs: number;
  endedMs?: number;
  dueMs?: number;
  outcome?: unknown;
  /** Both are set once an attempt has failed. */
  attempts?: number;
  lastError?: string;
  /** Whether this call is a child run. */
  child?: boolean;
}

export interface RunOptions extends CallOptions {
  /** The object's type, if several types have workflows. */
  type?: string;
}

export interface RunsOptions extends RunOptions, KeysOptions {
  /** Of the objects' keys. */
  prefix?: string;
  status?: RunStatus;
}

/** The runs of a keyspace. An object's key and the name that its method chose identify one. */
export class Workflows {
  readonly #channel: Channel;

  /** @internal */
  constructor(channel: Channel) {
    this.#channel = channel;
  }

  /** The runs, without their steps. The timeout applies to each page. */
  async *list(
    options: Omit<RunsOptions, "status"> & { status?: RunStatus | "held" } = {},
  ): AsyncGenerator<RunSummary, void> {
    checkOptions(options, "type", "prefix", "status", "pageSize");
    const { prefix = "", status, pageSize = 1000 } = options;
    const query = {
      type: typeOf(options),
      status: status === undefined ? undefined : percent("status", status),
      limit: whole("pageSize", pageSize, 1, 10_000),
    };
    const headers: Record<string, string> = { "raftkv-prefix": percent("prefix", prefix) };
    const read = decoded((body) => {
      const { runs, cursor } = json<{ runs: RunSummary[]; cursor: string | null }>(body);
      return { runs: runs.map(renamed), cursor };
    });
    for (;;) {
      const page = await this.#channel.send({ method: "GET", path: "/workflows", query, headers, read }, options);
      yield* page.runs;
      if (!page.cursor) return;
      headers["raftkv-cursor"] = page.cursor;
    }
  }

  /** A run with up to 200 steps, by default its last, or `undefined` if it does not exist. */
  async show<R = unknown>(
    key: string,
    name: string,
    options: RunOptions & { firstStep?: number } = {},
  ): Promise<Run<R> | undefined> {
    checkOptions(options, "type", "firstStep");
    const { firstStep } = options;
    const from = firstStep === undefined ? undefined : whole("firstStep", firstStep, 0, 2 ** 32 - 1);
    const request = reading<R>(key, name, options);
    try {
      return await this.#channel.send({ ...request, query: { ...request.query, from } }, options);
    } catch (error) {
      if (error instanceof ObjectError && error.name === "unknown_run") return undefined;
      throw error;
    }
  }

  /** The run once it has ended in any way, or as it is after `waitMs`. The wait goes on through outages. */
  async wait<R = unknown>(key: string, name: string, options: RunOptions & { waitMs?: number } = {}): Promise<Run<R>> {
    checkOptions(options, "type", "waitMs");
    const { waitMs: limitMs = Infinity } = options;
    const end = performance.now() + (limitMs === Infinity ? limitMs : whole("waitMs", limitMs, 0));
    const request = reading<R>(key, name, options);
    let run = await this.#channel.send(request, options);
    const scope = new Scope(this.#channel.closed, options.signal);
    const outage = new Outage(scope, this.#channel.onRetry);
    try {
      while (run.status === "running" && performance.now() < end) {
        const waitMs = Math.min(POLL_MS, end - performance.now());
        try {
          run = await this.#channel.send({ ...request, waitMs, isDedicated: true }, options);
          outage.end();
        } catch (error) {
          if (performance.now() < end) await outage.outlast(error);
          if (performance.now() >= end) throw error;
        }
      }
      return run;
    } finally {
      scope.detach();
    }
  }

  /** Asks a run to stop, so that it can compensate. `force` ends it at once, without running its code. */
  async cancel(key: string, name: string, options: RunOptions & { force?: boolean } = {}): Promise<void> {
    checkOptions(options, "type", "force");
    const request = reading(key, name, options);
    const query = { ...request.query, force: flag("force", options.force) };
    await this.#channel.send({ ...request, method: "DELETE", query, isWrite: true, read: decoded(json) }, options);
  }

  /** Lets a held run try again now, or resumes a failed one. False if it is done or cancelled. */
  async retry(key: string, name: string, options: RunOptions = {}): Promise<boolean> {
    checkOptions(options, "type");
    const request = reading(key, name, options);
    const read = decoded((body) => json<{ retried: boolean }>(body).retried);
    return this.#channel.send({ ...request, method: "POST", path: `${request.path}/retry`, read }, options);
  }

  /** Retries the held runs, and gives their number. The timeout applies to each page. */
  async retryHeld(options: RunOptions & { prefix?: string } = {}): Promise<number> {
    checkOptions(options, "type", "prefix");
    const headers: Record<string, string> = { "raftkv-prefix": percent("prefix", options.prefix ?? "") };
    const read = decoded((body) => json<{ retried: number; cursor: string | null }>(body));
    const request = { method: "POST", path: "/workflows/retry", query: { type: typeOf(options) }, headers, read };
    for (let total = 0; ; ) {
      const { retried, cursor } = await this.#channel.send(request, options);
      total += retried;
      if (!cursor) return total;
      headers["raftkv-cursor"] = cursor;
    }
  }
}

function typeOf({ type }: RunOptions): string | undefined {
  return type === undefined ? undefined : percent("type", typeName(type));
}

function reading<R>(key: string, name: string, options: RunOptions) {
  if (typeof name !== "string" || name === "") throw invalid("a run's name must be a string that is not empty");
  const query = { name: percent("name", name), type: typeOf(options) };
  const read = decoded((body) => {
    const run = parseExact(body.toString()) as Run<R>;
    return { ...renamed(run), steps: run.steps.map(renamed) };
  });
  return { method: "GET", path: "/objects/-/workflows/-", headers: keyHeader(objectKey(key)), query, read };
}

/** `started_ms` becomes `startedMs`. Arguments and results keep their names. */
function renamed<T extends object>(fields: T): T {
  const camel = (name: string): string => name.replace(/_([a-z])/g, (_, letter: string) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [camel(name), value])) as T;
}
