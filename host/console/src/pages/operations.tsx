/** The cluster's running and recent operations. */

import { json, path } from "../api/http";
import type { Operation } from "../api/types";
import { duration, moment, plural } from "../lib/format";
import { link } from "../lib/route";
import type { View } from "../model/monitor";
import { type Transfer, transfersOf } from "../model/operations";
import { unlessAdmin } from "../model/session";
import { inOwnWords } from "../model/words";
import { openDialog } from "../ui/dialog";
import { OperationDialog, Progress, State } from "../ui/operation";
import { Button, Card, Empty, Page } from "../ui/parts";
import { type Column, Table } from "../ui/table";
import { Prose, Text } from "../ui/text";

export function Operations({ view }: { view: View }) {
  return (
    <Page
      title="Operations"
      about="An operation survives the crash of any node, and ends done, rolled back or partly undone."
    >
      <Card title="Running and recent">
        <OperationTable operations={view.cluster.operations} />
      </Card>
      <Transfers of={transfersOf(view)} />
    </Page>
  );
}

const TRANSFER_COLUMNS: Column<Transfer>[] = [
  { title: "Time", cell: ({ at }) => moment(at) },
  { title: "Shard", cell: ({ shard_id }) => shard_id },
  { title: "From", cell: ({ from }) => from },
  { title: "To", kind: "wide", cell: ({ to }) => to },
];

export function Transfers({ of }: { of: Transfer[] }) {
  if (!of.length) return null;
  const about = <span class="muted">The balancer's are included. A node keeps its last 20 until it restarts.</span>;
  return (
    <Card title="Leader transfers" actions={about}>
      <Table rows={of} columns={TRANSFER_COLUMNS} keyOf={(_, place) => place} pageRows={10} />
    </Card>
  );
}

export function OperationTable({ operations }: { operations: Operation[] }) {
  const empty = (
    <Empty title="No operations yet">
      Splits, merges and moves of <a href={link(["shards"])}>shards</a> and changes of{" "}
      <a href={link(["plugins"])}>plugins</a> appear here.
    </Empty>
  );
  return <Table rows={operations} columns={COLUMNS} keyOf={({ id }) => id} sortedBy="No." empty={empty} />;
}

const begunBy = ({ user, reason }: Operation): string => user ?? (reason === "user" ? "an operator" : reason);

const COLUMNS: Column<Operation>[] = [
  { title: "No.", cell: ({ id }) => id, sort: ({ id }) => id },
  {
    title: "Operation",
    kind: "wide",
    cell: ({ description, state, step, message, breaks }) => (
      <>
        <Text of={description} />
        <small class="muted">
          <Prose
            of={[
              state === "running" && `step: ${step}`,
              breaks && plural(breaks.length, "breaking change"),
              inOwnWords(message),
            ]
              .filter(Boolean)
              .join(" · ")}
            limit={300}
          />
        </small>
      </>
    ),
  },
  { title: "State", cell: (operation) => <State of={operation} />, sort: ({ state }) => state },
  { title: "Begun by", cell: (operation) => <Text of={begunBy(operation)} limit={40} /> },
  { title: "Began", cell: (operation) => moment(operation.started_unix_ms) },
  { title: "Took", kind: "number", cell: (one) => duration((one.ended_unix_ms ?? NaN) - one.started_unix_ms) },
  {
    title: "Actions",
    kind: "actions",
    cell: (operation) => (
      <>
        {operation.state === "running" && (
          <Button kind="small" refusal={unlessAdmin()} onClick={() => openDialog(<Cancel operation={operation} />)}>
            Roll back…
          </Button>
        )}
        <Button kind="small" onClick={() => openDialog(<Progress of={operation} />)}>
          Steps
        </Button>
      </>
    ),
  },
];

function Cancel({ operation: { id, description } }: { operation: Operation }) {
  const begin = () => json<Operation>(path`admin/operation/${id}?timeout=50ms`, { method: "DELETE" });
  return (
    <OperationDialog title={`Roll operation ${id} back?`} verb="Roll back" begin={begin} isDestructive>
      <p>
        “<Text of={description} />” is undone, if that is still safe.
      </p>
    </OperationDialog>
  );
}
