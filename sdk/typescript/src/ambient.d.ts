/** The globals of a plugin, besides those of the language. */

/** Writes to the plugin's log. */
declare const console: Record<"error" | "warn" | "log" | "info" | "debug", (...values: unknown[]) => void>;

/** Random values from the log's entropy. A query always gets the same ones. */
declare const crypto: {
  randomUUID(): string;
  getRandomValues<T extends ArrayBufferView>(array: T): T;
};

declare class TextEncoder {
  encode(input?: string): Uint8Array;
}

/** Reads UTF-8, and throws on other bytes. */
declare class TextDecoder {
  decode(input?: ArrayBuffer | ArrayBufferView): string;
}

declare function atob(base64: string): string;
declare function btoa(bytes: string): string;
