/** The base of all errors. `code` is the node's code, or one of the client's own. */
export class RaftKVError extends Error {
  /** In a transaction, the position of the call that failed, from 0. */
  declare readonly call?: number;

  constructor(
    readonly code: string,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
    this.name = new.target.name;
  }
}

/** The client or the node refused an argument. */
export class InvalidArgumentError extends RaftKVError {}
/** The credentials are missing or invalid, or the user lacks a role. */
export class AccessError extends RaftKVError {}
/** The condition of a put or delete does not hold, or an update has used up its attempts. */
export class VersionMismatchError extends RaftKVError {}
/** The events after a watch's token are no longer kept. */
export class CompactedError extends RaftKVError {}
/** No node served the call in time. It had no effect. */
export class UnavailableError extends RaftKVError {}
/** The write may have taken effect, or may still. */
export class OutcomeUnknownError extends RaftKVError {}
/** Another owner still held the lock at the wait limit. */
export class LockHeldError extends RaftKVError {}
/** A queue's message was delivered again or removed, or may be. */
export class MessageLostError extends RaftKVError {}

/** The plugin refused the call, or failed. */
export class PluginError extends RaftKVError {
  constructor(
    message: string,
    readonly pluginCode: number | undefined,
    code = "plugin_error",
  ) {
    super(code, message);
  }
}

/** An object's method refused the call. As in a `DOMException`, `name` says why, such as `taken`. */
export class ObjectError extends PluginError {
  constructor(
    override readonly name: string,
    readonly status: number,
    message: string,
    pluginCode?: number,
  ) {
    super(message, pluginCode, "object_error");
  }
}

const CLASSES = new Map([
  ["invalid_argument", InvalidArgumentError],
  ["uri_too_long", InvalidArgumentError],
  ["headers_too_large", InvalidArgumentError],
  ["unauthenticated", AccessError],
  ["permission_denied", AccessError],
  ["version_mismatch", VersionMismatchError],
  ["compacted", CompactedError],
  ["request_timeout", UnavailableError],
  ["resource_exhausted", UnavailableError],
  ["not_leader", UnavailableError],
  ["stale_routing", UnavailableError],
  ["shard_unavailable", UnavailableError],
  ["not_ready", UnavailableError],
  ["other_cluster", UnavailableError],
  ["internal", UnavailableError],
  ["outcome_unknown", UnavailableError],
]);

interface ErrorBody {
  error: { code: unknown; name: string; message: string; plugin_code?: number; call?: number };
}

/** The error of one attempt. A foreign body is not quoted, because a proxy may echo credentials. */
export function errorOf(status: number, body: string): RaftKVError {
  try {
    const { code, name, message, plugin_code, call } = (JSON.parse(body) as ErrorBody).error;
    const placed = (error: RaftKVError) => (call === undefined ? error : Object.assign(error, { call }));
    if (code === "plugin_error") return placed(new PluginError(message, plugin_code));
    if (code === "object_error") return placed(new ObjectError(name, status, message, plugin_code));
    // A full disk outlasts the retries of a call.
    const hasRoom = status !== 507;
    if (isOfNode(code, status)) return placed(new ((hasRoom && CLASSES.get(code)) || RaftKVError)(code, message));
  } catch {
    // Reported below.
  }
  return badResponse(`HTTP status ${status}`);
}

/** Gateways have errors of the same shape, with codes such as `BadGateway`. */
function isOfNode(code: unknown, status: number): code is string {
  if (typeof code !== "string" || !/^[a-z_]+$/.test(code)) return false;
  return CLASSES.has(code) || ![408, 429, 500, 502, 503, 504].includes(status);
}

export function badResponse(detail: string): RaftKVError {
  return new UnavailableError("bad_response", `the answer is not that of a RaftKV node: ${detail}`);
}

export function invalid(message: string): RaftKVError {
  return new InvalidArgumentError("invalid_argument", message);
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof RaftKVError && codes.includes(error.code);
}
