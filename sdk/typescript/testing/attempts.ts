/** A node's rules for an endpoint's responses, as `docs/operate/endpoints.md` has them. */

import type { Ending, Response } from "./letters.js";

const RETRY_MS = 24 * 3_600_000;
/** How long a 409 is retried: twice the default timeout, and after an attempt that may be running. */
const [CONFLICT_MS, PATIENCE_MS] = [20_000, 600_000];
const INCONCLUSIVE = [500, 502, 504];

/** The attempts of one request. */
export class Attempts {
  /** The time of the last that may have had an effect. */
  private doubtMs = -Infinity;

  constructor(private readonly firstMs: number) {}

  /** A text is the reason for a retry. */
  judge(response: Response, nowMs: number): Ending | string {
    const [status, headers] = response;
    const [answered, ageMs] = [`the endpoint answered ${status}`, nowMs - this.firstMs];
    const retry = ageMs < RETRY_MS ? answered : { unknown: `${answered} after 24 hours` };
    if (INCONCLUSIVE.includes(status)) this.doubtMs = nowMs;
    if (status >= 500 || [401, 408, 429].includes(status)) return retry;
    if (status < 400 || status === 402 || new Map(headers).get("idempotent-replayed") === "true") return { response };
    if (status === 409 && (ageMs < CONFLICT_MS || nowMs - this.doubtMs < PATIENCE_MS)) return retry;
    return this.doubtMs < 0 ? { response } : { unknown: `${answered}, but an earlier attempt may have had an effect` };
  }
}
