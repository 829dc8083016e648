/** The columns of an object's fields, tables and timers. */

import type { RunSummary } from "../../api/workflows";
import { escaped, toBytes } from "../../lib/bytes";
import { moment, plural } from "../../lib/format";
import { isRecord, member } from "../../lib/json";
import { Badge } from "../../ui/parts";
import type { Column } from "../../ui/table";
import { KeyText, Lines, Text, ValueText } from "../../ui/text";
import { Status } from "./run";

/** Rows with more members stay JSON. */
const MAX_COLUMNS = 6;

export interface Entry {
  key: unknown;
  value: unknown;
}

const asJson = (value: unknown) => value !== undefined && <ValueText of={JSON.stringify(value)} />;
const part = (value: unknown, name: string): unknown => (isRecord(value) ? member(value, name) : undefined);

const keyColumn = (title: string): Column<Entry> => ({
  title,
  cell: ({ key }) => <KeyText of={typeof key === "string" ? key : JSON.stringify(key)} />,
});

const textColumn = (title: string, name: string): Column<Entry> => ({
  title,
  cell: ({ value }) => <Text of={String(part(value, name))} limit={80} />,
});

export const plainColumns = (first: string): Column<Entry>[] => [
  keyColumn(first),
  { title: "Value", kind: "wide", cell: ({ value }) => asJson(value) },
];

/** A column for each member, if the rows are small structs. */
function tableColumns(rows: Entry[]): Column<Entry>[] {
  const values = rows.map(({ value }) => value);
  const names = values.every(isRecord) ? [...new Set(values.flatMap((value) => Object.keys(value)))] : [];
  if (!names.length || names.length > MAX_COLUMNS) return plainColumns("Key");
  const column = (name: string): Column<Entry> => ({
    title: escaped(toBytes(name.slice(0, 40))),
    cell: ({ value }) => asJson(part(value, name)),
  });
  return [keyColumn("Key"), ...names.map(column)];
}

function timerState({ value }: Entry) {
  const failing = part(value, "failing");
  if (!failing) return <Badge>set</Badge>;
  const attempts = Number(part(failing, "attempts"));
  const state = part(failing, "parked") ? "parked" : attempts ? `failed ${plural(attempts, "time")}` : "waits for room";
  return (
    <>
      <Badge tone={attempts ? "bad" : "warn"}>{state}</Badge> <Lines of={String(part(failing, "error"))} />
    </>
  );
}

const CALL: Column<Entry>[] = [
  textColumn("Method", "method"),
  { title: "Arguments", cell: ({ value }) => asJson(part(value, "arguments")) },
];

export function columnsOf(table: string, rows: Entry[], runLink: Column<Entry>["cell"]): Column<Entry>[] {
  switch (table) {
    case "$timers":
      return [
        keyColumn("Timer"),
        { title: "Due", cell: ({ value }) => moment(Date.parse(String(part(value, "due")))) },
        ...CALL,
        { title: "State", kind: "wide", cell: timerState },
      ];
    case "$callbacks":
      return [keyColumn("Id"), ...CALL];
    case "$workflows":
      return [
        { title: "Run", cell: runLink },
        textColumn("Workflow", "workflow"),
        { title: "Status", cell: ({ value }) => isRecord(value) && <Status of={value as unknown as RunSummary} /> },
        { title: "Started", cell: ({ value }) => moment(Number(part(value, "started_ms"))) },
        { title: "Error", kind: "wide", cell: ({ value }) => asJson(part(part(value, "error"), "message")) },
      ];
    default:
      return tableColumns(rows);
  }
}
