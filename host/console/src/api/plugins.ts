/** Readings just before a switch of plugins. A dialog shows the cluster as it was when it opened. */

import { json } from "./http";
import type { Plugin } from "./types";

const read = async (): Promise<Plugin[]> => (await json<{ plugins: Plugin[] }>("admin/plugin")).plugins;

const activeIn = (keyspace: string, plugins: Plugin[]): Plugin["active"] =>
  plugins.flatMap(({ active }) => active).filter((shard) => (shard.keyspace ?? "default") === keyspace);

/** The shards that run the module `from`, and would return to one of `to`. */
export async function shardsToRollBack(keyspace: string, from: string, to: string[]): Promise<string[]> {
  const plugins = await read();
  const returning = new Set(plugins.filter(({ sha256 }) => to.includes(sha256)).flatMap(({ previous }) => previous));
  const running = activeIn(
    keyspace,
    plugins.filter(({ sha256 }) => sha256 === from),
  );
  const shards = running.map(({ shard_id }) => shard_id).filter((shard) => returning.has(shard));
  if (!shards.length) throw new Error(`the versions in ${keyspace} have changed meanwhile: close this, and look again`);
  return shards;
}
