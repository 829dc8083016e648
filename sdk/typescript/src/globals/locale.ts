/** The `toLocale…` methods for the default locale, `en-US`. They refuse a locale or options, which the engine ignores. */

import { NO_LOCALES } from "../remedies.js";

/** With that name in a bundle, the builder adds `dates.ts`. */
const NO_ZONE = 'a locale and options require the option `timeZone`, as in `("en-US", { timeZone: "UTC" })`';

/** Puts commas into a decimal number, which may have a sign and a fraction. */
function grouped(text: string): string {
  const point = text.indexOf(".");
  const start = text[0] === "-" ? 1 : 0;
  for (let place = (point < 0 ? text.length : point) - 3; place > start; place -= 3)
    text = text.slice(0, place) + "," + text.slice(place);
  return text;
}

/** Rounds the shortest decimal form to three places, half away from zero. */
function rounded(size: number): string {
  if (size < 1e12 && Math.round(size * 1000) / 1000 === size) return String(size);
  const [digits = "", exponent] = size.toExponential().replace(".", "").split("e");
  if (size >= 1e21) return digits.padEnd(Number(exponent) + 1, "0");
  const toFourthPlace = Math.max(Number(exponent) + 5, 0);
  const thousandths = (BigInt(digits.padEnd(toFourthPlace, "0").slice(0, toFourthPlace)) + 5n) / 10n;
  return String(thousandths / 1000n) + String(Number(thousandths % 1000n) / 1000).slice(1);
}

function number(value: number): string {
  if (Number.isNaN(value)) return "NaN";
  const sign = value < 0 || Object.is(value, -0) ? "-" : "";
  return sign + (Number.isFinite(value) ? grouped(rounded(Math.abs(value))) : "∞");
}

function day(date: Date): string {
  const year = date.getUTCFullYear();
  return `${date.getUTCMonth() + 1}/${date.getUTCDate()}/${year > 0 ? year : 1 - year}`;
}

function time(date: Date): string {
  const hour = date.getUTCHours();
  const padded = (part: number): string => (part < 10 ? ":0" : ":") + part;
  return (hour % 12 || 12) + padded(date.getUTCMinutes()) + padded(date.getUTCSeconds()) + (hour < 12 ? " AM" : " PM");
}

function ofDate(format: (date: Date) => string): (date: Date) => string {
  return (date) => (Number.isNaN(date.getTime()) ? "Invalid Date" : format(date));
}

const dayAndTime = (date: Date): string => `${day(date)}, ${time(date)}`;

/** Without `format`, the engine's method is right for the default locale. */
function define<T>({ prototype }: { prototype: object }, name: string, format?: (value: T) => string): void {
  const plain = Reflect.get(prototype, name) as (this: T) => string;
  const remedy = prototype === Date.prototype ? NO_ZONE : NO_LOCALES;
  function value(this: T, locales?: unknown, options?: unknown): string {
    if (locales !== undefined || options !== undefined) throw new TypeError(`${name}: ${remedy}`);
    return format ? format(this) : plain.call(this);
  }
  Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
}

define(Number, "toLocaleString", (value) => number(Number(value)));
define(BigInt, "toLocaleString", (value) => grouped(String(value)));
define(Date, "toLocaleString", ofDate(dayAndTime));
define(Date, "toLocaleDateString", ofDate(day));
define(Date, "toLocaleTimeString", ofDate(time));
define(String, "toLocaleLowerCase");
define(String, "toLocaleUpperCase");
define(Array, "toLocaleString");
define(Object.getPrototypeOf(Uint8Array) as typeof Uint8Array, "toLocaleString");
