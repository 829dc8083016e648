import { doesNotMatch, equal, ok, rejects, throws } from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import net from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { after, before, test } from "node:test";
import { createServer } from "node:tls";
import { inspect } from "node:util";
import { AccessError, Client, InvalidArgumentError } from "raftkv";
import { Cluster, connect, listen, take } from "./support.js";

const cluster = new Cluster();
const pem = (name) => readFileSync(join(cluster.folder, "certs", name));
const shown = (value) => inspect(value, { depth: null, showHidden: true });
let token, ca;

before(async () => {
  for (const kind of ["init", "client billing", "node node0", "node node1", "node node2"])
    await cluster.cli(`certs ${kind}`);
  ca = pem("ca.crt");
  token = await cluster.cli("user add shop --write orders/ --auth-file users.toml");
  await cluster.cli("user add billing --certificate billing --write invoices/ --auth-file users.toml");
  await cluster.start((id) => {
    const [cert, key] = [`certs/${id}.crt`, `certs/${id}.key`];
    writeFileSync(
      join(cluster.folder, `${id}.toml`),
      `[peers]\nca = 'certs/ca.crt'\ncert = '${cert}'\nkey = '${key}'\n`,
    );
    return `--config ${id}.toml --tls-cert ${cert} --tls-key ${key} --tls-client-ca certs/ca.crt --auth-file users.toml`.split(
      " ",
    );
  });
});

after(() => cluster.stop());

test("a token grants its user's roles, and is never shown", async (t) => {
  const client = connect(t, cluster.endpoints, { token, tls: { ca } });
  const watch = await client.watch({ prefix: "orders/" });
  equal(await client.put("orders/1", "tea"), (await take(watch, 1))[0].version);
  const error = await client.get("invoices/1").catch((error) => error);
  equal(error.code, "permission_denied");
  ok(!shown([client, watch, error]).includes(token.trim()));
});

test("a certificate names its user", async (t) => {
  const tls = { ca, cert: pem("billing.crt"), key: pem("billing.key") };
  equal(await connect(t, cluster.endpoints, { tls }).increment("invoices/next"), 1n);
});

test("a wrong token, an untrusted node and plain text are refused", async (t) => {
  await rejects(connect(t, cluster.endpoints, { token: "wrong", tls: { ca } }).get("k"), AccessError);
  await rejects(connect(t, cluster.endpoints, { token, tls: {} }).put("k", ""), { code: "tls_failed" });
  await rejects(connect(t, cluster.endpoints).get("k"), { code: "tls_required" });
});

test("a watch outlasts a portal's certificate", async (t) => {
  const portal = createServer({ cert: pem("billing.crt"), key: pem("billing.key") });
  let isCaptive = false;
  const open = [];
  const front = net.createServer((socket) => {
    open.push(socket);
    if (isCaptive) portal.emit("connection", socket);
    else pipeline(socket, net.connect(cluster.endpoints[0].split(":")[1], "127.0.0.1"), socket, () => {});
  });
  t.after(() => front.close());
  const onRetry = ({ code }) => (isCaptive &&= code !== "tls_failed");
  const watch = await connect(t, await listen(front), { token, tls: { ca }, onRetry }).watch({ key: "orders/2" });
  isCaptive = true;
  open.forEach((socket) => socket.destroy());
  const version = await connect(t, cluster.endpoints, { token, tls: { ca } }).put("orders/2", "tea");
  equal((await take(watch, 1))[0].version, version);
  ok(!isCaptive);
});

test("bad settings are refused without quoting them", () => {
  const [endpoint] = cluster.endpoints;
  const settings = [
    [`https://ann:secret@${endpoint}`],
    [`http://${endpoint}`, { tls: { ca } }],
    [endpoint, { token: "secret\nsecret" }],
    [endpoint, { tls: { ca: "certs/ca.crt" } }],
    [endpoint, { tls: { cert: pem("billing.crt"), key: "secret" } }],
  ];
  for (const given of settings) {
    throws(
      () => new Client(...given),
      (error) => {
        doesNotMatch(error.message, /secret/);
        return error instanceof InvalidArgumentError;
      },
    );
  }
});
