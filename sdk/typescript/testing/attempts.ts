/** A node's rules for an endpoint's responses, as `docs/operate/endpoints.md` has them. */

import type { Ending, Letter, Response } from "./letters.js";

const RETRY_MS = 24 * 3_600_000;
/** How long a 409 is retried: twice the default timeout, and after an attempt that may be running. */
const [CONFLICT_MS, PATIENCE_MS] = [20_000, 600_000];
const GAVE_UP = 1_000_412;
/** The ending of a request that its run has stopped without an effect. */
export const STOPPED: Ending = { refused: [1_000_499, "cancelled: its run was cancelled"] };

/** The service's word on whether a retry can help, if it has given one. */
function advice([status, headers]: Response, isStored: boolean): boolean | undefined {
  const word = headers.find(([name, value]) => name.endsWith("should-retry") && /^(true|false)$/i.test(value));
  if (status < 400) return undefined;
  return word ? word[1].toLowerCase() === "true" : isStored && status >= 500 ? false : undefined;
}

/** The attempts of one request. */
export class Attempts {
  private count = 0;
  /** The time of the last that may have had an effect. */
  private doubtMs = -Infinity;
  /** Whether one was redirected, or met another. */
  private isUnsure = false;
  private last: Response | undefined;

  constructor(
    private readonly firstMs: number,
    private readonly limits: NonNullable<Letter["request"]>,
  ) {}

  /** Sends the request unless its deadline has passed. Returns its ending, or the reason for a retry. */
  async next(nowMs: number, ask: () => Promise<Response>): Promise<Ending | string> {
    const { deadlineMs = null, attempts } = this.limits;
    if (deadlineMs !== null && nowMs >= deadlineMs) return this.givenUp();
    if (deadlineMs === null && this.last && nowMs - this.firstMs >= RETRY_MS)
      return { unsure: [`the endpoint answered ${this.last[0]} after 24 hours`, this.last] };
    const ending = this.judge((this.last = await ask()), nowMs);
    return typeof ending === "string" && ++this.count === attempts ? this.givenUp() : ending;
  }

  stopped(): Ending {
    const ending = this.givenUp();
    return "unsure" in ending ? ending : STOPPED;
  }

  private judge(response: Response, nowMs: number): Ending | string {
    const [status, headers] = [response[0], new Map(response[1])];
    const [answered, isStored] = [`the endpoint answered ${status}`, headers.get("idempotent-replayed") === "true"];
    if (status >= 500 && (isStored || status !== 503)) this.doubtMs = nowMs;
    this.isUnsure ||= status === 409 || (status >= 300 && status < 400);
    const isFinal = status === 402 || isStored;
    const isLimited = headers.has("retry-after") || headers.get("x-ratelimit-remaining") === "0";
    const mayBeRunning = nowMs - this.firstMs < CONFLICT_MS || nowMs - this.doubtMs < PATIENCE_MS;
    const isPassing =
      status >= 500 ||
      [401, 408, 429].includes(status) ||
      ([403, 413].includes(status) && isLimited) ||
      (status === 409 && mayBeRunning && !isFinal);
    if (advice(response, isStored) ?? isPassing) return answered;
    if (status < 400 || status >= 500 || isFinal || this.doubtMs < 0) return { response };
    return { unsure: [`${answered}, but an earlier attempt may have had an effect`, response] };
  }

  private givenUp(): Ending {
    if (!this.last) return { refused: [GAVE_UP, "gave_up: its deadline passed before any attempt"] };
    if (this.doubtMs < 0 && !this.isUnsure) return { declined: this.last };
    return { unsure: ["it was given up, and may have had an effect", this.last] };
  }
}
