/** A list that is read page by page. */

import type { ComponentChildren } from "preact";
import { useListing } from "../../lib/hooks";
import { Await, Empty } from "../../ui/parts";
import { type Column, Table, useCursors } from "../../ui/table";

interface Props<T> {
  /** The list begins again when this changes. */
  list: string;
  load: (
    cursor: string,
    signal: AbortSignal,
  ) => Promise<{ rows: T[]; cursor?: string | null; note?: ComponentChildren }>;
  columns: Column<T>[];
  sortedBy?: string;
  /** The rows' name, in the plural. */
  noun: string;
}

export function Paged<T>({ list, load, noun, ...table }: Props<T>) {
  const { cursor, pager } = useCursors(list);
  const page = useListing(`${list} ${cursor}`, (signal) => load(cursor, signal));
  return (
    <Await on={page} isDated>
      {({ rows, cursor: next, note }) => (
        <>
          {note && <p class="padded muted">{note}</p>}
          <Table
            {...table}
            rows={rows}
            keyOf={(_, place) => place}
            empty={<Empty title={`No ${noun} ${cursor || next ? "on this page" : "found"}`} />}
          />
          {pager(next)}
        </>
      )}
    </Await>
  );
}
