/** The node's errors in the words of the screen. */

import { ApiError, isUnknownRequest } from "../api/http";

/** The API's names in the node's messages, and the names of the fields and buttons that stand for them. */
const WORDS: [RegExp, string][] = [
  [/^ttl\b/, "Time to live"],
  [/^canary_time\b/, "Watch it for"],
  [/^new_shards has to hold two names: (\S+) and a new one/, "Name of the new shard has to differ from $1"],
  [/accept that with --allow-breaking \(`allow_breaking` in the APIs\)/, "press “Dry run” and accept the risk"],
];

/** The text of these errors is the plugin's. */
const FROM_PLUGINS = ["object_error", "plugin_error"];

const ADVICE: Record<string, string> = {
  unreachable: "Check that the node runs.",
  not_ready: "The console goes on when the node is ready.",
  not_leader: "Try again; the overview shows which nodes are missing.",
  shard_unavailable: "Try again; the overview shows which shards cannot serve.",
  resource_exhausted: "Try again later.",
  plugin_error: "The plugin's log may say more.",
  unknown_keyspace: "Choose one from the list of keyspaces.",
};

export const inOwnWords = (message: string): string =>
  WORDS.reduce((text, [theirs, own]) => text.replace(theirs, own), message);

export const messageOf = (error: Error): string =>
  error instanceof ApiError && FROM_PLUGINS.includes(error.code) ? error.message : inOwnWords(error.message);

export function adviceOn(error: Error, isWrite = false): string | undefined {
  if (!(error instanceof ApiError)) return undefined;
  if (isWrite && error.leavesOutcomeOpen) return "The change may have taken effect.";
  if (isUnknownRequest(error)) return `The plugin does not know this ${isWrite ? "command" : "query"}.`;
  return ADVICE[error.code];
}
