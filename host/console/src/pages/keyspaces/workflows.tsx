/** The list of a keyspace's runs. */

import { type RunSummary, listRuns } from "../../api/workflows";
import { firstLine, moment } from "../../lib/format";
import { useListing } from "../../lib/hooks";
import { useParameter } from "../../lib/route";
import { Select, optionsOf } from "../../ui/form";
import { Await, Card, Empty } from "../../ui/parts";
import { type Column, Table, useCursors } from "../../ui/table";
import { Text } from "../../ui/text";
import { usePrefix } from "./prefix";
import { ObjectLink, RunLink, Status, lasted } from "./run";

const STATUSES: [string, string][] = [["", "all"], ...optionsOf(["running", "held", "done", "failed", "cancelled"])];

const columnsOf = (keyspace: string): Column<RunSummary>[] => [
  { title: "Object", cell: (run) => <ObjectLink keyspace={keyspace} id={run} /> },
  { title: "Run", cell: (run) => <RunLink keyspace={keyspace} id={run} /> },
  { title: "Workflow", cell: ({ type, workflow }) => <Text of={`${type}.${workflow}`} limit={48} /> },
  { title: "Status", cell: (run) => <Status of={run} /> },
  { title: "Started", cell: ({ started_ms }) => moment(started_ms) },
  { title: "Took", kind: "number", cell: lasted },
  { title: "Error", kind: "wide", cell: ({ error }) => error && <Text of={firstLine(error.message)} limit={200} /> },
];

/** A search reads all slots, so it is not repeated by itself. */
export function Workflows({ keyspace }: { keyspace: string }) {
  const [status, setStatus] = useParameter("status");
  const prefix = usePrefix(keyspace);
  const { cursor, pager } = useCursors(`${prefix.search} ${status}`);
  const page = useListing(`${keyspace} ${prefix.search} ${status} ${cursor}`, (signal) =>
    listRuns(keyspace, { prefix: prefix.bytes, status, cursor }, signal),
  );
  const actions = (
    <div class="row inline">
      <Select label="Status" value={status} onChange={setStatus} options={STATUSES} />
      {prefix.form}
    </div>
  );
  return (
    <Card title="Runs" actions={actions}>
      <Await on={page} isDated>
        {({ runs, cursor: next }) => (
          <>
            <Table
              rows={runs}
              columns={columnsOf(keyspace)}
              keyOf={(_, place) => place}
              empty={
                <Empty title={next || cursor ? "No runs on this page" : "No runs found"}>
                  An object's method starts a run, which is listed until 7 days after its end.
                </Empty>
              }
            />
            {pager(next)}
          </>
        )}
      </Await>
    </Card>
  );
}
