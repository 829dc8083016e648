/** JSON whose 64-bit integers are not rounded. */

const { rawJSON } = JSON as { rawJSON?: (text: string) => unknown };

/** A large integer becomes an opaque value, which `JSON.stringify` writes with its original digits. */
export function parseExact(text: string): unknown {
  return JSON.parse(text, (_, value: unknown, context?: { source?: string }) => {
    if (typeof value !== "number" || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value;
    if (!rawJSON || !context?.source) throw new Error("this browser would round a 64-bit number: use a newer one");
    return rawJSON(context.source);
  });
}

/** A member of parsed JSON. Names come from users, and can be `constructor`. */
export function member<T>(record: Record<string, T> | undefined, name: string): T | undefined {
  return record && Object.hasOwn(record, name) ? record[name] : undefined;
}
