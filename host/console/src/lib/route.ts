/** The page is named in the URL's fragment: `#/shards/shard_0?name=value`. A URL never changes anything. */

import { Cell, useCell } from "./cell";

export interface Route {
  segments: string[];
  query: URLSearchParams;
}

function current(): Route {
  const [path = "", ...query] = location.hash.slice(1).split("?");
  return { segments: path.split("/").filter(Boolean), query: new URLSearchParams(query.join("?")) };
}

export const route = new Cell(current());
addEventListener("hashchange", () => route.set(current()));

/** The names of nodes, shards and keyspaces need no encoding. */
export function link(segments: string[], query: Record<string, string> = {}): string {
  const search = new URLSearchParams(query).toString();
  return `#/${segments.join("/")}${search && `?${search}`}`;
}

/** A link to this page with one parameter changed. */
export function withParameter(name: string, value: string): string {
  const { segments, query } = current();
  return link(segments, { ...Object.fromEntries(query), [name]: value });
}

/** A filter that is kept in the URL, so that Back and a reload return to it. */
export function useParameter(name: string, initial = ""): [string, (value: string) => void] {
  const change = (value: string): void => {
    history.replaceState(null, "", withParameter(name, value));
    route.set(current());
  };
  return [useCell(route).query.get(name) ?? initial, change];
}

/** The same for a box that is ticked or not. */
export function useFlag(name: string, initial = false): [boolean, (value: boolean) => void] {
  const [text, change] = useParameter(name, `${initial}`);
  return [text !== "false", (value) => change(`${value}`)];
}

/** Follows a link at once, while the browser's own event would come later. */
export function go(target: string): void {
  if (target === location.hash) return;
  history.pushState(null, "", target);
  route.set(current());
}
