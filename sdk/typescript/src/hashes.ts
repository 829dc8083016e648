/** Hashes that the engine computes natively. They return at once, so a method can use them. */

import { DOMException, bytesOf, natives, wellFormed } from "./globals/natives.js";

export type HashAlgorithm = "SHA-1" | "SHA-256" | "SHA-384" | "SHA-512";
/** A string stands for its UTF-8. */
export type Hashed = string | ArrayBuffer | ArrayBufferView;

/** The hash of some data, as in `digest("SHA-256", text)`. */
export function digest(algorithm: HashAlgorithm, data: Hashed): Uint8Array<ArrayBuffer> {
  return hash(algorithm, encoded(data, "digest"), undefined);
}

/** The HMAC of some data, as in `hmac("SHA-256", secret, text)`. */
export function hmac(algorithm: HashAlgorithm, key: Hashed, data: Hashed): Uint8Array<ArrayBuffer> {
  return hash(algorithm, encoded(data, "hmac"), encoded(key, "hmac"));
}

function encoded(data: Hashed, caller: string): Uint8Array {
  return typeof data === "string" ? natives.encode(wellFormed(data)) : bytesOf(data, caller);
}

function hash(algorithm: string, data: Uint8Array, key: Uint8Array | undefined): Uint8Array<ArrayBuffer> {
  const result = natives.hash(wellFormed(algorithm), data, key);
  if (result) return result;
  const message = `a plugin has SHA-1, SHA-256, SHA-384 and SHA-512: for "${algorithm}", use a package such as @noble/hashes`;
  throw new DOMException(message, "NotSupportedError");
}
