/**
 * Failover and retries over `fetch`. All attempts of a call carry one Idempotency-Key.
 *
 * Invariant: once an attempt may have been applied, the call ends with the state machine's answer or with
 * `OutcomeUnknownError`. `fetch` does not tell whether a failed request was sent, so each may have been.
 */

import { CLUSTER_HEADER, OTHER_CLUSTER, Pin } from "./agreement.js";
import { type Answer, BATCH_TYPE, callOf } from "./batch.js";
import { Budget } from "./budget.js";
import { checkFields, flag, parseEndpoints, prefixOf, whole } from "./checks.js";
import { Claim, hasTabs, isKnownAsHttp1, page, reportStall } from "./claim.js";
import { type Attempt, type Batch, Coalescer } from "./coalescer.js";
import { badResponse, errorOf, hasCode, RaftKVError, UnavailableError } from "./errors.js";
import { parseExact } from "./json.js";
import { checkStream, Live, type LiveOptions, type Stream } from "./live.js";
import {
  AMBIGUOUS,
  ANSWERS_OF_STATE_MACHINE,
  answerTooLarge,
  type CallOptions,
  FIRST_PATIENCE_MS,
  gaveUp,
  leave,
  leaveIfSlow,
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
  /** Whether concurrent calls share requests; true by default. */
  coalesce?: boolean;
}

interface Post<T> {
  /** The keyspace's part of the path, unless `path` has it. */
  root?: string;
  path: string;
  headers?: Record<string, string>;
  body: Uint8Array;
  isWrite?: boolean;
  /** Takes a 200, and calls `progress` while bytes arrive. */
  read: (body: Body, progress: () => void) => T | Promise<T>;
  /** Takes a 200 from a batch. Without it, the request goes alone. */
  decode?: (text: string) => T;
}

interface Body extends Stream {
  type: string | null;
  readBytes: () => Promise<Uint8Array | undefined>;
}

const encoder = new TextEncoder();

export class FetchTransport {
  readonly live: Live;
  readonly #life = new Scope();
  readonly #endpoints: [URL, ...URL[]];
  readonly #timeoutMs: number;
  readonly #credentials: Credentials;
  readonly #pin = new Pin();
  readonly #budget = new Budget();
  readonly #coalescer: Coalescer | undefined;

  constructor(endpoints: string | readonly string[], options: ClientOptions) {
    checkFields("options", options, ["timeoutMs", "token", "onConnection", "coalesce", "followRestores"]);
    this.#endpoints = parseEndpoints(endpoints, false, page.location?.href);
    this.#timeoutMs = whole("timeoutMs", options.timeoutMs ?? 10_000, 1, MAX_TIMEOUT_MS);
    this.#credentials = new Credentials(options.token, this.#life);
    const { coalesce = true } = options;
    // No timer, because a hidden tab delays those.
    const defer = (flush: () => void) => Promise.resolve().then(flush);
    this.#coalescer = flag("coalesce", coalesce) && new Coalescer(this.#life, (batch) => this.#post(batch), defer);
    const read = (body: Body) => (checkStream(body.type), body);
    this.live = new Live(
      (path, body, signal) => this.#send({ path, body: encoder.encode(body), read }, { signal }),
      this.#life.signal,
      options,
      (...claim) => (hasTabs() ? new Claim(this.#endpoints.some(isKnownAsHttp1), ...claim) : undefined),
    );
  }

  close(): void {
    this.#life.abort(new RaftKVError("closed", "the client is closed"));
  }

  /** The key is in a header, so that a browser makes one preflight for all objects. */
  call(root: string, { key, method, args }: Invocation, options: ReadOptions): Promise<unknown> {
    const path = `/objects/-/${encodeURIComponent(method)}${options.stale ? "?stale=true" : ""}`;
    // `randomUUID` exists only on secure pages. The clocks tell apart clones of a process, whose generators may agree.
    const id = [...crypto.getRandomValues(new Uint32Array(4)), Date.now(), performance.now()].join("-");
    const headers = { "raftkv-key": encodeURIComponent(key), "idempotency-key": id };
    const read: Post<unknown>["read"] = async (...body) => parseExact(await readAll(...body));
    return this.#send(
      { root, path, headers, body: encoder.encode(args), isWrite: true, read, decode: parseExact },
      options,
    );
  }

  #post({ attempt, scope, body, onChunk }: Batch): Promise<void> {
    const read: Post<void>["read"] = async ({ readBytes }, progress) => {
      for (;;) {
        progress();
        const chunk = await readBytes();
        if (!chunk) return;
        onChunk(chunk);
      }
    };
    return this.#attempt({ path: "/batch", headers: { "content-type": BATCH_TYPE }, body, read }, attempt, scope);
  }

