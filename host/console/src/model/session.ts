/** Who the user is. The node checks every request: roles here only decide what is offered. */

import { hasCode, json, refusal, token } from "../api/http";
import type { Whoami } from "../api/types";
import { Cell } from "../lib/cell";
import { member } from "../lib/json";

export type Session =
  | { state: "unknown" }
  | { state: "failed"; error: Error }
  | { state: "signed out"; error?: Error }
  | { state: "signed in"; me: Whoami };

export const session = new Cell<Session>({ state: "unknown" });

refusal.subscribe((error) => {
  const hadToken = token.get() !== "";
  token.set("");
  session.set({ state: "signed out", error: hadToken && error ? error : undefined });
});

export async function identify(): Promise<void> {
  try {
    session.set({ state: "signed in", me: await json<Whoami>("whoami") });
  } catch (error) {
    if (!hasCode(error, "unauthenticated")) session.set({ state: "failed", error: error as Error });
  }
}

export async function signIn(typed: string): Promise<void> {
  const text = typed.trim();
  if (!/^[!-~]+$/.test(text)) {
    const error = new Error("a token is one word of printable ASCII characters");
    return session.set({ state: "signed out", error });
  }
  token.set(text);
  await identify();
}

export function signOut(): void {
  token.set("");
  location.reload();
}

const me = (): Whoami | undefined => (session.value.state === "signed in" ? session.value.me : undefined);

export const isAdmin = (): boolean => me()?.admin ?? false;

export const isAdminOf = (keyspace: string): boolean =>
  isAdmin() || (member(me()?.keyspaces, keyspace)?.admin ?? false);

export const mayReadHistory = (keyspace: string): boolean =>
  (me()?.backup ?? false) || (member(me()?.keyspaces, keyspace)?.backup ?? false);

/** The prefixes of the keys that the user may read or write. */
export function prefixes(keyspace: string, role: "read" | "write"): string[] {
  return isAdmin() ? [""] : (member(me()?.keyspaces, keyspace)?.[role] ?? []);
}

/** Why a button is disabled, if it is. */
export const unlessAdmin = (keyspace?: string): string | undefined =>
  (keyspace ? isAdminOf(keyspace) : isAdmin()) ? undefined : "Requires the role admin";
