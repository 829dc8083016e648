/**
 * Converts international host names to ASCII (UTS 46) for the URL parser, with the language's own Unicode tables.
 * Those lack the classes for right-to-left text and joiners, so a name that breaks only their rules is accepted.
 */

import { natives } from "./natives.js";

/** Compiled on use, since Unicode classes would add tens of kilobytes to the image. */
const pattern = (source: string): RegExp => new RegExp(source, "gu");

/** Case folding, where it differs from the lower case of the upper case. */
function fold(letter: string): string {
  if ("ßςı".includes(letter)) return letter;
  const upper = letter.toUpperCase();
  const isCherokee = upper >= "\u13a0" && upper <= "\u13f5";
  return isCherokee ? upper : upper.toLowerCase();
}

/** A name that is not valid stays as it is, and the parser rejects it. */
function toAscii(name: string): string {
  let decoded: string;
  try {
    decoded = decodeURIComponent(name);
  } catch {
    return name;
  }
  // eslint-disable-next-line no-misleading-character-class -- each is ignored by itself
  const visible = decoded.replace(/[\u00ad\u034f\u180b-\u180d\u200b\u2060\u2064\ufe00-\ufe0f\ufeff]/g, "");
  const mapped = Array.from(visible.normalize("NFKC"), fold).join("").normalize("NFKC").replaceAll("。", ".");
  const forbidden = pattern(
    "(?![\\u200c\\u200d])[\\p{C} \\u1680\\u2028\\u2029\\ufffc\\ufffd#%/:?@[\\\\]|(^|\\.)\\p{M}|^$",
  );
  const dots = (text: string): number => text.split(/[.。．｡]/).length;
  if (forbidden.test(mapped) || dots(mapped) !== dots(visible)) return name;
  return mapped.replace(/[^.]+/g, (label) => (/[^ -~]/.test(label) ? `xn--${natives.punycode(label) ?? " "}` : label));
}

/** Converts the name at the start of a text. */
export function withAsciiName(text: string): string {
  return text.replace(/^[^/\\?#:]+/, (name) => (/[^ -~]|%/.test(name) ? toAscii(name) : name));
}

/** Converts the host of a URL, if it has one and its scheme has domain names. */
export function withAsciiHost(url: string): string {
  const text = url.replace(/^[\0- ]+|[\t\n\r]|(?<![\0- ])[\0- ]+$/g, "");
  const start = /^((https?|wss?|ftp):[/\\]*|file:[/\\]{2}|[/\\]{2,})([^/\\?#]*@)?/i.exec(text)?.[0];
  return start === undefined ? url : start + withAsciiName(text.slice(start.length));
}
