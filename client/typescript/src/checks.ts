/** Checks of arguments, for Node.js and browsers. */

import { invalid } from "./errors.js";

export function whole(name: string, value: number, least: number, most = Number.MAX_SAFE_INTEGER): number {
  if (Number.isInteger(value) && value >= least && value <= most) return value;
  throw invalid(`${name} must be a whole number from ${least} to ${most}`);
}

export function flag(name: string, value: unknown): true | undefined {
  if (value !== undefined && typeof value !== "boolean") throw invalid(`${name} must be a boolean`);
  return value || undefined;
}

/** Refuses unknown fields: a misspelt condition would otherwise make a write unconditional. */
export function checkFields(name: string, value: unknown, known: string[]): void {
  if (typeof value !== "object" || value === null) throw invalid(`${name} must be an object with: ${known.join(", ")}`);
  const unknown = Object.keys(value).find((field) => !known.includes(field));
  if (unknown !== undefined) throw invalid(`unknown field ${unknown} in ${name}; the fields are ${known.join(", ")}`);
}

export function checkOptions(options: unknown, ...known: string[]): void {
  checkFields("options", options, [...known, "signal", "timeoutMs"]);
}

export function wellFormed(name: string, value: string): string {
  if (/\p{Surrogate}/u.test(value)) throw invalid(`${name} has a lone surrogate, which UTF-8 cannot encode`);
  return value;
}

export function objectKey(key: unknown): string {
  if (typeof key !== "string" || key === "") throw invalid("an object's key must be a string that is not empty");
  return wellFormed("key", key);
}

export const NAME = /^[\p{Alphabetic}\p{N}_]+$/u;

export function typeName(name: unknown): string {
  if (typeof name !== "string" || !NAME.test(name)) throw invalid("type must be a name of letters, digits and _");
  return name;
}

export function keyspacePath(name: unknown): string {
  if (typeof name !== "string" || !/^[a-z0-9][a-z0-9_-]{0,47}$/.test(name)) {
    throw invalid("a keyspace's name has 1 to 48 of a-z, 0-9, - and _, and begins with a letter or a digit");
  }
  return `/ks/${name}`;
}

/** An endpoint may have a proxy's path. With the address of a `page`, the path alone is enough. */
export function parseEndpoints(given: unknown, hasTls: boolean, page?: string): [URL, ...URL[]] {
  const list: unknown[] = typeof given === "string" ? given.split(",") : Array.isArray(given) ? given : [];
  const texts = list
    .map((text) => (typeof text === "string" ? text.trim() : ""))
    .map((text) => (text.startsWith("/") && URL.canParse(text, page) ? new URL(text, page).href : text));
  const scheme = hasTls || texts.some((text) => /^https:/i.test(text)) ? "https:" : "http:";
  const [first, ...rest] = texts.map((text, index) => {
    const full = text.includes("://") ? text : `${scheme}//${text}`;
    const url = !text.startsWith("/") && URL.canParse(full) ? new URL(full) : undefined;
    if (url?.protocol === scheme && url.href === url.origin + url.pathname) return url;
    // The text is not quoted, because it may hold a password.
    throw invalid(`endpoint ${index + 1} must be host:port or ${scheme}//host:port, optionally with a path`);
  });
  if (!first) throw invalid("endpoints must name at least one node");
  return [first, ...rest];
}

/** The part of each request's path that the endpoint gives. */
export function prefixOf({ pathname }: URL): string {
  return pathname.endsWith("/") ? pathname.slice(0, -1) : pathname;
}
