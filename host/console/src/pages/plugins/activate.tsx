/** The dialog that activates a version, with a dry run and a canary. */

import { useState } from "preact/hooks";
import { path } from "../../api/http";
import type { PluginName } from "../../api/types";
import { useCell } from "../../lib/cell";
import { amount, plural, versionOf } from "../../lib/format";
import { byVersion, isOlder } from "../../lib/versions";
import { commandsOf } from "../../model/deployments";
import { type View, loadOf, monitor } from "../../model/monitor";
import { isAdminOf } from "../../model/session";
import { Input, Select, optionsOf } from "../../ui/form";
import { Notice } from "../../ui/parts";
import { Text } from "../../ui/text";
import { SwitchDialog } from "./switch";

export function Activate({ view, ...given }: { view: View; plugin: PluginName; keyspace?: string }) {
  const keyspaces = view.keyspaces.filter(({ keyspace }) => isAdminOf(keyspace));
  const users = keyspaces.filter((one) => one.plugin.name === given.plugin.name);
  const [keyspace, setKeyspace] = useState(given.keyspace ?? (users.length === 1 ? users[0]!.keyspace : ""));
  const [sha256, setSha256] = useState(given.plugin.sha256);
  const [chosenCanary, setCanary] = useState<string>();
  const [canaryTime, setCanaryTime] = useState("10s");

  const plugin = view.plugins.find((one) => one.sha256 === sha256) ?? given.plugin;
  const load = (shard: string): number => loadOf(view, shard) ?? 0;
  // Another activation while the dialog is open can turn this one into a downgrade.
  const { shards } = (useCell(monitor).view ?? view).cluster;
  const changing = shards.filter((shard) => shard.keyspace === keyspace && shard.plugin.sha256 !== sha256);
  const names = changing.map((shard) => shard.shard_id).sort((one, other) => load(other) - load(one));
  // A canary without requests is rolled back, so only a busy shard is proposed.
  const canary = chosenCanary === "" || names.includes(chosenCanary ?? "") ? chosenCanary! : (names.find(load) ?? "");
  const refusal = !keyspace ? "Choose a keyspace" : names.length ? undefined : "All its shards run this version";
  const request = () => ({
    target: path`ks/${keyspace}/admin/plugin/${plugin.name}/activate`,
    body: { version: plugin.version },
  });
  const active = view.plugins.flatMap((one) => one.active).filter((one) => (one.keyspace ?? "default") === keyspace);
  const limitsDiffer = new Set(active.map(({ fuel, memory_bytes }) => `${fuel} ${memory_bytes}`)).size > 1;
  const past = commandsOf(view, plugin);
  const newest = changing
    .map((shard) => shard.plugin)
    .sort(byVersion)
    .findLast((running) => isOlder(plugin, running));
  return (
    <SwitchDialog
      title="Activate a version"
      verb={newest ? "Downgrade" : "Activate"}
      isDestructive={newest !== undefined}
      keyspace={keyspace}
      request={request}
      terms={canary ? { canary, canary_time: canaryTime.trim() } : {}}
      consent={{ allow_breaking: true }}
      choice={`${keyspace} ${sha256}`}
      refusal={refusal}
    >
      <div class="fields">
        <Select
          label="Version"
          value={sha256}
          onChange={setSha256}
          options={view.plugins.toSorted(byVersion).map((one) => [one.sha256, versionOf(one)])}
        />
        <Select
          label="Keyspace"
          value={keyspace}
          onChange={setKeyspace}
          options={[["", "Choose…"], ...optionsOf(keyspaces.map((one) => one.keyspace))]}
        />
      </div>
      <div class="fields">
        <Select
          label="Canary"
          value={canary}
          onChange={setCanary}
          options={[
            ["", "None"],
            ...names.map((name): [string, string] => [name, `${name} (${amount(load(name))} requests/s)`]),
          ]}
          hint="It switches first, and is rolled back if it fails or gets no requests."
        />
        {canary && (
          <Input label="Watch it for" value={canaryTime} onChange={setCanaryTime} required hint="Such as 30s or 5m." />
        )}
      </div>
      {keyspace && (
        <p>
          {names.length
            ? `${plural(names.length, "shard")} will switch to `
            : "All shards of this keyspace already run "}
          <Text of={versionOf(plugin)} />.{" "}
          {limitsDiffer
            ? "Their configuration stays. Their limits differ, and all get the highest."
            : "Their limits and configuration stay."}
        </p>
      )}
      {newest && (
        <Notice tone="warn">
          <Text of={`${versionOf(plugin)} is older than ${versionOf(newest)}, which runs now.`} />
        </Notice>
      )}
      {changing.some((shard) => shard.plugin.name !== plugin.name) && (
        <Notice tone="warn">
          This keyspace runs another plugin. Taking over its data cannot be undone: make a backup first.
        </Notice>
      )}
      {past.hasFaults && <Notice tone="warn">This version has failed before. Of its commands: {past.failures}.</Notice>}
    </SwitchDialog>
  );
}
