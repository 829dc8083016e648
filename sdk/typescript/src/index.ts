/** The library for RaftKV plugins in TypeScript. `docs/typescript.md` is the manual. */

export { days, hours, minutes, seconds } from "./cx.js";
export type { Cx, QueryCx, Timer } from "./cx.js";
export { Conflict, Forbidden, Internal, Invalid, NotFound, NotSent, Precondition, Refusal } from "./errors.js";
export { digest, hmac } from "./hashes.js";
export type { HashAlgorithm } from "./hashes.js";
export type { HttpCall, HttpOptions, HttpResponse, KvAnswer, Message, OtherKeyspace, Outcome, Sender } from "./messages/types.js";
export type { Pending } from "./pending.js";
export type { Options, Step, StoredRow } from "./steps.js";
export { Table } from "./table.js";
export type { Range } from "./table.js";
export type { User, WebhookRequest } from "./visitors/types.js";
export { Cancelled, StepRefused, StepUnknown } from "./workflows/errors.js";
export type { Run, Workflow } from "./workflows/types.js";

/** A whole number that JavaScript holds exactly: up to 2^53 - 1, of either sign. */
export type Int = number & { readonly raftkvFormat?: "int64" };

/** A whole number from 0 to 4,294,967,295. */
export type Uint32 = number & { readonly raftkvFormat?: "uint32" };

/** A UUID, such as `crypto.randomUUID()` gives. */
export type Uuid = string & { readonly raftkvFormat?: "uuid" };