  async #send<T>(post: Post<T>, { signal, timeoutMs = this.#timeoutMs }: CallOptions): Promise<T> {
    let patienceMs = Math.min(FIRST_PATIENCE_MS, whole("timeoutMs", timeoutMs, 1, MAX_TIMEOUT_MS) / 3);
    let last = { code: "timeout", message: "no answer" };
    let [mayBeApplied, isRenewed] = [false, false];
    const foreign = new Set<URL>();
    const [call, begunAt] = [new Scope(this.#life, signal), Date.now()];
    call.abortAfter(timeoutMs, () => gaveUp(timeoutMs, last));
    try {
      for (let failures = 0; ; failures++) {
        const credentials = this.#credentials.current ?? (await this.#credentials.ask(call));
        call.throwIfAborted();
        // Timers stop while a device sleeps, and the nodes may have forgotten the write since.
        if (Date.now() - begunAt > MAX_TIMEOUT_MS) throw gaveUp(timeoutMs, last);
        const [endpoint, root, sentAt] = [this.#endpoints[0], post.root ?? "", performance.now()];
        const attempt: Attempt = { endpoint, root, credentials, patienceMs, phase: "connecting", retryAfterMs: 0 };
        try {
          if (failures === 0 && post.decode) {
            const answer = await this.#coalescer?.send(
              callOf(`POST ${post.path}`, post.headers, post.body),
              attempt,
              call,
            );
            if (answer) return this.#budget.earn(resultOf(answer, post.decode, attempt));
          }
          return this.#budget.earn(await this.#attempt(post, attempt, call));
        } catch (error) {
          mayBeApplied ||= attempt.phase === "sent" && (call.aborted || hasCode(error, ...AMBIGUOUS));
          if (call.aborted && post.decode) leaveIfSlow(this.#endpoints, endpoint, sentAt);
          call.throwIfAborted();
          if (this.#credentials.discards(credentials, error) && !isRenewed) {
            isRenewed = true;
            continue;
          }
          if (!(error instanceof UnavailableError)) throw error;
          last = { code: error.code, message: `${endpoint.host}: ${error.message}` };
        }
        if (last.code === OTHER_CLUSTER && foreign.add(endpoint).size === this.#endpoints.length) {
          throw new RaftKVError(last.code, last.message);
        }
        if (last.code === "timeout") {
          patienceMs *= 2;
          reportStall();
        }
        leave(this.#endpoints, endpoint);
        const pauseMs = this.#budget.pauseMs(attempt.retryAfterMs, begunAt + timeoutMs - Date.now());
        await call.pause(Math.max(backoffMs(failures), pauseMs));
      }
    } catch (cause) {
      throw post.isWrite && mayBeApplied && !hasCode(cause, ...ANSWERS_OF_STATE_MACHINE)
        ? outcomeUnknown(cause)
        : cause;
    } finally {
      call.detach();
    }
  }

  async #attempt<T>({ path, headers, body, read }: Post<T>, attempt: Attempt, call: Scope): Promise<T> {
    call.throwIfAborted();
    attempt.phase = "sent";
    const scope = new Scope(call);
    const { endpoint, root, credentials, patienceMs } = attempt;
    const progress = () => scope.abortAfter(patienceMs, silence);
    scope.abortAfter(patienceMs + body.length / SLOWEST_BYTES_PER_MS, silence);
    try {
      const response = await fetch(endpoint.origin + prefixOf(endpoint) + root + path, {
        method: "POST",
        headers: { "content-type": "application/json", ...headers, ...credentials, ...this.#pin.headers },
        body: body as Uint8Array<ArrayBuffer>,
        redirect: "error",
        signal: scope.signal,
      });
      attempt.status = response.status;
      this.#pin.note(response.headers.get(CLUSTER_HEADER));
      this.#coalescer?.note(endpoint, response.status, response.headers.get("raftkv-batch"));
      const reader = response.body
        ?.pipeThrough<Uint8Array>(new TransformStream(), { signal: scope.signal })
        .getReader();
      const decoder = new TextDecoder();
      const stream: Body = {
        type: response.headers.get("content-type"),
        readBytes: async () => (await reader?.read())?.value,
        read: () => stream.readBytes().then((chunk) => chunk && decoder.decode(chunk, { stream: true })),
        close: () => scope.abort(),
        leave: () => leave(this.#endpoints, endpoint),
      };
      if (response.status === 200) return await read(stream, progress);
      if (response.status === 429) attempt.retryAfterMs = retryAfterMs(response.headers.get("retry-after"));
      throw errorOf(response.status, await readAll(stream, progress));
    } catch (error) {
      scope.throwIfAborted();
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

function resultOf<T>({ status, headers, body }: Answer, decode: (text: string) => T, attempt: Attempt): T {
  const text = new TextDecoder().decode(body);
  if (status === 429) attempt.retryAfterMs = retryAfterMs(headers["retry-after"]);
  if (status !== 200) throw errorOf(status, text);
  try {
    return decode(text);
  } catch {
    throw badResponse("its body is malformed");
  }
}

async function readAll(stream: Stream, progress: () => void): Promise<string> {
  for (let text = ""; text.length <= MAX_ANSWER_BYTES;) {
    progress();
    const chunk = await stream.read();
    if (chunk === undefined) return text;
    text += chunk;
  }
  throw answerTooLarge();
}
