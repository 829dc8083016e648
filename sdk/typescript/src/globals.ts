/** The globals of `ambient.d.ts`. This runs before the author's modules. The engine gives `Date` its time. */

import { explain, text } from "./explain.js";
import { host, requireCall } from "./host.js";
import { NO_LOCALES, REFUSED_GLOBALS } from "./remedies.js";

const [ERROR, WARN, INFO, DEBUG] = [0, 1, 2, 3];
/** Enough to reach the author's code from the depths of a package. */
const TRACED_FRAMES = 40;

function logger(level: number): (...values: unknown[]) => void {
  return (...values) => {
    host.log(level, values.map(text).join(" ").toWellFormed());
  };
}

const crypto = {
  randomUUID(): string {
    requireCall("crypto.randomUUID()");
    return host.uuid();
  },
  getRandomValues<T extends ArrayBufferView>(array: T): T {
    requireCall("crypto.getRandomValues()");
    const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
    for (let place = 0; place < bytes.length; place++) bytes[place] = host.random() * 256;
    return array;
  },
};

// `escape` and `unescape` are the language's only way between text and UTF-8.
class TextEncoder {
  encode(input = ""): Uint8Array {
    return Uint8Array.from(unescape(encodeURIComponent(input.toWellFormed())), (byte) => byte.charCodeAt(0));
  }
}

class TextDecoder {
  decode(input: ArrayBuffer | ArrayBufferView = new ArrayBuffer(0)): string {
    const bytes = ArrayBuffer.isView(input)
      ? new Uint8Array(input.buffer, input.byteOffset, input.byteLength)
      : new Uint8Array(input);
    return decodeURIComponent(escape(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")));
  }
}

const console = {
  error: logger(ERROR),
  warn: logger(WARN),
  log: logger(INFO),
  info: logger(INFO),
  debug: logger(DEBUG),
};
Object.assign(globalThis, { console, crypto, TextEncoder, TextDecoder, self: globalThis });
for (const [name, remedy] of Object.entries(REFUSED_GLOBALS)) {
  // Not an arrow function, so that `new` gets here too.
  Reflect.set(globalThis, name, function refused(): never {
    const error = new TypeError(`${name}: ${remedy}`);
    // A package may catch it, and give a wrong answer.
    host.log(WARN, explain(error));
    throw error;
  });
}
// The engine would ignore a locale and its options.
for (const { prototype } of [Number, BigInt, Date, String, Array]) {
  for (const name of Object.getOwnPropertyNames(prototype).filter((name) => /^(toL|l)ocale/.test(name))) {
    const plain = Reflect.get(prototype, name) as (...values: unknown[]) => unknown;
    Reflect.set(prototype, name, function withoutLocale(this: unknown, ...values: unknown[]): unknown {
      const locale = values.slice(name === "localeCompare" ? 1 : 0);
      if (locale.some((value) => value !== undefined)) throw new TypeError(`${name}: ${NO_LOCALES}`);
      return plain.apply(this, values);
    });
  }
}
Reflect.set(Error, "stackTraceLimit", TRACED_FRAMES);
Math.random = host.random.bind(host);
host.explain = explain;
Reflect.deleteProperty(globalThis, "__raftkv");
