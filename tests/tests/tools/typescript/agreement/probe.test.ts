import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { hours, minutes, seconds } from "raftkv-plugin";
import { type CallError, type HttpMock, type Transaction, testObjects } from "raftkv-plugin/testing";

import type { default as Probe, Terms } from "../src/index.js";

/** `Case` in `tests/fixtures/calls.rs`. */
interface Case {
  name: string;
  how: string;
  terms: Terms;
  answers: { status: number; headers?: Record<string, string>; size?: number; padding?: number; delay?: number }[];
  error?: string;
  notes: string[];
  requests?: number;
  path?: string;
}

const open = () => testObjects<Probe>("probe.wasm");

for (const [place, one] of (JSON.parse(readFileSync("calls.json", "utf8")) as Case[]).entries())
  test(one.name, async () => {
    const [probes, paths] = [await open(), [] as string[]];
    const mock: HttpMock = (request) => {
      const path = request.path.slice(`/${place}`.length);
      const turn = one.how === "both" ? Number(path.slice(1)) : paths.length;
      const { status, headers, size = 0, padding, delay = 0 } = one.answers[Math.min(turn, one.answers.length - 1)];
      paths.push(path);
      const long = padding === undefined ? {} : { "x-padding": "x".repeat(padding) };
      return { status, headers: Object.assign({}, headers, long), body: "x".repeat(size), delay };
    };
    probes.onHttp("api", mock);
    probes.onHttp("trusted", mock, { trust503: true, retryStatuses: [423] });
    probes.onHttp("hasty", mock, { timeout: seconds(2) });
    const probe = probes.at(String(place));
    const error = await probe.begin(one.how, one.terms).catch((error: CallError) => error.code);
    await probes.runFor(minutes(1));
    assert.deepEqual(
      [error, await probe.noted(), paths.length, paths[0]],
      [one.error ?? null, one.notes, one.requests ?? paths.length, one.path ?? paths[0]],
    );
  });

test("a response in gzip is decoded", async () => {
  const probes = await open();
  const body = new Uint8Array(gzipSync("x".repeat(500)));
  probes.onHttp("api", () => ({ status: 200, headers: { "content-encoding": "gzip" }, body }));
  await probes.at("a").begin("request", {});
  await probes.deliver();
  assert.deepEqual(await probes.at("a").noted(), ["done 200 500"]);
});

test("time limits count from the first attempt", async () => {
  const probes = await open();
  await probes.at("a").begin("request", {});
  await probes.runFor(hours(25));
  probes.onHttp("api", () => ({ status: 429, headers: { "retry-after": "3600" } }));
  await probes.runFor(hours(24) - 1);
  assert.deepEqual(await probes.at("a").noted(), []);
  await probes.runFor(1);
  assert.deepEqual(await probes.at("a").noted(), ["unknown 429 0"]);
});

test("a test chooses the order of answers, but for one pair of keys", async () => {
  const probes = await open();
  for (const [key, text] of ["x1", "x2", "y3"]) await probes.at("a").tell(key, text);
  await probes.runFor(minutes(1), { deliver: false });
  await probes.deliverOnly((message) => message.arguments?.["text"] !== "1");
  assert.deepEqual(await probes.at("a").noted(), ["3"]);
  await probes.deliver();
  assert.deepEqual(await probes.at("a").noted(), ["3", "1", "2"]);
});

test("only waiting messages count against an outbox", async () => {
  const probes = await open();
  const request = (tx: Transaction, how: string, endpoint: string) =>
    tx.object(probes, "a").begin(how, { endpoint });
  for (let number = 0; number < 17; number++) {
    const undone = probes.transact((tx) => [request(tx, "request", `undone${number}`), request(tx, "many", "")]);
    await assert.rejects(undone, { code: "outbox_full", call: 1 });
    probes.onHttp(`done${number}`, () => ({ status: 200 }));
    await probes.at("a").begin("request", { endpoint: `done${number}` });
    await probes.deliver();
  }
  assert.equal((await probes.at("a").noted()).length, 17);
});
