/**
 * Keeps a client with one cluster.
 *
 * The first cluster id that the client learns is pinned. Each later request names it, so that a node of another
 * cluster refuses the request.
 */

import { RaftKVError } from "./errors.js";

export const CLUSTER_HEADER = "raftkv-cluster";
export const OTHER_CLUSTER = "other_cluster";
/** How long the other endpoints are waited for once one has answered. */
const GRACE_MS = 250;

export class Pin {
  /** For each request. */
  headers: Record<string, string> | undefined;

  /** Takes the header of an answer. */
  note(cluster: unknown): void {
    if (!this.headers && isId(cluster)) this.headers = { [CLUSTER_HEADER]: cluster };
  }
}

/** Gives the header of an endpoint's answer, and rejects if there is no answer. */
type Ask = (endpoint: URL, signal: AbortSignal) => Promise<unknown>;

/** Compares the clusters of all endpoints before the first request. */
export class Agreement extends Pin {
  #isCompared: boolean;
  #comparison: Promise<void> | undefined;

  constructor(
    readonly endpoints: readonly URL[],
    readonly ask: Ask,
  ) {
    super();
    this.#isCompared = endpoints.length === 1;
  }

  get needsComparison(): boolean {
    return !this.#isCompared && !this.headers;
  }

  /** Rejects if the endpoints lead to two clusters. Concurrent calls share one comparison. */
  compare(patienceMs: number): Promise<void> {
    return (this.#comparison ??= this.#askAll(patienceMs).finally(() => (this.#comparison = undefined)));
  }

  async #askAll(patienceMs: number): Promise<void> {
    const clusters = new Map<string, string>();
    const limit = new AbortController();
    const timers = [setTimeout(() => limit.abort(), patienceMs)];
    const ask = async (endpoint: URL) => {
      const cluster = await this.ask(endpoint, limit.signal);
      timers.push(setTimeout(() => limit.abort(), Math.min(GRACE_MS, patienceMs / 2)));
      if (isId(cluster)) clusters.set(cluster, endpoint.host);
    };
    const answers = await Promise.allSettled(this.endpoints.map(ask));
    timers.forEach(clearTimeout);
    if (clusters.size > 1) {
      const each = [...clusters].map(([id, host]) => `${id} at ${host}`).join(", ");
      throw new RaftKVError(OTHER_CLUSTER, `the endpoints lead to different clusters (${each}): remove those of one`);
    }
    this.#isCompared = answers.some(({ status }) => status === "fulfilled");
    this.note([...clusters.keys()][0]);
  }
}

function isId(cluster: unknown): cluster is string {
  return typeof cluster === "string" && /^[0-9a-f]{1,64}$/.test(cluster);
}
