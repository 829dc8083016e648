/**
 * The TypeScript load of the scenario `clients`. `client/typescript/check.sh load` builds it.
 *
 * Usage: load.mjs HOST:PORT raftkv|plain get|put|object CALLERS SECONDS [KEYSPACE]
 *
 * Each caller has its own key or counter, and checks every answer. `plain` is `node:http` without a client library.
 */

import { ok } from "node:assert/strict";
import { randomUUID } from "node:crypto";
import * as http from "node:http";
import { Client } from "raftkv";

interface Store {
  get(key: string): Promise<Buffer | undefined>;
  put(key: string): Promise<bigint>;
  add(key: string): Promise<unknown>;
}

const VALUE = Buffer.alloc(100, "x");
const [endpoint = "", kind, work, callers, seconds, keyspace = "counters"] = process.argv.slice(2);

function library(): Store {
  const client = new Client(endpoint);
  const counters = client.objects(keyspace);
  return {
    get: async (key) => (await client.get(key))?.value,
    put: (key) => client.put(key, VALUE),
    add: (key) => counters.call(key, "add", { amount: 1 }),
  };
}

function plain(): Store {
  const [host, port] = endpoint.split(":");
  const agent = new http.Agent({ keepAlive: true });
  const send = (method: string, path: string, body?: Buffer | string) =>
    new Promise<Buffer>((resolve, reject) => {
      const request = http.request({ host, port, agent, method, path }, (response) => {
        const chunks: Buffer[] = [];
        response.on("data", (chunk: Buffer) => chunks.push(chunk)).on("error", reject);
        response.on("end", () => {
          if (response.statusCode === 200) resolve(Buffer.concat(chunks));
          else reject(new Error(String(Buffer.concat(chunks))));
        });
      });
      request.on("error", reject).end(body);
    });
  const json = <T>(body: Buffer) => JSON.parse(String(body)) as T;
  return {
    get: (key) => send("GET", `/kv/${key}`),
    put: async (key) => BigInt(json<{ version: string }>(await send("PUT", `/kv/${key}`, VALUE)).version),
    add: async (key) => json(await send("POST", `/ks/${keyspace}/objects/${key}/add`, JSON.stringify({ amount: 1 }))),
  };
}

/** The function makes one call, and returns whether its answer is right. */
async function callerOf(store: Store): Promise<() => Promise<boolean | undefined>> {
  const key = randomUUID();
  let sum = 0;
  if (work === "object") return async () => (await store.add(key)) === ++sum;
  let version = await store.put(key);
  if (work === "put") return async () => version < (version = await store.put(key));
  ok(work === "get", "the work must be get, put or object");
  return async () => (await store.get(key))?.equals(VALUE);
}

ok(kind === "raftkv" || kind === "plain", "the client must be raftkv or plain");
const store = kind === "plain" ? plain() : library();
const all = await Promise.all(Array.from({ length: Number(callers) }, () => callerOf(store)));

async function measure(mostSeconds: number, mostCalls = Infinity) {
  const [start, cpu] = [performance.now(), process.cpuUsage()];
  const end = start + mostSeconds * 1000;
  let calls = 0;
  const running = all.map(async (call) => {
    for (; performance.now() < end && calls < mostCalls; calls++) ok(await call(), "an answer is wrong");
  });
  await Promise.all(running);
  const { user, system } = process.cpuUsage(cpu);
  return { calls, seconds: (performance.now() - start) / 1000, cpu_seconds: (user + system) / 1e6 };
}

// V8 optimises the code during its first few thousand calls.
await measure(5 * Number(seconds), 8000);
console.log(JSON.stringify(await measure(Number(seconds))));
