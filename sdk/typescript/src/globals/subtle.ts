/** The digests and the HMAC of the Web Cryptography API. */

import { type HashAlgorithm, digest, hmac } from "../hashes.js";
import { DOMException, bytesOf } from "./natives.js";

type Named = string | { name: string };
type Key = Awaited<ReturnType<typeof crypto.subtle.importKey>>;

const secrets = new WeakMap<Key, { hash: HashAlgorithm; bytes: Uint8Array; usages: string[] }>();

const nameOf = (algorithm: Named): string => (typeof algorithm === "string" ? algorithm : algorithm.name).toUpperCase();
/** An exception becomes a rejection. */
const promised = <T>(work: () => T): Promise<T> =>
  new Promise((resolve) => {
    resolve(work());
  });

function requireHmac(algorithm: Named): void {
  if (nameOf(algorithm) === "HMAC") return;
  throw new DOMException(`crypto.subtle has only HMAC keys: for ${nameOf(algorithm)}, use a package`, "NotSupportedError");
}

function importKey(format: string, data: unknown, algorithm: { name: string; hash: Named; length?: number }, usages: string[]): Key {
  requireHmac(algorithm);
  if (format !== "raw") throw new DOMException('importKey: pass the bytes of the key, as "raw"', "NotSupportedError");
  const [hash, bytes] = [nameOf(algorithm.hash) as HashAlgorithm, bytesOf(data, "importKey").slice()];
  // This refuses an unknown hash.
  digest(hash, "");
  if (usages.length === 0 || usages.some((usage) => usage !== "sign" && usage !== "verify"))
    throw new DOMException('importKey: the usages of an HMAC key are "sign" and "verify"', "SyntaxError");
  const length = bytes.length * 8;
  if (length === 0 || (algorithm.length ?? length) !== length)
    throw new DOMException("importKey: the key is empty, or `length` is not its number of bits", "DataError");
  const key: Key = { type: "secret", algorithm: { name: "HMAC", hash: { name: hash }, length }, usages: [...usages] };
  secrets.set(key, { hash, bytes, usages: [...usages] });
  return key;
}

function signature(usage: string, algorithm: Named, key: Key, data: unknown): Uint8Array<ArrayBuffer> {
  requireHmac(algorithm);
  const secret = secrets.get(key);
  if (!secret) throw new TypeError(`${usage}: the key must come from importKey`);
  if (!secret.usages.includes(usage)) throw new DOMException(`${usage}: the key lacks this usage`, "InvalidAccessError");
  return hmac(secret.hash, secret.bytes, bytesOf(data, usage));
}

/** The time that it takes does not depend on where the bytes differ. */
function areEqual(one: Uint8Array, other: Uint8Array): boolean {
  return one.length === other.length && one.reduce((found, byte, at) => found | (byte ^ (other[at] as number)), 0) === 0;
}

const subtle: typeof crypto.subtle = {
  digest: (algorithm, data) => promised(() => digest(nameOf(algorithm) as HashAlgorithm, bytesOf(data, "digest")).buffer),
  importKey: (format, data, algorithm, extractable, usages) =>
    promised(() => Object.assign(importKey(format, data, algorithm, usages), { extractable })),
  sign: (algorithm, key, data) => promised(() => signature("sign", algorithm, key, data).buffer),
  verify: (algorithm, key, given, data) =>
    promised(() => areEqual(signature("verify", algorithm, key, data), bytesOf(given, "verify"))),
};

Object.assign(crypto, { subtle });
