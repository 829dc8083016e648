/** Runs the commands of the relay table (`tests/clients/relay`), one from each line of stdin. */

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Client, OutcomeUnknownError, RaftKVError } from "raftkv";

const value = (size) => Buffer.alloc(Number(size), "x");
let db, write, lock, watch;

const commands = {
  connect(endpoints, timeout, ...files) {
    const [ca, cert, key] = files.map((file) => readFileSync(file));
    db = new Client(endpoints, { timeoutMs: timeout * 1000, tls: ca && { ca, cert, key } });
  },
  get: async (key) => (await db.get(key))?.value.length ?? 0,
  scan: async (key) => (await db.scan(key).next()).value.value.length,
  increment: (key) => db.increment(key),
  put: async (key, size) => void (await db.put(key, value(size))),
  atomic: async (key, size) => void (await db.atomic({ operations: [{ op: "put", key, value: value(size) }] })),
  burst: async (key) => void (await Promise.all(Array.from({ length: 20 }, () => db.get(key)))),
  begin(key, size) {
    write = new AbortController();
    db.put(key, value(size), { signal: write.signal }).catch(() => undefined);
  },
  replace(key, size) {
    write.abort();
    return commands.put(key, size);
  },
  lock: async (name, ttl) => void (lock = await db.keyspace("locks").lock(name, { ttlMs: ttl * 1000 })),
  held: () => lock.held,
  watch: async (key) => void (watch = await db.watch({ key }, { progressMs: 500 })),
  next: async () => (await watch.next()).value[0].value.length,
};

for await (const line of createInterface(process.stdin)) {
  const [name, ...words] = line.split(" ");
  try {
    console.log(`= ${(await commands[name](...words)) ?? "ok"}`);
  } catch (error) {
    if (!(error instanceof RaftKVError)) throw error;
    console.log(`= ${error instanceof OutcomeUnknownError ? "unknown" : "refused"}: ${error.message}`);
  }
}
db.close();
