/** Requests for any plugin. */

import { whole } from "./checks.js";
import { type Bytes, bytes, percent, unsigned } from "./encoding.js";
import { invalid } from "./errors.js";
import { decoded, type Request } from "./transport.js";

/** Unlike a path, the header carries every key: also `..`, and long ones. */
export function keyHeader(key: Bytes): Record<string, string> {
  const encoded = percent("key", key);
  if (encoded === "") throw invalid("key must not be empty");
  return { "raftkv-key": encoded };
}

export function pluginRequest(kind: "apply" | "query", key: Bytes, input: Bytes): Request<Buffer> {
  const isWrite = kind === "apply";
  const body = bytes(isWrite ? "command" : "request", input);
  return { method: "POST", path: `/${kind}/`, headers: keyHeader(key), body, isWrite, read: decoded((body) => body) };
}

export function waiting(
  query: Request<Buffer>,
  after: bigint,
  waitMs: number,
): Request<{ response: Buffer; index: bigint }> {
  whole("waitMs", waitMs, 0, 300_000);
  return {
    ...query,
    query: { after_index: unsigned("afterIndex", after) },
    waitMs: after === 0n ? 0 : waitMs,
    isDedicated: true,
    read: decoded((response, headers) => ({ response, index: BigInt(String(headers["raftkv-index"])) })),
  };
}
