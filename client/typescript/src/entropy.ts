/** Random bytes that differ in each copy of a process. Node's own generator keeps its state in the process's memory. */

import { randomBytes } from "node:crypto";
import { openSync, readSync } from "node:fs";

/** Null where the system has no such device, or the process may not open it. */
let device: number | null | undefined;

function openDevice(): number | null {
  try {
    return process.platform === "win32" ? null : openSync("/dev/urandom", "r");
  } catch {
    return null;
  }
}

export function freshBytes(length: number): Buffer {
  if (device === undefined) device = openDevice();
  const bytes = Buffer.allocUnsafe(length);
  return device !== null && readSync(device, bytes) === length ? bytes : randomBytes(length);
}
