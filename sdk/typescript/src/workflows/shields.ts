/**
 * Knows which branches of a workflow are clean-up. Each call of an `async` function and each callback of a promise has
 * a *frame*, which begins as a copy of the current one. A `catch` or `finally` block has its own. The builder has a
 * function restore its frame wherever it resumes, so a shield covers what its block calls, and no other branch.
 *
 * Nothing here may delay a callback: stored runs depend on their order.
 */

import { running } from "../host.js";
import { keepShapes } from "../warm.js";
import { Restart } from "./errors.js";
import { type Shield, runs } from "./natives.js";
import { Wait } from "./waits.js";

export interface Frame {
  shield: Shield;
  /** Whether its code goes on after `wf.restart`, as a `finally` block and a handler do. */
  isKept: boolean;
  /** The shield that it does not have from its caller. */
  own: Shield;
  caller: Frame | undefined;
}

type Callback = (...values: unknown[]) => unknown;

/** That of a `catch` that may go on. It is no clean-up. */
const NOTED = 1;
export const ALL = 2;

// eslint-disable-next-line @typescript-eslint/unbound-method -- it is called with `call`
const { then } = Promise.prototype;

const OUTSIDE: Frame = { shield: 0, isKept: false, own: 0, caller: undefined };

export const branches = {
  current: OUTSIDE,
  /** The running blocks that a restart waits for. */
  cleaning: 0,
  isRestarting: false,
};

/** What the running callback of `catch` or `finally` has begun. `isOver`: it is a `catch` that a restart has ended. */
let begun: { frames: Frame[]; steps: [step: number, frame: Frame][]; isOver: boolean } | undefined;

/** A copy of the current frame. */
export function branch(): Frame {
  const caller = branches.current;
  const frame: Frame = { shield: caller.shield, isKept: caller.isKept, own: 0, caller };
  begun?.frames.push(frame);
  return frame;
}

/** Makes the frame of a workflow's function, or of a handler, the current one. */
export function beginAlone(shield: Shield, isKept: boolean): void {
  branches.current = { shield, isKept, own: 0, caller: undefined };
}

/** Tells the SDK of a new step's shield. False if it is stopped, since the run is restarting. */
export function admit(step: number): boolean {
  const { current, isRestarting } = branches;
  if (current.shield > 0) runs.shield(step, current.shield);
  begun?.steps.push([step, current]);
  if (!isRestarting || current.isKept) return true;
  runs.cancelStep(step);
  return false;
}

/** Changes the current frame, and those that wait for it. */
export function changeCallers(change: Partial<Frame>): void {
  for (let frame: Frame | undefined = branches.current; frame; frame = frame.caller) Object.assign(frame, change);
}

function inherit(frame: Frame): Frame {
  const { own, caller = OUTSIDE } = frame;
  frame.shield = own > caller.shield ? own : caller.shield;
  frame.isKept = own === ALL || caller.isKept;
  return frame;
}

function enter(own: Shield): Frame {
  const frame = branch();
  frame.own = own;
  if (own === ALL) branches.cleaning++;
  return (branches.current = inherit(frame));
}

/** For `wf.shield`. A restart is no failure, so it begins no compensation. */
export function enterShield(): Frame {
  if (begun?.isOver) throw new Restart();
  return enter(ALL);
}

export function leave({ own, caller = OUTSIDE }: Frame): void {
  if (own === ALL) branches.cleaning--;
  branches.current = caller;
}

/** Before an `await`, which may return to the caller of the function with this frame. */
export function away(frame: Frame, awaited: unknown): unknown {
  if (branches.current.shield === ALL && awaited instanceof Wait) awaited.shield();
  branches.current = frame.caller ?? OUTSIDE;
  return awaited;
}

/** Where a package resumes, or a `finally` begins. */
function at(frame: Frame, value?: unknown): unknown {
  branches.current = frame;
  return value;
}

/** Where the author's code resumes, or its `catch` begins. */
function on(frame: Frame, value?: unknown): unknown {
  branches.current = frame;
  if (branches.isRestarting && !frame.isKept) throw new Restart();
  return value;
}

/** The same callback, shielded until its promise has settled. One that gives no promise is no clean-up. */
function shielded(callback: unknown, shield: Shield, isFinally = false): unknown {
  if (!running.isWorkflow || typeof callback !== "function") return callback;
  return (...values: unknown[]) => {
    const outer = begun;
    const isOver = !isFinally && branches.isRestarting && !branches.current.isKept;
    const { frames, steps }: NonNullable<typeof begun> = (begun = { frames: [], steps: [], isOver });
    const frame = enter(isOver ? NOTED : shield);
    let result: unknown;
    try {
      return (result = (callback as Callback)(...values));
    } finally {
      begun = outer;
      const end = (): void => leave(frame);
      if (result instanceof Promise) void then.call(result, end, end);
      else {
        // A limiter's callback begins the next piece of work.
        end();
        frame.own = 0;
        frames.forEach(inherit);
        for (const [step, owner] of steps) runs.shield(step, owner.shield);
      }
    }
  };
}

function within(frame: Frame, callback: unknown): unknown {
  if (typeof callback !== "function") return callback;
  return (value: unknown) => {
    branches.current = frame;
    return (callback as Callback)(value);
  };
}

/** The arguments of a `restart`, which the workflow's own evaluates when it takes its state. */
export class Later {
  static receiver: unknown;

  constructor(readonly values: () => unknown[]) {}
}

// The engine's functions have left that global by now.
const value = {
  begin: () => (branches.current = branch()),
  enter: () => enter(ALL),
  enterCatch: () => enter(NOTED),
  leave,
  away,
  at,
  on,
  catching: (callback: unknown) => shielded(callback, NOTED),
  undoing: (callback: unknown) => shielded(callback, ALL),
  later: (receiver: unknown, values: () => unknown[]) => (receiver === Later.receiver ? [new Later(values)] : values()),
};
Object.defineProperty(globalThis, "__raftkv", { value });

Reflect.set(Promise.prototype, "then", function (this: Promise<unknown>, onValue: never, onError: never) {
  if (!running.isWorkflow) return then.call(this, onValue, onError);
  const frame = branch();
  return then.call(this, within(frame, onValue) as never, within(frame, onError) as never);
});

for (const name of ["catch", "finally"]) {
  const original = Reflect.get(Promise.prototype, name) as (this: unknown, callback: unknown) => unknown;
  Reflect.set(Promise.prototype, name, function (this: unknown, callback: unknown) {
    return original.call(this, name === "finally" ? shielded(callback, ALL, true) : shielded(callback, NOTED));
  });
}

const enqueue = Reflect.get(globalThis, "queueMicrotask") as Callback;
Reflect.set(globalThis, "queueMicrotask", (callback: unknown) =>
  enqueue(running.isWorkflow ? within(branch(), callback) : callback),
);

keepShapes(Object.prototype, Object.keys(OUTSIDE));
