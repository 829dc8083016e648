/** The globals of a plugin, besides those of the language. */

// eslint-disable-next-line @typescript-eslint/triple-slash-reference -- an import would make this a module
/// <reference path="web.d.ts" />

/** Writes to the plugin's log. */
declare const console: Record<
  | "error"
  | "warn"
  | "log"
  | "info"
  | "debug"
  | "assert"
  | "trace"
  | "dir"
  | "dirxml"
  | "table"
  | "clear"
  | `count${"" | "Reset"}`
  | `group${"" | "Collapsed" | "End"}`
  | `time${"" | "Log" | "End"}`,
  (...values: unknown[]) => void
>;

/** Random values from the log's entropy. A query always gets the same ones. */
declare const crypto: {
  randomUUID(): string;
  getRandomValues<T extends ArrayBufferView>(array: T): T;
  /** For workflows and packages. A method cannot wait, so it uses `digest` and `hmac` of "raftkv-plugin". */
  readonly subtle: {
    digest(algorithm: string | { name: string }, data: ArrayBuffer | ArrayBufferView): Promise<ArrayBuffer>;
    importKey(
      format: "raw",
      key: ArrayBuffer | ArrayBufferView,
      algorithm: { name: "HMAC"; hash: string | { name: string }; length?: number },
      extractable: boolean,
      usages: ("sign" | "verify")[],
    ): Promise<RaftKvHmacKey>;
    sign(algorithm: "HMAC" | { name: "HMAC" }, key: RaftKvHmacKey, data: ArrayBuffer | ArrayBufferView): Promise<ArrayBuffer>;
    verify(
      algorithm: "HMAC" | { name: "HMAC" },
      key: RaftKvHmacKey,
      signature: ArrayBuffer | ArrayBufferView,
      data: ArrayBuffer | ArrayBufferView,
    ): Promise<boolean>;
  };
};

interface RaftKvHmacKey {
  readonly type: "secret";
  readonly algorithm: { name: "HMAC"; hash: { name: string }; length: number };
  readonly usages: string[];
}

declare class TextEncoder {
  readonly encoding: string;
  encode(input?: string): Uint8Array;
  encodeInto(input: string, target: Uint8Array): { read: number; written: number };
}

/** Reads UTF-8, UTF-16 and Latin-1 (windows-1252). */
declare class TextDecoder {
  constructor(label?: string, options?: { fatal?: boolean; ignoreBOM?: boolean });
  readonly encoding: string;
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  decode(input?: ArrayBuffer | ArrayBufferView, options?: { stream?: boolean }): string;
}

declare function atob(base64: string): string;
declare function btoa(bytes: string): string;
