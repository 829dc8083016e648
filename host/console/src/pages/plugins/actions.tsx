/** The dialogs that upload, roll back and delete a version. */

import { useRef, useState } from "preact/hooks";
import { json, path } from "../../api/http";
import { shardsToRollBack } from "../../api/plugins";
import type { Operation, Plugin, PluginName } from "../../api/types";
import { byName, plural, some, versionOf } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { releaseOf } from "../../lib/versions";
import type { Deployment, ShardRun } from "../../model/deployments";
import type { View } from "../../model/monitor";
import { unlessAdmin } from "../../model/session";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Labelled } from "../../ui/form";
import { Breaks, OperationDialog } from "../../ui/operation";
import { Button, Notice } from "../../ui/parts";
import { Text } from "../../ui/text";
import { Activate } from "./activate";
import { SwitchDialog } from "./switch";

/** The node compiles the module before it answers. */
const UPLOAD_MS = 300_000;

interface Uploaded {
  plugin: PluginName;
  operation: Operation;
  breaks?: string[];
}

export function Upload({ down, plugins }: { down: string[]; plugins: Plugin[] }) {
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
  const running = plugins.find(({ sha256 }) => sha256 === uploaded?.plugin.sha256)?.active.length;
  const outcome = uploaded?.breaks ? (
    <Breaks of={uploaded.breaks}>Compared with the versions that run, it breaks the following.</Breaks>
  ) : (
    <p class="muted">
      {running
        ? `The cluster has this module already, and runs it on ${plural(running, "shard")}.`
        : "No shard runs it until you activate it."}
    </p>
  );
  const hint = (
    <>
      The .wasm file that <code>raft-kv-plugin build</code> writes. An upload switches no shard.
    </>
  );
  return (
    <OperationDialog
      title="Upload a plugin"
      verb="Upload"
      begin={upload}
      outcome={outcome}
      waiting="The node compiles the module."
    >
      <Labelled label="Module" hint={hint}>
        {(ids) => <input {...ids} ref={input} type="file" accept=".wasm" required />}
      </Labelled>
      {down.length > 0 && <Notice tone="warn">These nodes get the module when they return: {some(down)}.</Notice>}
    </OperationDialog>
  );
}

/** A rollback never goes forward. The node judges pre-releases of one version. */
function canRollBack({ previous, shard: { plugin } }: ShardRun): boolean {
  return (
    previous !== undefined && (previous.name !== plugin.name || byName(releaseOf(previous), releaseOf(plugin)) <= 0)
  );
}

/** The buttons that return to the version before: a rollback, or an activation if that version is the newer one. */
export function ReturnButtons({ of, view, kind }: { of: Deployment; view: View; kind?: "small" | "danger" }) {
  const newer = of.runs.find((run) => run.previous && !canRollBack(run))?.previous;
  const whyNot = newer
    ? `These shards ran the newer ${versionOf(newer)} before, and a rollback never goes forward`
    : "These shards have run no earlier version";
  return (
    <>
      <Button
        kind={kind}
        refusal={unlessAdmin(of.keyspace) ?? (of.runs.some(canRollBack) ? undefined : whyNot)}
        onClick={() => openDialog(<RollBack of={of} />)}
      >
        Roll back{kind !== "small" && <Text of={` ${of.plugin.version}`} />}…
      </Button>
      {newer && (
        <Button
          kind={kind === "small" ? kind : undefined}
          refusal={unlessAdmin(of.keyspace)}
          onClick={() => openDialog(<Activate view={view} keyspace={of.keyspace} plugin={newer} />)}
        >
          Activate <Text of={newer.version} /> again…
        </Button>
      )}
    </>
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
    <SwitchDialog
      title={`Roll ${versionOf(plugin)} back?`}
      verb="Roll back"
      keyspace={keyspace}
      isDestructive
      request={request}
    >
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
    dialog.finish(<Text of={`${versionOf(plugin)} was deleted.`} />);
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
