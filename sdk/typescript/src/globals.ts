/**
 * The globals that every plugin has; the builder adds others where they are named. This runs before the author's
 * modules. The engine gives `Date` its time.
 */

import { explain } from "./explain.js";
import { frames } from "./frames.js";
import { warn } from "./globals/console.js";
import "./globals/encoding.js";
import { DOMException, natives } from "./globals/natives.js";
import { host, requireCall, running } from "./host.js";
import { REFUSED_GLOBALS } from "./remedies.js";

/** The limit of the Web Cryptography API. */
const MAX_RANDOM_BYTES = 65_536;
/** Enough to reach the author's code from the depths of a package. */
const TRACED_FRAMES = 40;

const crypto = {
  randomUUID(): string {
    if (!running.isWorkflow) requireCall("crypto.randomUUID()");
    return host.uuid();
  },
  getRandomValues<T extends ArrayBufferView>(array: T): T {
    if (!running.isWorkflow) requireCall("crypto.getRandomValues()");
    if (!ArrayBuffer.isView(array) || !/int/i.test(String(Reflect.get(array, Symbol.toStringTag))))
      throw new DOMException("getRandomValues: pass an array of integers, such as a Uint8Array", "TypeMismatchError");
    if (array.byteLength > MAX_RANDOM_BYTES)
      throw new DOMException("getRandomValues: fill at most 65,536 bytes at a time", "QuotaExceededError");
    new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(natives.randomBytes(array.byteLength));
    return array;
  },
};

Object.assign(globalThis, { crypto, self: globalThis });
for (const [name, remedy] of Object.entries(REFUSED_GLOBALS)) {
  // Not an arrow function, so that `new` gets here too.
  Reflect.set(globalThis, name, function refused(): never {
    const error = new TypeError(`${name}: ${remedy}`);
    // A package may catch it, and give a wrong answer.
    warn(explain(error));
    throw error;
  });
}
Reflect.set(Error, "stackTraceLimit", TRACED_FRAMES);
Math.random = host.random.bind(host);
host.explain = explain;
host.frames = frames;
Reflect.deleteProperty(globalThis, "__raftkv");
