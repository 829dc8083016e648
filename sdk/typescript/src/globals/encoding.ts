/** `TextEncoder` and `TextDecoder` of the WHATWG Encoding Standard. */

import { bytesOf, expose, natives, wellFormed } from "./natives.js";

/** The labels of each encoding, its name first. */
const LABELS = [
  "utf-8 utf8 unicode-1-1-utf-8 unicode11utf8 unicode20utf8 x-unicode20utf8",
  "utf-16le utf-16 ucs-2 unicode unicodefeff csunicode iso-10646-ucs-2",
  "utf-16be unicodefffe",
  "windows-1252 latin1 l1 ascii us-ascii ansi_x3.4-1968 cp1252 x-cp1252 cp819 ibm819 csisolatin1 iso-8859-1 " +
    "iso8859-1 iso88591 iso_8859-1 iso_8859-1:1987 iso-ir-100",
];

function encodingOf(label: string): string {
  const wanted = label.trim().toLowerCase();
  for (const line of LABELS) {
    const labels = line.split(" ");
    if (labels.includes(wanted)) return labels[0] as string;
  }
  throw new RangeError(`TextDecoder: a plugin has UTF-8, UTF-16 and Latin-1: decode "${label}" with a package`);
}

class Encoder {
  readonly encoding = "utf-8";

  encode(input = ""): Uint8Array {
    return natives.encode(wellFormed(input));
  }

  encodeInto(input: string, target: Uint8Array): { read: number; written: number } {
    if (!(target instanceof Uint8Array)) throw new TypeError("encodeInto: the target must be a Uint8Array");
    // A code unit takes at least one byte, so no more of them can fit.
    const text = wellFormed(String(input).slice(0, target.length));
    const bytes = natives.encode(text);
    const [fitting, cut] =
      bytes.length <= target.length ? [text, 0] : natives.decode("utf-8", bytes.subarray(0, target.length));
    const written = Math.min(bytes.length, target.length) - cut;
    target.set(bytes.subarray(0, written));
    return { read: fitting.length, written };
  }
}

class Decoder {
  readonly encoding: string;
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  /** The first bytes of a character that the stream's next part completes. */
  #pending: Uint8Array | undefined;
  #hasBegun = false;

  constructor(label = "utf-8", options?: { fatal?: boolean; ignoreBOM?: boolean }) {
    this.encoding = label === "utf-8" ? label : encodingOf(String(label));
    this.fatal = Boolean(options?.fatal);
    this.ignoreBOM = Boolean(options?.ignoreBOM);
  }

  decode(input: unknown = new Uint8Array(), options?: { stream?: boolean }): string {
    let bytes = bytesOf(input, "TextDecoder");
    if (this.#pending) {
      const joined = new Uint8Array(this.#pending.length + bytes.length);
      joined.set(this.#pending);
      joined.set(bytes, this.#pending.length);
      bytes = joined;
    }
    const [text, pending, isValid] = natives.decode(this.encoding, bytes);
    const isStream = Boolean(options?.stream);
    const isCut = pending > 0 && !isStream;
    const hasMark = !this.#hasBegun && !this.ignoreBOM && text[0] === "\uFEFF";
    this.#pending = isStream && pending > 0 ? bytes.slice(-pending) : undefined;
    this.#hasBegun = isStream && (this.#hasBegun || text !== "");
    if (this.fatal && (isCut || !isValid)) throw new TypeError(`TextDecoder: the data is not valid ${this.encoding}`);
    return (hasMark ? text.slice(1) : text) + (isCut ? "\uFFFD" : "");
  }
}

expose({ TextEncoder: Encoder, TextDecoder: Decoder });
