/** Atomic batches and their JSON. */

import { checkFields, flag } from "./checks.js";
import { type Bytes, bytes, field, json, percent, type Row, signed, stringify, ttl, unsigned } from "./encoding.js";
import { invalid } from "./errors.js";
import { decoded, type Request } from "./transport.js";

export type Compare = { key: Bytes; version: bigint } | { key: Bytes; exists: boolean };

export type Operation =
  | { op: "put"; key: Bytes; value: Bytes; ttlMs?: number; keepTtl?: boolean }
  | { op: "increment"; key: Bytes; by?: bigint | number; ttlMs?: number }
  | { op: "get" | "delete"; key: Bytes };

export interface AtomicBatch<O = readonly Operation[]> {
  compares?: readonly Compare[];
  operations: O;
}

/** The result of each operation is that of the client's method with its name. */
export interface OperationResult {
  put: bigint;
  increment: bigint;
  get: { value: Buffer; version: bigint; ttlMs: number | undefined } | undefined;
  delete: boolean;
}

/** The results, or else the index of the first compare that failed and the version of its key. */
export type AtomicOutcome<O extends readonly Operation[] = Operation[]> =
  | { held: true; results: { [I in keyof O]: OperationResult[O[I]["op"]] } }
  | { held: false; compare: number; version: bigint };

type Result = Row & { existed?: boolean; found?: boolean; ttl_ms?: number };
type Answer = { held: true; results: Result[] } | { held: false; failed: Row & { compare: number } };

export function atomicRequest(batch: AtomicBatch): Request<AtomicOutcome> {
  checkFields("the batch", batch, ["compares", "operations"]);
  const { compares = [], operations } = batch;
  if (![compares, operations].every(Array.isArray)) throw invalid("compares and operations must be arrays");
  const text = stringify({ compares: compares.map(encodeCompare), operations: operations.map(encodeOperation) });
  const read = decoded((body): AtomicOutcome => {
    const answer = json<Answer>(body);
    if (answer.held) return { held: true, results: answer.results.map(decodeResult) };
    return { held: false, compare: answer.failed.compare, version: BigInt(answer.failed.version) };
  });
  const key = percent("key", operations[0]?.key ?? "");
  return { method: "POST", path: "/kv-atomic", key, body: bytes("the batch", text), isWrite: true, read };
}

function encodeCompare(compare: Compare): object {
  checkFields("a compare", compare, ["key", "version", "exists"]);
  const { key, ...condition } = compare;
  if ("version" in condition) unsigned("version", condition.version);
  return { key_base64: bytes("key", key).toString("base64"), ...condition };
}

function encodeOperation(operation: Operation): object {
  const keyBeside = (...fields: string[]) => {
    checkFields("an operation", operation, ["op", "key", ...fields]);
    return { key_base64: bytes("key", operation.key).toString("base64") };
  };
  switch (operation?.op) {
    case "put": {
      const value_base64 = bytes("value", operation.value).toString("base64");
      const keep_ttl = flag("keepTtl", operation.keepTtl);
      return { put: { ...keyBeside("value", "ttlMs", "keepTtl"), value_base64, ttl: ttl(operation.ttlMs), keep_ttl } };
    }
    case "increment": {
      const by = signed("by", operation.by ?? 1);
      return { increment: { ...keyBeside("by", "ttlMs"), by, ttl: ttl(operation.ttlMs) } };
    }
    case "get":
    case "delete":
      return { [operation.op]: keyBeside() };
    default:
      throw invalid("op must be put, get, delete or increment");
  }
}

function decodeResult(row: Result): OperationResult[keyof OperationResult] {
  if (row.found === undefined) return row.existed ?? BigInt(row.value ?? row.version);
  return row.found ? { value: field(row, "value"), version: BigInt(row.version), ttlMs: row.ttl_ms } : undefined;
}
