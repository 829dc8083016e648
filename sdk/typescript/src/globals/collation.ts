/** `localeCompare` for the default locale, `en-US`. The engine's own compares code points. */

import { NO_LOCALES } from "../remedies.js";
import { warn } from "./console.js";
import { natives, wellFormed } from "./natives.js";

const UNKNOWN_LETTER =
  "localeCompare: a plugin orders only Latin, Greek and Cyrillic by the alphabet, and other characters by their " +
  "code points: compare with `<`, or let a client sort";
let hasWarned = false;

// The first comparison builds the engine's table, which thus becomes part of the image.
natives.collate("a", "b");

String.prototype.localeCompare = function (this: string, other: string, locales?: unknown, options?: unknown): number {
  if (locales !== undefined || options !== undefined) throw new TypeError(`localeCompare: ${NO_LOCALES}`);
  const order =
    natives.collatePlain(String(this), String(other)) ??
    natives.collate(wellFormed(this).normalize("NFD"), wellFormed(other).normalize("NFD"));
  if (order !== 2 && order !== -2) return order;
  if (!hasWarned) warn(UNKNOWN_LETTER);
  hasWarned = true;
  return order / 2;
};
