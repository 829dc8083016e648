import { type Cx, type HashAlgorithm, type Int, digest, hmac } from "raftkv-plugin";

const hex = (bytes: Uint8Array): string => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
/** A view that does not begin at the start of its buffer. */
const view = (text: string): Uint8Array<ArrayBuffer> => new TextEncoder().encode(`.${text}`).slice().subarray(1);

export default class Hasher {
  private found: string[] = [];

  direct(algorithm: string, key: string, text: string): string[] {
    const name = algorithm as HashAlgorithm;
    return [digest(name, text), hmac(name, view(key), view(text))].map(hex);
  }

  zeros(count: Int): string {
    return hex(digest("SHA-256", new ArrayBuffer(count)));
  }

  /** The callbacks of promises run before the fields are stored. */
  standard(_cx: Cx, hash: string, secret: string, text: string): void {
    const { subtle } = crypto;
    const shown = (buffer: ArrayBuffer): string => hex(new Uint8Array(buffer));
    void subtle
      .importKey("raw", view(secret), { name: "HMAC", hash }, false, ["sign", "verify"])
      .then((key) =>
        subtle.sign("HMAC", key, view(text)).then((signature) =>
          Promise.all([
            subtle.digest({ name: hash.toLowerCase() }, view(text)).then(shown),
            shown(signature),
            subtle.verify("HMAC", key, signature, view(text)).then(String),
            subtle.verify("HMAC", key, signature, view(`${text}.`)).then(String),
            subtle.verify("HMAC", key, signature.slice(0, 8), view(text)).then(String),
          ]),
        ),
      )
      .then(
        (found) => (this.found = found),
        (error: unknown) => (this.found = [(error as Error).name]),
      );
  }

  last(): string[] {
    return this.found;
  }
}
