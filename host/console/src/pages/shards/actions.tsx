/** The dialogs that change a shard. */

import { useState } from "preact/hooks";
import { begin, json, path } from "../../api/http";
import type { Shard } from "../../api/types";
import { amount, byName, plural, size, slotCount } from "../../lib/format";
import { useAction } from "../../lib/hooks";
import { type View, loadOf } from "../../model/monitor";
import { otherHalfOf } from "../../model/operations";
import { unlessAdmin } from "../../model/session";
import { sizeOf } from "../../model/shards";
import { Dialog, openDialog, useDialog } from "../../ui/dialog";
import { Input, Select } from "../../ui/form";
import { OperationDialog } from "../../ui/operation";

interface Props {
  shard: Shard;
  view: View;
}

export const whyNoChange = (shard: Shard): string | undefined =>
  unlessAdmin() ?? (shard.operation ? `Operation ${shard.operation} is changing this shard` : undefined);

export const whyNoSplit = (shard: Shard): string | undefined =>
  whyNoChange(shard) ?? (slotCount(shard.slots) < 2 ? "A shard with one slot cannot be split" : undefined);

export const openSplit = (shard: Shard, view: View): void => openDialog(<Split shard={shard} view={view} />);

/** The shard's name with the first number that is free. */
function freeName({ shard, view }: Props): string {
  const taken = new Set(view.cluster.shards.map((one) => one.shard_id));
  const stem = /\d$/.test(shard.shard_id) ? shard.shard_id.replace(/\d+$/, "") : `${shard.shard_id}_`;
  let number = 1;
  while (taken.has(`${stem}${number}`)) number++;
  return `${stem}${number}`;
}

function Split(props: Props) {
  const { shard_id: name, slots } = props.shard;
  const [other, setOther] = useState(() => freeName(props));
  return (
    <OperationDialog
      title={`Split ${name}`}
      verb="Split"
      refusal={/^\.+$/.test(other.trim()) ? "A name needs more than dots" : undefined}
      begin={() => begin(path`admin/shard/${name}/split`, { new_shards: [name, other.trim()] })}
    >
      <p>
        Half of its {plural(slotCount(slots), "slot")} go to a new shard on the same nodes. Clients keep working. A
        split spreads many keys; the load of a single key stays on one shard.
      </p>
      <Input
        label="Name of the new shard"
        value={other}
        onChange={setOther}
        required
        hint="Letters, digits, dots, hyphens and underscores, but not only dots."
      />
    </OperationDialog>
  );
}

export function Merge({ shard, view }: Props) {
  const name = shard.shard_id;
  const others = view.cluster.shards.filter((one) => one.keyspace === shard.keyspace && one.shard_id !== name);
  others.sort((one, other) => byName(one.shard_id, other.shard_id));
  const [target, setTarget] = useState(() => (otherHalfOf(shard, view.cluster, others) ?? others[0])?.shard_id);
  if (!target) {
    return (
      <Dialog title={`${name} cannot be merged`}>
        <p>It is the only shard of the keyspace {shard.keyspace}.</p>
      </Dialog>
    );
  }
  const option = (one: Shard): [string, string] => [
    one.shard_id,
    `${one.shard_id} (${sizeOf([one])}, ${amount(loadOf(view, one.shard_id))} requests/s)`,
  ];
  return (
    <OperationDialog
      title={`Merge ${name}`}
      verb="Merge"
      isDestructive
      begin={() => begin("admin/shard/merge", { sources: [name, target], target })}
    >
      <p>
        Its slots and keys go to the other shard, and the name {name} disappears. Requests for them wait briefly. An
        activation in this keyspace rolls the merge back if the merge has not ended by then.
      </p>
      <Select label="Into" value={target} onChange={setTarget} options={others.map(option)} />
    </OperationDialog>
  );
}

export function Move({ shard, from, view }: Props & { from: string }) {
  const name = shard.shard_id;
  const holders = [...shard.replicas, ...shard.learners];
  const free = view.cluster.nodes.filter(
    (node) => node.state === "up" && !node.draining && !holders.includes(node.node_id),
  );
  free.sort((one, other) => one.replicas - other.replicas);
  const [to, setTo] = useState(free[0]?.node_id);
  if (!to) {
    return (
      <Dialog title="No node can take this replica">
        <p>
          Every node that is up has a replica of {name} already. Start another one with{" "}
          <code>raft-kv --join {location.host}</code>.
        </p>
      </Dialog>
    );
  }
  return (
    <OperationDialog
      title={`Move ${name} from ${from}`}
      verb="Move"
      begin={() => begin(path`admin/shard/${name}/migrate`, { from, to })}
    >
      <p>
        The replica on {from} is deleted once the new one votes.
        {view.cluster.balancer && " The balancer is on, and may move it again."}
      </p>
      <Select
        label="To"
        value={to}
        onChange={setTo}
        options={free.map((node) => [
          node.node_id,
          `${node.node_id} (${plural(node.replicas, "replica")}, ${size(node.disk_free_bytes)} free)`,
        ])}
      />
    </OperationDialog>
  );
}

export function Lead({ shard: { shard_id: name }, node, view }: Props & { node: string }) {
  const [action, dialog] = [useAction(), useDialog()];
  const caveat = view.cluster.balancer ? " The balancer is on, and may transfer the leadership again." : "";
  const work = async (): Promise<void> => {
    const call = { method: "POST", body: JSON.stringify({ to: node }) } as const;
    const { leader } = await json<{ leader?: string }>(path`admin/shard/${name}/transfer-leader`, call);
    dialog.finish(`${node} ${leader ? "has taken" : "is taking"} over as the leader of ${name}.${caveat}`);
  };
  const waiting = `The transfer waits for ${node} to catch up and take over.`;
  return (
    <Dialog title={`Make ${node} the leader of ${name}?`} action={action} submit={{ text: "Transfer", work, waiting }}>
      <p>Writes to the shard wait briefly.{caveat}</p>
    </Dialog>
  );
}
