/** `URL` and `URLSearchParams` of the WHATWG URL Standard, on the engine's parser. */

import { withAsciiHost, withAsciiName } from "./domain.js";
import { type Pair, expose, natives, wellFormed } from "./natives.js";

/** In the order of the engine's answers. */
const PARTS = "href origin protocol username password host hostname port pathname search hash".split(" ");

function parse(url: unknown, base?: unknown): string[] | undefined {
  const baseHref = base === undefined ? undefined : parse(base)?.[0];
  if (base !== undefined && baseHref === undefined) return undefined;
  const text = wellFormed(url);
  return natives.parseUrl(text, baseHref) ?? natives.parseUrl(withAsciiHost(text), baseHref);
}

function invalid(): never {
  throw new TypeError("Invalid URL");
}

function pairsOf(given: unknown): Pair[] {
  if (typeof given !== "object" || given === null) {
    const text = wellFormed(given ?? "");
    return natives.parseForm(text.startsWith("?") ? text.slice(1) : text);
  }
  const pairs = Symbol.iterator in given ? (given as Iterable<Iterable<unknown>>) : Object.entries(given);
  return Array.from(pairs, (pair) => {
    const parts = typeof pair === "object" ? [...pair] : [];
    if (parts.length !== 2) throw new TypeError("URLSearchParams: each pair must have a name and a value");
    return parts.map(wellFormed) as Pair;
  });
}

function matcher(name: unknown, value?: unknown): (pair: Pair) => boolean {
  const [wantedName, wantedValue] = [wellFormed(name), wellFormed(value)];
  return (pair) => pair[0] === wantedName && (value === undefined || pair[1] === wantedValue);
}

/** Gives parameters the query of a URL, and the function that tells the URL of a change. */
let attach: (parameters: SearchParams, search: string, changed: () => void) => void;

class SearchParams {
  #pairs: Pair[];
  #changed: (() => void) | undefined;

  static {
    attach = (parameters, search, changed) => {
      parameters.#pairs = pairsOf(search);
      parameters.#changed = changed;
    };
  }

  constructor(given?: unknown) {
    this.#pairs = pairsOf(given);
  }

  get size(): number {
    return this.#pairs.length;
  }

  append(name: string, value: string): void {
    this.#pairs.push([wellFormed(name), wellFormed(value)]);
    this.#changed?.();
  }

  delete(name: string, value?: string): void {
    const matches = matcher(name, value);
    this.#pairs = this.#pairs.filter((pair) => !matches(pair));
    this.#changed?.();
  }

  get(name: string): string | null {
    return this.#pairs.find(matcher(name))?.[1] ?? null;
  }

  getAll(name: string): string[] {
    return this.#pairs.filter(matcher(name)).map((pair) => pair[1]);
  }

  has(name: string, value?: string): boolean {
    return this.#pairs.some(matcher(name, value));
  }

  set(name: string, value: string): void {
    const first = this.#pairs.find(matcher(name));
    if (!first) return this.append(name, value);
    first[1] = wellFormed(value);
    this.#pairs = this.#pairs.filter((pair) => pair === first || pair[0] !== first[0]);
    this.#changed?.();
  }

  sort(): void {
    this.#pairs.sort((one, other) => (one[0] < other[0] ? -1 : Number(one[0] > other[0])));
    this.#changed?.();
  }

  forEach(visit: (value: string, name: string, all: this) => void, self?: unknown): void {
    for (const [name, value] of this) visit.call(self, value, name, this);
  }

  /** By position, since the list may be replaced meanwhile. */
  *entries(): Generator<Pair> {
    for (let place = 0; place < this.#pairs.length; place++) yield [...(this.#pairs[place] as Pair)];
  }

  *keys(): Generator<string> {
    for (const pair of this) yield pair[0];
  }

  *values(): Generator<string> {
    for (const pair of this) yield pair[1];
  }

  [Symbol.iterator](): Generator<Pair> {
    return this.entries();
  }

  toString(): string {
    return natives.writeForm(this.#pairs);
  }
}

class Url {
  declare href: string;
  declare search: string;
  #parts: string[];
  #parameters: SearchParams | undefined;
  /** The parameters have changed. They are written when the URL is next used, so that many changes stay cheap. */
  #isStale = false;

  static {
    PARTS.forEach((part, place) => {
      function get(this: Url): string | undefined {
        return this.#current()[place];
      }
      function set(this: Url, value: unknown): void {
        const text = wellFormed(value);
        this.#current();
        if (part === "href") this.#parts = parse(text) ?? invalid();
        else if (!this.#change(part, text) && part.startsWith("host")) this.#change(part, withAsciiName(text));
        if (this.#parameters && (part === "href" || part === "search")) this.#attach(this.#parameters);
      }
      const access = part === "origin" ? { get } : { get, set };
      Object.defineProperty(this.prototype, part, { ...access, enumerable: true, configurable: true });
    });
  }

  constructor(url: unknown, base?: unknown) {
    this.#parts = parse(url, base) ?? invalid();
  }

  static canParse(url: unknown, base?: unknown): boolean {
    return parse(url, base) !== undefined;
  }

  static parse(url: unknown, base?: unknown): Url | null {
    return parse(url, base) ? new Url(url, base) : null;
  }

  get searchParams(): SearchParams {
    return (this.#parameters ??= this.#attach(new SearchParams()));
  }

  toString(): string {
    return this.href;
  }

  toJSON(): string {
    return this.href;
  }

  #attach(parameters: SearchParams): SearchParams {
    attach(parameters, this.search, () => (this.#isStale = true));
    return parameters;
  }

  #current(): string[] {
    if (this.#isStale) this.#change("search", String(this.#parameters));
    this.#isStale = false;
    return this.#parts;
  }

  /** The standard ignores a value that the part cannot have. */
  #change(part: string, value: string): boolean {
    const changed = natives.changeUrl(this.#parts[0] as string, part, value);
    this.#parts = changed ?? this.#parts;
    return changed !== undefined;
  }
}

expose({ URL: Url, URLSearchParams: SearchParams });
