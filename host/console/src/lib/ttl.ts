/** A time to live as people write it, such as `29d 23h 5m`. The node takes only one unit. */

const SECONDS: Record<string, number> = { d: 86_400, h: 3600, m: 60, s: 1 };
/** A hundred years. A longer time is a typing error. */
const LONGEST_DAYS = 36_500;

export function ttlText(ms: number): string {
  let left = Math.ceil(ms / 1000);
  const parts = Object.entries(SECONDS).flatMap(([unit, length]) => {
    const whole = Math.floor(left / length);
    left %= length;
    return whole > 0 ? `${whole}${unit}` : [];
  });
  return parts.join(" ") || "0s";
}

/** Text of any other form is left for the node to judge. */
export function inOneUnit(typed: string): string {
  const text = typed.replaceAll(" ", "");
  if (!/^(\d+(ms|[dhms]))+$/.test(text)) return text;
  const parts = [...text.matchAll(/(\d+)(ms|\w)/g)];
  const ms = parts.reduce(
    (total, [, number, unit]) => total + Number(number) * (unit === "ms" ? 1 : 1000 * SECONDS[unit!]!),
    0,
  );
  if (ms > LONGEST_DAYS * 1000 * SECONDS.d!)
    throw new Error(`Time to live: at most ${LONGEST_DAYS}d. Leave it empty for a key that never expires.`);
  return `${ms}ms`;
}
