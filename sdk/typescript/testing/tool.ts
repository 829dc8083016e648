/** The connection to `raft-kv-plugin`, which runs the modules: a line of JSON for each request and reply. */

import { spawn } from "node:child_process";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";

interface Reply {
  Ok?: unknown;
  Err?: string;
}

class Tool {
  private readonly child = spawn(process.env["RAFTKV_PLUGIN_TOOL"] ?? "raft-kv-plugin", ["test-kit"], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  private readonly waiting: ((reply: Reply) => void)[] = [];
  private ended: Reply | undefined;

  constructor() {
    createInterface(this.child.stdout).on("line", (line) => {
      this.waiting.shift()?.(JSON.parse(line) as Reply);
      this.holdProcess();
    });
    this.child.on("error", ({ message }) => this.end(`the test kit needs raft-kv-plugin on the PATH: ${message}`));
    this.child.on("close", (code, signal) => this.end(`raft-kv-plugin ended with ${String(signal ?? code)}`));
    this.child.stdin.on("error", ({ message }) => this.end(`raft-kv-plugin has ended: ${message}`));
  }

  send(request: object): Promise<Reply> {
    return new Promise((resolve) => {
      if (this.ended) return resolve(this.ended);
      this.child.stdin.write(`${JSON.stringify(request)}\n`);
      this.waiting.push(resolve);
      this.holdProcess();
    });
  }

  /** Node.js may exit while no reply is pending. The tool then ends with its input. */
  private holdProcess(): void {
    for (const handle of [this.child, this.child.stdout as Socket]) handle[this.waiting.length > 0 ? "ref" : "unref"]();
  }

  private end(reason: string): void {
    this.ended ??= { Err: reason };
    for (const resolve of this.waiting.splice(0)) resolve(this.ended);
  }
}

let tool: Tool | undefined;

/** Sends a `Request` of the tool's `kit.rs`. Requests run in the order of these calls. */
export async function ask<T>(request: object): Promise<T> {
  const reply = await (tool ??= new Tool()).send(request);
  if (reply.Err !== undefined) throw new Error(reply.Err);
  return reply.Ok as T;
}
