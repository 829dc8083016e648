/** The retry budget, which keeps the retries of refused calls from feeding an overload. */

/** The answers that earn one retry, and the most retries that can be saved up. */
const EARNED_BY = 10;
const MOST_SAVED = 1000;
/** The most that is added to a node's advice, within the budget and beyond it. */
const SPREAD_MS = 250;
const LONG_SPREAD_MS = 4000;

export class Budget {
  #saved = MOST_SAVED * EARNED_BY;

  /** Credits an answer, and passes it on. */
  earn<T>(answer: T): T {
    if (this.#saved < MOST_SAVED * EARNED_BY) this.#saved++;
    return answer;
  }

  /** The wait after a refusal; 0 without advice. What it adds leaves most of the time left to the retry. */
  pauseMs(advisedMs: number, leftMs: number): number {
    if (advisedMs <= 0) return 0;
    const isWithin = this.#saved >= EARNED_BY;
    if (isWithin) this.#saved -= EARNED_BY;
    const spreadMs = Math.min(isWithin ? SPREAD_MS : LONG_SPREAD_MS, Math.max(0, leftMs - advisedMs) / 3);
    return advisedMs + Math.random() * spreadMs;
  }
}
