export type { AtomicBatch, AtomicOutcome, Compare, Operation, OperationResult } from "./atomic.js";
export { Client } from "./client.js";
export type {
  Condition,
  Entries,
  Entry,
  IncrementOptions,
  Pair,
  PutOptions,
  ScanOptions,
  WaitOptions,
} from "./client.js";
export type { ConsumeOptions, Consumer, Handler } from "./consumer.js";
export type { Bytes } from "./encoding.js";
export {
  AccessError,
  CompactedError,
  InvalidArgumentError,
  LockHeldError,
  MessageLostError,
  ObjectError,
  OutcomeUnknownError,
  PluginError,
  RaftKVError,
  UnavailableError,
  VersionMismatchError,
} from "./errors.js";
export type { AnyMethods, LiveQueries } from "./handle.js";
export type { Lock, LockOptions } from "./lock.js";
export type { DelayOptions, Message } from "./message.js";
export type {
  KeysOptions,
  ObjectEvent,
  Objects,
  ObjectState,
  ObjectWatch,
  ObjectWatchOptions,
  ShowOptions,
} from "./objects.js";
export type { DeadLetter, DeadLetterOptions, Queue, QueueStatus, ReceiveOptions } from "./queue.js";
export type { CallOptions, ReadOptions } from "./retry.js";
export type { Shape, Shapes } from "./shapes.js";
export type { OnRetry } from "./outage.js";
export type { OnError, OnResult } from "./subscriber.js";
export type { Token } from "./token.js";
export type {
  ExpectOptions,
  Transaction,
  TransactionCall,
  TransactionMethods,
  TransactionResults,
} from "./transaction.js";
export type { ClientOptions } from "./transport.js";
export type { UpdateOptions } from "./update.js";
export type { KeyEvent, Keys, TopicEvent, Topics, Watch, WatchOptions } from "./watch.js";
export type { Run, RunOptions, RunsOptions, RunStatus, RunSummary, Step, Workflows } from "./workflows.js";
