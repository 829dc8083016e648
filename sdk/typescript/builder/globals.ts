/** Chooses the optional parts of the library by the names in a bundle. Every call pays for the memory that they take. */

import { isSet, setting } from "./project.js";

const BY_NAME: Record<string, RegExp> = {
  "globals/clone.ts": /\bstructuredClone\b/,
  "globals/collation.ts": /\blocaleCompare\b/,
  "globals/locale.ts": /\btoLocale/,
  "globals/url.ts": /\bURL(SearchParams)?\b/,
};

/** The two exceptions are in luxon, which requires `Intl` anyway. */
const TEST_FOR_INTL =
  /typeof Intl\b(?! !== "undefined" && !!Intl\.(RelativeTimeFormat|Locale)\b)|\.Intl\b|"Intl"( in |\])/;
const UNDECIDED =
  "package.json: warning: `Intl` stays undefined, because your code or a package tests whether it exists. " +
  'Packages for time zones then fail or give wrong answers: under "raftkv", ' +
  'put "intl": true to define it, or "intl": false to keep the fallback';

/** `ownCode` is the author's part of the bundle. */
export function optionalGlobals(code: string, ownCode: string): { files: string[]; hasZones: boolean } {
  const files = Object.keys(BY_NAME).filter((file) => BY_NAME[file]?.test(code));
  const hasIntl = setting("intl") ?? needsIntl(code);
  const hasDates = /\btoLocale(Date|Time)?String\b/.test(code) && (hasIntl || /\btimeZone\b/.test(code));
  if (hasIntl) files.push("globals/intl.ts");
  if (isSet("intl")) files.push("globals/intl-refusals.ts");
  if (hasDates) files.push("globals/dates.ts");
  // It has only hashes, so a package that tests for it keeps its fallback unless the author asks.
  if (/\bsubtle\b/.test(ownCode)) files.push("globals/subtle.ts");
  return { files, hasZones: hasIntl || hasDates };
}

/** A plugin may have stored the results of a fallback or a polyfill, so only its author replaces those. */
function needsIntl(code: string): boolean {
  if (!/\bIntl\b/.test(code) || !/\bDateTimeFormat\b/.test(code)) return false;
  const hasFallback = TEST_FOR_INTL.test(code);
  if (hasFallback) console.error(UNDECIDED);
  return !hasFallback;
}
