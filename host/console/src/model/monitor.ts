/** Polls the cluster, and keeps the history of the cluster's and the shards' charts. */

import { ApiError, hasCode, json } from "../api/http";
import type { Activity, Backlog, Cluster, Keyspace, Plugin } from "../api/types";
import { Cell } from "../lib/cell";
import { changes } from "../lib/hooks";
import { pause, repeat } from "../lib/time";
import { type Deployment, deployments } from "./deployments";
import { type Problem, problemsOf } from "./health";
import { type Rates, lagOfNodes, ratesBetween } from "./rates";
import { identify } from "./session";

const INTERVAL_MS = 5000;
/** A reading costs in proportion to the shards, so a large cluster is read less often. */
const INTERVAL_PER_SHARD_MS = 15;
/** A page that has had no input for this long is read half as often. */
const UNATTENDED_MS = 60_000;
const LONGEST_INTERVAL_MS = 60_000;
/** Rates need two readings, and those that are closer than this would be noise. */
const SHORTEST_SPAN_MS = 1000;
/** A reading that is older, as after the tab was hidden, says nothing about now. */
const LONGEST_SPAN_MS = 2 * LONGEST_INTERVAL_MS;
/** The first readings come sooner, so that the charts fill. */
const QUICK_READINGS = 8;
const HISTORY_MS = 15 * 60_000;
/** The busiest shards, whose load the history keeps. */
const HISTORY_SHARDS = 200;
/** Keyspaces and plugins are read again after each change of the cluster, and after this time for their warnings. */
const LIST_AGE_MS = 30_000;
const CALL = { timeoutMs: 15_000 };

/** A point of the charts. One without figures is a gap. */
export interface Point {
  at: number;
  reads?: number;
  writes?: number;
  failures?: number;
  p50?: number | null;
  p99?: number | null;
  lag?: Map<string, number>;
  disk?: Map<string, number>;
  shards?: Map<string, number>;
  /** Whether `shards` has every shard with operations. */
  hasAllShards?: boolean;
}

export interface Reading {
  at: number;
  cluster: Cluster;
  activity: Activity;
  backlogs: Backlog[];
  /** When `keyspaces` and `plugins` were read, by `performance.now()`. */
  listedAt: number;
  keyspaces: Keyspace[];
  plugins: Plugin[];
}

export interface View extends Reading {
  /** Missing until the second reading. */
  rates?: Rates;
  lag: Map<string, number>;
  deployments: Deployment[];
  problems: Problem[];
  history: Point[];
}

/** The last view stays while the node does not answer. */
export const monitor = new Cell<{ view?: View; error?: Error }>({});

let wake = new AbortController();
changes.subscribe(() => wake.abort());

let lastInput = performance.now();
for (const input of ["pointermove", "keydown"]) addEventListener(input, () => (lastInput = performance.now()));

function intervalAfter({ rates, cluster, history }: View): number {
  if (!rates) return 0;
  const usual = Math.max(INTERVAL_MS, INTERVAL_PER_SHARD_MS * cluster.shards.length);
  const factor = history.length < QUICK_READINGS ? 0.25 : performance.now() - lastInput > UNATTENDED_MS ? 2 : 1;
  return Math.min(factor * usual, LONGEST_INTERVAL_MS);
}

export async function keepMonitoring(signal: AbortSignal): Promise<void> {
  let history: Point[] = [];
  await repeat(async () => {
    wake = new AbortController();
    const last = monitor.value.view;
    let interval = INTERVAL_MS;
    const overdue = warnIfOverdue(last);
    try {
      const view = viewOf(await read(last).finally(() => clearTimeout(overdue)), last, history);
      if (signal.aborted) return null;
      history = view.history;
      monitor.set({ view });
      interval = intervalAfter(view);
    } catch (error) {
      if (signal.aborted) return null;
      history = [...recent(history), { at: Date.now() }];
      monitor.set({ view: last, error: error as Error });
      if (hasCode(error, "permission_denied")) await identify();
    }
    await pause(SHORTEST_SPAN_MS, signal);
    await pause(interval - SHORTEST_SPAN_MS, wake.signal);
    return 0;
  }, signal);
}

/** An old view, as after the tab was hidden, must not pass for the present while the node is slow to answer. */
function warnIfOverdue(view?: View): number | undefined {
  if (!view || monitor.value.error || Date.now() - view.at < LONGEST_SPAN_MS) return undefined;
  const error = new ApiError("unreachable", `the node at ${location.host} has not answered yet`);
  return setTimeout(() => monitor.set({ view, error }), SHORTEST_SPAN_MS);
}

async function read(last?: Reading): Promise<Reading> {
  const [cluster, activity, { keyspaces: backlogs }] = await Promise.all([
    json<Cluster>("admin/cluster", CALL),
    json<Activity>("admin/activity", CALL),
    json<{ keyspaces: Backlog[] }>("admin/outbox", CALL),
  ]);
  const isKnown =
    last?.cluster.version === cluster.version &&
    last.cluster.cluster_id === cluster.cluster_id &&
    performance.now() - last.listedAt < LIST_AGE_MS;
  const [{ keyspaces }, { plugins }] = isKnown
    ? [last, last]
    : await Promise.all([
        json<{ keyspaces: Keyspace[] }>("admin/keyspace", CALL),
        json<{ plugins: Plugin[] }>("admin/plugin", CALL),
      ]);
  return {
    at: Date.now(),
    cluster,
    activity,
    backlogs,
    listedAt: isKnown ? last.listedAt : performance.now(),
    keyspaces,
    plugins,
  };
}

const recent = (history: Point[]): Point[] =>
  history.filter(({ at }) => at > Date.now() - HISTORY_MS && at < Date.now());

function viewOf(reading: Reading, last: View | undefined, history: Point[]): View {
  const { at, cluster, activity } = reading;
  const rates = last && at - last.at < LONGEST_SPAN_MS ? ratesBetween(last.activity, activity) : undefined;
  const lag = lagOfNodes(activity);
  const up = cluster.nodes.filter((node) => node.state === "up");
  const point: Point = { at, lag, disk: new Map(up.map((node) => [node.node_id, node.disk_usage_bytes])) };
  if (rates) {
    const { reads, writes, failures } = rates.cluster;
    const busiest = [...rates.shards].sort(([, one], [, other]) => other - one).slice(0, HISTORY_SHARDS);
    Object.assign(point, {
      reads,
      writes,
      failures,
      p50: rates.cluster.latency(0.5),
      p99: rates.cluster.latency(0.99),
    });
    Object.assign(point, { shards: new Map(busiest), hasAllShards: busiest.length === rates.shards.size });
  }
  const running = deployments(reading, rates);
  const problems = problemsOf(reading, rates, running);
  return { ...reading, rates, lag, deployments: running, problems, history: [...recent(history), point] };
}

/** Null until it is known. */
export const loadOf = ({ rates }: View, shard: string): number | null =>
  rates ? (rates.shards.get(shard) ?? 0) : null;
