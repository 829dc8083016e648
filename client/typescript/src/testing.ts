/** A throwaway node for tests: the real program, on a free port and in a temporary folder. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, statSync } from "node:fs";
import { get } from "node:http";
import { createRequire } from "node:module";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { delimiter, resolve } from "node:path";
import type { Readable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { checkFields, whole } from "./checks.js";
import { Client } from "./client.js";
import { RaftKVError, invalid } from "./errors.js";

const LOG_LENGTH = 65_536;
// Runs the node until it exits, or until stdin ends, and then removes the folder $0.
// The kernel closes stdin however the test's process dies. The shell leads its own process group.
const SUPERVISOR = `
trap : HUP INT TERM
exec 3<&0
"$@" 2>&1 3<&- & node=$!
{ read -r _ <&3; kill -s KILL $node; } &
wait $node; code=$?
trap '' TERM; kill -s TERM -- -$$; wait
command -p rm -rf -- "$0"
exit $code
`;

/** A throwaway node did not start, or a plugin was not deployed. */
export class NodeError extends RaftKVError {
  constructor(message: string) {
    super("node_error", message);
  }
}

export interface NodeOptions {
  /** Further arguments of `raft-kv`. */
  flags?: readonly string[];
  /** The folder of the programs. By default they come from the package `raft-kv-linux-CPU`, or else the PATH. */
  programs?: string;
  /** How long to wait until the node is ready: 60 s by default. */
  timeoutMs?: number;
}

/** A running node. It ends with this process at the latest, and does not keep that alive. */
export interface TestNode {
  /** Its address, as `127.0.0.1:PORT`. */
  readonly endpoint: string;
  /** A client of the keyspace `default`, which `stop` closes. */
  readonly client: Client;
  /** Runs `raft-kv-plugin deploy`, without a canary, on a project's folder or a module. */
  deploy(source: string, ...flags: string[]): Promise<void>;
  /** The last 65,536 characters of the node's log, with the lines of its plugins. */
  log(): string;
  /** Ends the node and deletes its data. */
  stop(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

/** Starts an empty node, and waits until it is ready. */
export async function startNode(options: NodeOptions = {}): Promise<TestNode> {
  checkFields("options", options, ["flags", "programs", "timeoutMs"]);
  const { flags = [], programs, timeoutMs = 60_000 } = options;
  if (!Array.isArray(options.flags ?? [])) throw invalid("flags must be an array of strings");
  whole("timeoutMs", timeoutMs, 1, 3_600_000);
  const node = await supervise(find("raft-kv", programs), flags);
  const endpoint = await waitUntilReady(node, timeoutMs);
  const client = new Client(endpoint);

  async function deploy(source: string, ...more: string[]): Promise<void> {
    if (node.exit() !== null) throw new NodeError(`the node has stopped:\n${node.log()}`);
    const words = ["deploy", "--no-canary", "--endpoints", endpoint, ...more, "--", source];
    const tool = spawn(find("raft-kv-plugin", programs), words, { env: environment() });
    tool.stdin.end();
    const output = tailOf(tool.stdout, tool.stderr);
    await once(tool, "close");
    if (tool.exitCode !== 0) throw new NodeError(`cannot deploy ${source}:\n${output()}`);
  }

  function stop(): Promise<void> {
    client.close();
    return node.end();
  }

  return { endpoint, client, deploy, log: node.log, stop, [Symbol.asyncDispose]: stop };
}

interface Supervised {
  log: () => string;
  exit: () => number | string | null;
  end: () => Promise<void>;
}

async function supervise(program: string, flags: readonly string[]): Promise<Supervised> {
  const folder = mkdtempSync(resolve(tmpdir(), "raftkv-"));
  const fixed = ["--data-dir", folder, "--log", "info,plugin=debug"];
  try {
    const shell = spawn("/bin/sh", ["-c", SUPERVISOR, folder, program, ...fixed, ...flags], {
      env: { ...environment(), RAFT_KV_PORT: "0" },
      stdio: ["pipe", "pipe", "ignore"],
      detached: true,
    });
    await once(shell, "spawn");
    const closed = once(shell, "close");
    const handles = [shell, shell.stdout as Socket];
    for (const handle of handles) handle.unref();
    const end = async () => {
      for (const handle of handles) handle.ref();
      shell.stdin.destroy();
      await closed;
    };
    return { log: tailOf(shell.stdout), exit: () => shell.exitCode ?? shell.signalCode, end };
  } catch (error) {
    rmSync(folder, { recursive: true, force: true });
    throw error;
  }
}

/** Gives the node's address, or ends the node and throws. */
async function waitUntilReady(node: Supervised, timeoutMs: number): Promise<string> {
  const signal = AbortSignal.timeout(timeoutMs);
  let endpoint: string | undefined;
  while (node.exit() === null && !signal.aborted) {
    endpoint ??= /serves gRPC and HTTP on (\S+?:\d+)["\s]/.exec(node.log())?.[1];
    if (endpoint && (await isReady(endpoint, signal))) return endpoint;
    await sleep(20);
  }
  const problem = node.exit() === null ? `was not ready within ${timeoutMs} ms` : `exited with code ${node.exit()}`;
  await node.end();
  throw new NodeError(`the node ${problem}:\n${node.log()}`);
}

/** Avoids `fetch`, which tests often replace. */
function isReady(endpoint: string, signal: AbortSignal): Promise<boolean> {
  return new Promise((answer) => {
    get(`http://${endpoint}/readyz`, { agent: false, signal })
      .on("response", (response) => answer(response.resume().statusCode === 200))
      .on("error", () => answer(false));
  });
}

function tailOf(...streams: Readable[]): () => string {
  let tail = "";
  for (const stream of streams) {
    stream.setEncoding("utf8").on("data", (text: string) => (tail = (tail + text).slice(-LOG_LENGTH)));
  }
  return () => tail;
}

function find(name: string, programs: string | undefined): string {
  if (process.platform !== "linux") {
    throw new NodeError("RaftKV's node requires Linux: use a container or a virtual machine");
  }
  const modules = createRequire(import.meta.url).resolve.paths("raft-kv") ?? [];
  const installed = modules.map((folder) => `${folder}/raft-kv-linux-${process.arch}/bin`);
  const usual = installed.concat(process.env.PATH?.split(delimiter) ?? []);
  const paths = (programs ? [programs] : usual).map((folder) => resolve(folder, name));
  const found = paths.find((path) => existsSync(path) && statSync(path).isFile());
  if (found) return found;
  if (programs) throw new NodeError(`the folder ${programs} has no program ${name}`);
  throw new NodeError(
    `cannot find the program ${name}: install the file raft-kv-*.tgz that RaftKV's ` +
      "`make dist` writes to dist/npm, or put the program on the PATH",
  );
}

/** Leaves out the settings and credentials of the user's real cluster. */
function environment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("RAFT_KV_")));
}
