/** The times of history, written as the command line writes them. */

const UNIT_MS: Record<string, number> = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const AGE = /^(\d+)([smhd])$/;
/** Without a zone, the browser and the command line could mean different times. */
const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/;

/** In UTC, to the millisecond. */
export const instant = (unixMs: number): string => new Date(unixMs).toISOString();

/** Reads a time in RFC 3339, or an age. */
export function parseInstant(text: string): number {
  const [, amount, unit] = AGE.exec(text) ?? [];
  const unixMs = unit ? Date.now() - Number(amount) * UNIT_MS[unit]! : TIME.test(text) ? Date.parse(text) : NaN;
  if (unixMs >= 0) return unixMs;
  throw new Error("expected a time with seconds and a zone, such as 2026-05-04T09:30:00Z, or an age, such as 10m");
}
