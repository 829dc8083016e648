export type { AtomicBatch, AtomicOutcome, Compare, Operation, OperationResult } from "./atomic.js";
export { Client } from "./client.js";
export type { Condition, Entry, Pair, PutOptions, ReadOptions, ScanOptions, WaitOptions } from "./client.js";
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
export type { Lock, LockOptions } from "./lock.js";
export type { DelayOptions, Message } from "./message.js";
export type {
  AnyMethods,
  KeysOptions,
  ObjectEvent,
  Objects,
  ObjectState,
  ObjectWatch,
  ObjectWatchOptions,
  ShowOptions,
} from "./objects.js";
export type { DeadLetter, DeadLetterOptions, Queue, QueueStatus, ReceiveOptions } from "./queue.js";
export type { Shape, Shapes } from "./shapes.js";
export type { CallOptions, ClientOptions } from "./transport.js";
export type { KeyEvent, Keys, TopicEvent, Topics, Watch, WatchOptions } from "./watch.js";
