/** Numbers and times for people. A value that is not known is a dash. */

import type { PluginName, SlotRange } from "../api/types";

export type Maybe = number | null | undefined;
export const DASH = "–";

const whole = new Intl.NumberFormat("en");
const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const time = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const date = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short" });

const known =
  (format: (value: number) => string) =>
  (value: Maybe): string =>
    value == null || !Number.isFinite(value) ? DASH : format(value);

export const count = known((value) => whole.format(value));
export const amount = known((value) => compact.format(value < 10 ? Math.round(value * 10) / 10 : Math.round(value)));
export const millis = known((ms) => (ms < 1000 ? `${digits.format(ms)} ms` : `${digits.format(ms / 1000)} s`));
export const percent = known((share) => (share > 0 && share < 0.001 ? "< 0.1 %" : `${+(share * 100).toFixed(1)} %`));
export const clock = known((unixMs) => time.format(unixMs));

/** The time of day, or the date if that is not today. */
export const moment = known((unixMs) => {
  const day = new Date(unixMs);
  // A run can sleep, and a key can live, beyond the range of dates.
  if (!(day.getFullYear() <= 9999)) return "after the year 9999";
  return (day.toDateString() === new Date().toDateString() ? time : date).format(day);
});

export const size = known((bytes) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; bytes >= 1000 && unit < units.length - 1; unit++) bytes /= 1024;
  return `${digits.format(bytes)} ${units[unit]}`;
});

export const duration = known((ms) => {
  const units = [
    ["d", 86_400_000],
    ["h", 3_600_000],
    ["min", 60_000],
  ] as const;
  const [name, length] = units.find(([, length]) => ms >= 2 * length) ?? [];
  return length ? `${Math.floor(ms / length)} ${name}` : ms < 10_000 ? millis(ms) : `${Math.round(ms / 1000)} s`;
});

export const plural = (number: number, noun: string): string => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export const versionOf = ({ name, version }: Omit<PluginName, "sha256">): string => `${name} ${version}`;

/** A summary shows only this much of a message, which may go on with a backtrace. */
export const firstLine = (text: string): string => text.trim().split(/\r?\n/, 1)[0]!;

export const slotCount = (ranges: SlotRange[]): number => sum(ranges.map(({ start, end }) => end - start));

/** The first few names, and the number of the others. */
export function some(names: string[], shown = 3): string {
  return names.slice(0, shown).join(", ") + (names.length > shown ? ` and ${count(names.length - shown)} more` : "");
}

export const sum = (values: number[]): number => values.reduce((total, value) => total + value, 0);
export const max = (values: number[]): number => values.reduce((most, value) => Math.max(most, value), 0);

/** Puts `shard_2` before `shard_10`. */
export const byName = new Intl.Collator("en", { numeric: true }).compare;
