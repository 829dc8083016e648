/**
 * Failover and retries over `fetch`. All attempts of a call carry one Idempotency-Key.
 *
 * Invariant: once an attempt may have been applied, the call ends with the state machine's answer or with
 * `OutcomeUnknownError`. `fetch` does not tell whether a failed request was sent, so each may have been.
 */

import { checkFields, parseEndpoints, whole } from "./checks.js";
import { badResponse, errorOf, hasCode, RaftKVError, UnavailableError } from "./errors.js";
import { parseExact } from "./json.js";
import { Live, type LiveOptions, type Stream } from "./live.js";
import {
  AMBIGUOUS,
  ANSWERS_OF_STATE_MACHINE,
  type CallOptions,
  FIRST_PATIENCE_MS,
  gaveUp,
  leave,
  MAX_ANSWER_BYTES,
  MAX_TIMEOUT_MS,
  outcomeUnknown,
  type ReadOptions,
  retryAfterMs,
  silence,
  SLOWEST_BYTES_PER_MS,
} from "./retry.js";
import { backoffMs, Scope } from "./scope.js";
import type { Invocation } from "./subscriber.js";
import { Credentials, type Token } from "./token.js";

export interface ClientOptions extends LiveOptions {
  /** For a call with all its retries; 10,000 by default. */
  timeoutMs?: number;
  /** The end user's JWT, or a function that gives one. */
  token?: Token;
}

interface Post<T> {
  path: string;
  headers?: Record<string, string>;
  body: string;
  isWrite?: boolean;
  /** Takes a 200, and calls `progress` while bytes arrive. */
  read: (stream: Stream, progress: () => void) => T | Promise<T>;
}

interface Attempt {
  endpoint: URL;
  credentials: Record<string, string>;
  patienceMs: number;
  retryAfterMs: number;
}

export class FetchTransport {
  readonly live: Live;
  readonly #life = new Scope();
  readonly #endpoints: [URL, ...URL[]];
  readonly #timeoutMs: number;
  readonly #credentials: Credentials;

  constructor(endpoints: string | readonly string[], options: ClientOptions) {
    checkFields("options", options, ["timeoutMs", "token", "onConnection"]);
    this.#endpoints = parseEndpoints(endpoints, false);
    this.#timeoutMs = whole("timeoutMs", options.timeoutMs ?? 10_000, 1, MAX_TIMEOUT_MS);
    this.#credentials = new Credentials(options.token, this.#life);
    const read = (stream: Stream) => stream;
    this.live = new Live(
      (path, body, signal) => this.#send({ path, body, read }, { signal }),
      this.#life.signal,
      options,
    );
  }

  close(): void {
    this.#life.abort(new RaftKVError("closed", "the client is closed"));
  }

  /** The key is in a header, so that a browser makes one preflight for all objects. */
  call(root: string, { key, method, args }: Invocation, options: ReadOptions): Promise<unknown> {
    const path = `${root}/objects/-/${encodeURIComponent(method)}${options.stale ? "?stale=true" : ""}`;
    // `randomUUID` exists only on secure pages.
    const id = crypto.getRandomValues(new Uint32Array(4)).join("-");
    const headers = { "raftkv-key": encodeURIComponent(key), "idempotency-key": id };
    const read: Post<unknown>["read"] = async (...body) => parseExact(await readAll(...body));
    return this.#send({ path, headers, body: args, isWrite: true, read }, options);
  }

  async #send<T>(post: Post<T>, { signal, timeoutMs = this.#timeoutMs }: CallOptions): Promise<T> {
    let patienceMs = Math.min(FIRST_PATIENCE_MS, whole("timeoutMs", timeoutMs, 1, MAX_TIMEOUT_MS) / 3);
    let last = { code: "timeout", message: "no answer" };
    let [mayBeApplied, isRenewed] = [false, false];
    const [call, begunAt] = [new Scope(this.#life.signal, signal), Date.now()];
    call.abortAfter(timeoutMs, () => gaveUp(timeoutMs, last));
    try {
      for (let failures = 0; ; failures++) {
        const credentials = this.#credentials.current ?? (await this.#credentials.ask(call));
        call.signal.throwIfAborted();
        // Timers stop while a device sleeps, and the nodes may have forgotten the write since.
        if (Date.now() - begunAt > MAX_TIMEOUT_MS) throw gaveUp(timeoutMs, last);
        const attempt = { endpoint: this.#endpoints[0], credentials, patienceMs, retryAfterMs: 0 };
        try {
          return await this.#attempt(post, attempt, new Scope(call.signal));
        } catch (error) {
          mayBeApplied ||= call.signal.aborted || hasCode(error, ...AMBIGUOUS);
          call.signal.throwIfAborted();
          if (this.#credentials.discards(credentials, error) && !isRenewed) {
            isRenewed = true;
            continue;
          }
          if (!(error instanceof UnavailableError)) throw error;
          last = { code: error.code, message: `${attempt.endpoint.host}: ${error.message}` };
        }
        if (last.code === "timeout") patienceMs *= 2;
        leave(this.#endpoints, attempt.endpoint);
        await call.pause(Math.max(backoffMs(failures), attempt.retryAfterMs));
      }
    } catch (cause) {
      throw post.isWrite && mayBeApplied && !hasCode(cause, ...ANSWERS_OF_STATE_MACHINE)
        ? outcomeUnknown(cause)
        : cause;
    } finally {
      call.detach();
    }
  }

  async #attempt<T>({ path, headers, body, read }: Post<T>, attempt: Attempt, scope: Scope): Promise<T> {
    const { endpoint, credentials, patienceMs } = attempt;
    const progress = () => scope.abortAfter(patienceMs, silence);
    scope.abortAfter(patienceMs + body.length / SLOWEST_BYTES_PER_MS, silence);
    try {
      const response = await fetch(endpoint.origin + path, {
        method: "POST",
        headers: { "content-type": "application/json", ...headers, ...credentials },
        body,
        redirect: "error",
        signal: scope.signal,
      });
      const reader = response.body?.pipeThrough(new TextDecoderStream(), { signal: scope.signal }).getReader();
      const stream: Stream = {
        read: async () => (await reader?.read())?.value,
        close: () => scope.abort(),
        leave: () => leave(this.#endpoints, endpoint),
      };
      if (response.status === 200) return await read(stream, progress);
      if (response.status === 429) attempt.retryAfterMs = retryAfterMs(response.headers.get("retry-after"));
      throw errorOf(response.status, await readAll(stream, progress));
    } catch (error) {
      scope.signal.throwIfAborted();
      scope.abort();
      if (error instanceof RaftKVError) throw error;
      if (error instanceof SyntaxError) throw badResponse("its body is malformed");
      throw new UnavailableError(
        "connection_failed",
        "it cannot be reached, or the keyspace does not allow this page's origin",
      );
    } finally {
      scope.detach();
    }
  }
}

async function readAll(stream: Stream, progress: () => void): Promise<string> {
  for (let text = ""; text.length <= MAX_ANSWER_BYTES;) {
    progress();
    const chunk = await stream.read();
    if (chunk === undefined) return text;
    text += chunk;
  }
  throw new RaftKVError("bad_response", `the answer exceeds ${MAX_ANSWER_BYTES} bytes`);
}
