/** The dialog that activates a version, with a dry run and a canary. */

import { useState } from "preact/hooks";
import { json, path } from "../../api/http";
import { limitsOf } from "../../api/plugins";
import type { Operation, PluginName, Trial } from "../../api/types";
import { amount, count, plural, size, versionOf } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { commandsOf } from "../../model/deployments";
import { type View, loadOf } from "../../model/monitor";
import { isAdminOf } from "../../model/session";
import { Input, Select, optionsOf } from "../../ui/form";
import { OperationDialog } from "../../ui/operation";
import { Badge, Button, Failure, Notice } from "../../ui/parts";
import { type Column, Table } from "../../ui/table";
import { Text } from "../../ui/text";

/** The node may compile a module, and a dry run performs the whole migration. */
const TRIAL_MS = 600_000;

export function Activate({ view, ...given }: { view: View; plugin: PluginName; keyspace?: string }) {
  const keyspaces = view.keyspaces.filter(({ keyspace }) => isAdminOf(keyspace));
  const users = keyspaces.filter((one) => one.plugin.name === given.plugin.name);
  const [keyspace, setKeyspace] = useState(given.keyspace ?? (users.length === 1 ? users[0]!.keyspace : ""));
  const [sha256, setSha256] = useState(given.plugin.sha256);
  const [chosenCanary, setCanary] = useState<string>();
  const [canaryTime, setCanaryTime] = useState("10s");
  const [tried, setTried] = useState<{ of: string; trials: Trial[] }>();
  const dryRun = useAction();

  const plugin = view.plugins.find((one) => one.sha256 === sha256) ?? given.plugin;
  const load = (shard: string): number => loadOf(view, shard) ?? 0;
  const changing = view.cluster.shards.filter((shard) => shard.keyspace === keyspace && shard.plugin.sha256 !== sha256);
  const names = changing.map((shard) => shard.shard_id).sort((one, other) => load(other) - load(one));
  // A canary without requests is rolled back, so only a busy shard is proposed.
  const canary = chosenCanary === "" || names.includes(chosenCanary ?? "") ? chosenCanary! : (names.find(load) ?? "");
  const refusal = !keyspace ? "Choose a keyspace" : names.length ? undefined : "All its shards run this version";
  const send = async <T,>(terms: object): Promise<T> => {
    const body = JSON.stringify({ version: plugin.version, ...(await limitsOf(keyspace)), ...terms });
    return json(path`ks/${keyspace}/admin/plugin/${plugin.name}/activate?timeout=50ms`, {
      method: "POST",
      body,
      timeoutMs: TRIAL_MS,
    });
  };
  const past = commandsOf(view, plugin);
  const choice = `${keyspace} ${sha256}`;
  const tryIt = async (): Promise<void> =>
    setTried({ of: choice, ...(await send<{ trials: Trial[] }>({ dry_run: true })) });
  const extra = (
    <Button refusal={dryRun.isBusy ? "Under way" : refusal} onClick={() => dryRun.run(tryIt)}>
      {dryRun.isBusy ? "Trying…" : "Dry run"}
    </Button>
  );
  const begin = () => send<Operation>(canary ? { canary, canary_time: canaryTime.trim() } : {});
  return (
    <OperationDialog title="Activate a version" verb="Activate" begin={begin} refusal={refusal} extra={extra}>
      <div class="fields">
        <Select
          label="Version"
          value={sha256}
          onChange={setSha256}
          options={view.plugins.map((one) => [one.sha256, versionOf(one)])}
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
            ...names.map((name): [string, string] => [name, `${name} (${amount(load(name))} ops/s)`]),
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
          <Text of={versionOf(plugin)} />. Their limits and configuration stay.
        </p>
      )}
      {changing.some((shard) => shard.plugin.name !== plugin.name) && (
        <Notice tone="warn">
          This keyspace runs another plugin. Taking over its data cannot be undone: make a backup first.
        </Notice>
      )}
      {past.hasFaults && <Notice tone="warn">This version has failed before. Of its commands: {past.failures}.</Notice>}
      <Failure error={dryRun.error} />
      {tried?.of === choice && (
        <section class="card" aria-label="Dry run">
          <Table rows={tried.trials} columns={TRIALS} keyOf={(trial) => trial.shard_id} sortedBy="Dry run" />
          <p class="padded muted">
            A dry run tries the switch and the migration, and no command. A canary tries those.
          </p>
        </section>
      )}
    </OperationDialog>
  );
}

const TRIALS: Column<Trial>[] = [
  { title: "Shard", cell: (trial) => trial.shard_id },
  {
    title: "Dry run",
    kind: "wide",
    sort: ({ refusal }) => Number(Boolean(refusal)),
    cell: ({ refusal, samples }) => (
      <>
        <Badge tone={refusal ? "bad" : "good"}>{refusal ? "refused" : "would switch"}</Badge>{" "}
        <Text of={refusal ?? ""} />
        {samples.map(({ key, before, after }) => (
          <small class="mono">
            <Text of={key} />: <Text of={before ?? "(new)"} /> → <Text of={after ?? "(removed)"} />
          </small>
        ))}
      </>
    ),
  },
  { title: "Rows", kind: "number", cell: ({ rows }) => count(rows) },
  { title: "Written", kind: "number", cell: ({ bytes }) => size(bytes) },
  { title: "Fuel", kind: "number", cell: ({ fuel }) => amount(fuel) },
];
