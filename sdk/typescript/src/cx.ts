/** What a method may do besides reading and changing its object. */

import { type Check, WHOLE_CHARACTERS, encode } from "./checks.js";
import { host, requireCall, requireCommand } from "./host.js";
import type { Messaging } from "./messages/types.js";
import { requireAlive } from "./strict.js";
import type { Identity } from "./visitors/types.js";
import type { RunControl, RunReading } from "./workflows/types.js";

/** The context of a query, which a method may take as its first parameter. */
export interface QueryCx extends Identity, RunReading {
  /** The object's key. */
  readonly key: string;
  /** The operator's user who called, and never an end user. None must get the least rights. */
  readonly caller: string | undefined;
  /** The keyspace's configuration, as UTF-8 text. */
  readonly config: string;
  /** When the object's timer of this name is due, if it is set. */
  due(timer: string): Date | undefined;
}

/** The first parameter of a command. `Event` is the type of the object's events. */
export interface Cx<Event = never> extends QueryCx, Messaging, RunControl {
  /** The object's timer of this name, to set or cancel it. */
  timer(name: string): Timer;
  /** Sends an event to the watchers of the object's key, if the call succeeds. */
  emit(event: Event): void;
  /** Deletes the object with its tables and timers, when the method has ended without an error. */
  delete(): void;
}

/** A parameter of the type `any` is no context. */
export type WithoutContext<P extends unknown[]> = P extends [infer First, ...infer Rest]
  ? unknown extends First
    ? P
    : [First] extends [QueryCx]
      ? Rest
      : P
  : P;

/** A named timer: `cx.timer("hold").after(minutes(5), this.release, seat)` sets or moves it. */
export interface Timer {
  /** Calls a command of the object after a delay in milliseconds. */
  after<A extends unknown[]>(
    delayMs: number,
    method: (cx: never, ...values: A) => unknown,
    ...values: NoInfer<A>
  ): void;
  /** The same at a time. One in the past counts as now. */
  at<A extends unknown[]>(time: Date, method: (cx: never, ...values: A) => unknown, ...values: NoInfer<A>): void;
  /** Cancels the timer, and says whether it was set. */
  cancel(): boolean;
}

/** A number of seconds, in milliseconds. */
export const seconds = (count: number): number => count * 1000;
/** A number of minutes, in milliseconds. */
export const minutes = (count: number): number => seconds(count * 60);
/** A number of hours, in milliseconds. */
export const hours = (count: number): number => minutes(count * 60);
/** A number of days of 24 hours, in milliseconds. */
export const days = (count: number): number => hours(count * 24);

/** The methods that timers can call, each with its place in the declaration and its arguments. */
export type TimerMethods = Map<unknown, { place: number; parameters: { name: string; check: Check }[] }>;

/** An undefined argument is left out, so that it does not arrive as `null`. */
function encodeArgument(check: Check, value: unknown, name: string): string | undefined {
  const json = encode(check, value, `the argument ${name}`);
  return value === undefined ? undefined : json;
}

function timerName(name: string): string {
  if (!name.isWellFormed()) throw new TypeError(`a timer's name needs ${WHOLE_CHARACTERS}`);
  return name;
}

class NamedTimer implements Timer {
  constructor(
    private readonly name: string,
    private readonly methods: TimerMethods,
  ) {}

  after(delayMs: number, method: unknown, ...values: unknown[]): void {
    this.set(Date.now() + delayMs, method, values);
  }

  at(time: Date, method: unknown, ...values: unknown[]): void {
    this.set(time.getTime(), method, values);
  }

  cancel(): boolean {
    requireCommand("cancel a timer");
    return host.cancelTimer(this.name);
  }

  private set(timeMs: number, method: unknown, values: unknown[]): void {
    requireCommand("set a timer");
    requireAlive();
    const found = this.methods.get(method);
    if (!found)
      throw new TypeError("a timer calls a command of its object: write `this.method` in the call of `after` or `at`");
    if (!Number.isFinite(timeMs)) throw new RangeError(`the time of the timer is ${String(timeMs)}`);
    const encoded = found.parameters.map(({ name, check }, place) => encodeArgument(check, values[place], name));
    host.setTimer(this.name, Math.max(timeMs, 0), found.place, encoded);
  }
}

function refusing(name: string): [string, PropertyDescriptor] {
  const value = (): never => {
    throw new TypeError(`a package cannot use \`cx.${name}\` unless the plugin's own source does`);
  };
  return [name, { value, writable: true, configurable: true }];
}

/** They stand in for the parts of the library that the bundle lacks, since the builder does not see into packages. */
export const UNUSED_MEMBERS = Object.fromEntries(["to", "keyspace", "http", "requireUser"].map(refusing));

/** The one context of all calls, without its messages, users and runs. */
export function context(
  methods: TimerMethods,
  event: Check | undefined,
  hasCaller: boolean,
  onDelete: () => void,
): Omit<Cx<unknown>, keyof (Messaging & Identity & RunReading & RunControl)> {
  return {
    get key() {
      requireCall("cx.key");
      return host.key();
    },
    get caller() {
      requireCall("cx.caller");
      if (!hasCaller) throw new TypeError("the plugin gets no callers unless its own source has `cx.caller`");
      return host.caller();
    },
    get config() {
      requireCall("cx.config");
      return host.config();
    },
    due(timer) {
      requireCall("cx.due");
      const timeMs = host.due(timerName(timer));
      return timeMs === undefined ? undefined : new Date(timeMs);
    },
    timer: (name) => new NamedTimer(timerName(name), methods),
    emit(value) {
      requireCommand("emit an event");
      if (!event) throw new TypeError("the object has no events: name their type, as in `cx: Cx<Change>`");
      host.emit(encode(event, value, "the event"));
    },
    delete() {
      requireCommand("delete its object");
      onDelete();
      host.deleteObject();
    },
  };
}
