/** The dialogs that upload, roll back and delete a version. */

import { useRef, useState } from "preact/hooks";
import { json, path } from "../../api/http";
import { shardsToRollBack } from "../../api/plugins";
import type { Operation, Plugin, PluginName } from "../../api/types";
import { byName, plural, some, versionOf } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import type { Deployment, ShardRun } from "../../model/deployments";
import { refresh } from "../../model/monitor";
import { unlessAdmin } from "../../model/session";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Labelled } from "../../ui/form";
import { Breaks, OperationDialog } from "../../ui/operation";
import { Button, Notice } from "../../ui/parts";
import { Text } from "../../ui/text";
import { SwitchDialog } from "./switch";

/** The node compiles the module before it answers. */
const UPLOAD_MS = 300_000;

interface Uploaded {
  plugin: PluginName;
  operation: Operation;
  breaks?: string[];
}

export function Upload({ down }: { down: string[] }) {
  const input = useRef<HTMLInputElement>(null);
  const [uploaded, setUploaded] = useState<Uploaded>();
  const upload = async (): Promise<Operation> => {
    const answer = await json<Uploaded>("admin/plugin?timeout=50ms", {
      method: "POST",
      body: input.current?.files?.[0],
      timeoutMs: UPLOAD_MS,
    });
    setUploaded(answer);
    return answer.operation;
  };
  const outcome = uploaded?.breaks ? (
    <Breaks of={uploaded.breaks}>Compared with the versions that run, it breaks the following.</Breaks>
  ) : (
    <p class="muted">No shard runs it until you activate it.</p>
  );
  const hint = (
    <>
      The .wasm file that <code>raft-kv-plugin build</code> writes. No shard runs it yet.
    </>
  );
  return (
    <OperationDialog title="Upload a plugin" verb="Upload" begin={upload} outcome={outcome}>
      <Labelled label="Module" hint={hint}>
        {(ids) => <input {...ids} ref={input} type="file" accept=".wasm" required />}
      </Labelled>
      {down.length > 0 && <Notice tone="warn">These nodes get the module when they return: {some(down)}.</Notice>}
    </OperationDialog>
  );
}

/** A rollback never goes forward. The node judges pre-releases of one version. */
function canRollBack({ previous, shard: { plugin } }: ShardRun): boolean {
  const release = ({ version }: PluginName): string => version.replace(/[-+].*/, "");
  return previous !== undefined && (previous.name !== plugin.name || byName(release(previous), release(plugin)) <= 0);
}

export function RollBackButton({ of, kind }: { of: Deployment; kind?: "small" | "danger" }) {
  return (
    <Button
      kind={kind}
      refusal={
        unlessAdmin(of.keyspace) ?? (of.runs.some(canRollBack) ? undefined : "These shards have run no earlier version")
      }
      onClick={() => openDialog(<RollBack of={of} />)}
    >
      Roll back{kind !== "small" && <Text of={` ${of.plugin.version}`} />}…
    </Button>
  );
}

function RollBack({ of: { keyspace, plugin, runs } }: { of: Deployment }) {
  const shards = runs.filter(canRollBack);
  const targets = new Map(shards.map(({ previous }) => [previous!.sha256, versionOf(previous!)]));
  const request = async () => ({
    target: path`ks/${keyspace}/admin/plugin/${plugin.name}/rollback`,
    body: { shards: await shardsToRollBack(keyspace, plugin.sha256, [...targets.keys()]) },
  });
  return (
    <SwitchDialog title={`Roll ${versionOf(plugin)} back?`} verb="Roll back" isDestructive request={request}>
      <p>
        In {keyspace}, {plural(shards.length, "shard")} will run{" "}
        <strong>
          <Text of={some([...targets.values()])} />
        </strong>{" "}
        again, with its limits and configuration. Data is converted back if the layouts differ.
      </p>
    </SwitchDialog>
  );
}

export function Delete({ plugin }: { plugin: Plugin }) {
  const action = useAction();
  const dialog = useDialog();
  const work = async (): Promise<void> => {
    await json(path`admin/plugin/${plugin.name}/${plugin.version}`, { method: "DELETE" });
    refresh();
    dialog.close();
  };
  return (
    <Dialog
      title={`Delete ${versionOf(plugin)}?`}
      action={action}
      submit={{ text: "Delete", work, isDestructive: true }}
    >
      <p>All nodes remove the module. To use it later, upload it again.</p>
    </Dialog>
  );
}
