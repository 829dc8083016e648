/**
 * Who the user is. The node checks every request: roles here only decide what is offered.
 *
 * Invariant: a loaded page serves one sign-in. The next one reloads the page, so no data, draft or request outlasts it.
 */

import { hasCode, json, refusal, token } from "../api/http";
import type { Whoami } from "../api/types";
import { Cell } from "../lib/cell";
import { refresh } from "../lib/hooks";
import { member } from "../lib/json";
import { pause, repeat } from "../lib/time";

const ROLES_MS = 5000;

export type Session =
  | { state: "unknown" }
  | { state: "failed"; error: Error }
  | { state: "signed out"; error?: Error }
  | { state: "signed in"; me: Whoami };

export const session = new Cell<Session>({ state: "unknown" });

refusal.subscribe((error) => {
  const hadToken = token.get() !== "";
  // A request that was sent after the refusal must not erase its reason.
  if (!hadToken && session.value.state === "signed out") return;
  token.set("");
  session.set({ state: "signed out", error: hadToken && error ? error : undefined });
});

let hasSignedIn = false;

export async function identify(): Promise<void> {
  const sent = token.get();
  try {
    const now = await json<Whoami>("whoami");
    if (sent === token.get()) admit(now);
  } catch (error) {
    // An outage ends no session: the pages report it.
    if (!me() && !hasCode(error, "unauthenticated")) session.set({ state: "failed", error: error as Error });
  }
}

function admit(now: Whoami): void {
  const before = me();
  if (hasSignedIn && before?.user !== now.user) return location.reload();
  hasSignedIn = true;
  if (JSON.stringify(before) === JSON.stringify(now)) return;
  session.set({ state: "signed in", me: now });
  if (before) refresh();
}

/** Notices when the user gains or loses a role. */
export async function followRoles(signal: AbortSignal): Promise<void> {
  await pause(ROLES_MS, signal);
  await repeat(() => identify().then(() => ROLES_MS), signal);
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

/** Why a button for a plugin's command is disabled, if it is. */
export const unlessWriter = (keyspace: string): string | undefined =>
  prefixes(keyspace, "write").includes("") ? undefined : "Requires the role write on all keys";

/** Why a button is disabled, if it is. */
export const unlessAdmin = (keyspace?: string): string | undefined =>
  (keyspace ? isAdminOf(keyspace) : isAdmin()) ? undefined : "Requires the role admin";
