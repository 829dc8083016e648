/** A table that sorts, and renders one page of its rows. */

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { byName, count } from "../lib/format";
import { Button } from "./parts";

const PAGE_ROWS = 50;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** Numbers sort with the largest first. */
  sort?: (row: T) => number | string;
  /** `wide` takes the spare width and wraps. The title of `actions` is only read aloud. */
  kind?: "number" | "wide" | "actions";
}

interface Props<T> {
  rows: T[];
  columns: Column<T>[];
  keyOf: (row: T, place: number) => string | number;
  /** The title of the column that sorts at first. */
  sortedBy?: string;
  empty?: ComponentChildren;
  pageRows?: number;
}

function sorted<T>(rows: T[], sort: Column<T>["sort"], isReversed: boolean): T[] {
  if (!sort) return rows;
  const compare = (one: number | string, other: number | string): number =>
    typeof one === "number" ? Number(other) - one : byName(one, String(other));
  return rows.toSorted((one, other) => (isReversed ? -1 : 1) * compare(sort(one), sort(other)));
}

export function Table<T>({ rows, columns, keyOf, sortedBy, empty, pageRows = PAGE_ROWS }: Props<T>) {
  const [order, setOrder] = useState({ title: sortedBy, isReversed: false });
  const [wanted, setPage] = useState(0);
  if (!rows[0]) return <>{empty}</>;
  const pages = Math.ceil(rows.length / pageRows);
  const page = Math.min(wanted, pages - 1);
  const sort = columns.find(({ title }) => title === order.title)?.sort;
  const shown = sorted(rows, sort, order.isReversed).slice(page * pageRows, (page + 1) * pageRows);
  const direction = (typeof sort?.(rows[0]) === "number") === order.isReversed ? "ascending" : "descending";
  const sortBy = (title: string): void => {
    setOrder({ title, isReversed: title === order.title && !order.isReversed });
    setPage(0);
  };
  const head = ({ title, sort, kind }: Column<T>) => (
    <th scope="col" class={kind} aria-sort={title === order.title ? direction : undefined}>
      {sort ? <Button onClick={() => sortBy(title)}>{title}</Button> : <span>{title}</span>}
    </th>
  );
  return (
    <>
      <div class="scroll">
        <table>
          <thead>
            <tr>{columns.map(head)}</tr>
          </thead>
          <tbody>
            {shown.map((row, place) => (
              <tr key={keyOf(row, place)}>
                {columns.map(({ title, cell, kind }) => (
                  <td class={kind} data-title={title}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {pages > 1 && (
        <Pager
          text={`${count(page * pageRows + 1)} to ${count(page * pageRows + shown.length)} of ${count(rows.length)}`}
          previous={page > 0 ? () => setPage(page - 1) : undefined}
          next={page < pages - 1 ? () => setPage(page + 1) : undefined}
        />
      )}
    </>
  );
}

export function Pager({ text, previous, next }: { text: string; previous?: () => void; next?: () => void }) {
  return (
    <footer class="row pager">
      <span class="muted">{text}</span>
      <Button kind="small" onClick={() => previous?.()} refusal={previous ? undefined : "This is the first page"}>
        Previous
      </Button>
      <Button kind="small" onClick={() => next?.()} refusal={next ? undefined : "This is the last page"}>
        Next
      </Button>
    </footer>
  );
}

/** The most pages that a list can go back. */
const KEPT_CURSORS = 1000;

/** Pages through a list that the node serves by cursors. It begins again when `list` changes. */
export function useCursors(list: string) {
  const first = { list, page: 1, cursors: [""] };
  const [state, setState] = useState(first);
  const { page, cursors } = state.list === list ? state : first;
  const go = (by: number, to: string[]) => () => setState({ list, page: page + by, cursors: to.slice(-KEPT_CURSORS) });
  const pager = (next?: string | null) =>
    (page > 1 || next) && (
      <Pager
        text={`Page ${count(page)}`}
        previous={cursors.length > 1 ? go(-1, cursors.slice(0, -1)) : undefined}
        next={next ? go(1, [...cursors, next]) : undefined}
      />
    );
  return { cursor: cursors.at(-1)!, pager };
}
