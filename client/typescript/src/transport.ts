/**
 * Connections, failover and retries.
 *
 * All attempts of a write that may be applied carry one id: its place in a session.
 *
 * Invariant: once an attempt of a write may have been applied, the call ends with the state machine's
 * answer or with `OutcomeUnknownError`. The refusal of a later attempt says nothing about the first.
 */

import * as http from "node:http";
import * as https from "node:https";
import { setImmediate } from "node:timers";
import { Agreement, CLUSTER_HEADER, OTHER_CLUSTER } from "./agreement.js";
import { type Answer, BATCH_TYPE, callOf } from "./batch.js";
import { Budget } from "./budget.js";
import { checkFields, flag, parseEndpoints, prefixOf, whole } from "./checks.js";
import { type Attempt, type Batch, Coalescer } from "./coalescer.js";
import { badResponse, errorOf, hasCode, invalid, RaftKVError, UnavailableError } from "./errors.js";
import type { Link } from "./handle.js";
import { checkStream, Live, type LiveOptions, type Stream } from "./live.js";
import { type OnRetry, retryWarner } from "./outage.js";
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
  retryAfterMs,
  silence,
  SLOWEST_BYTES_PER_MS,
} from "./retry.js";
import { backoffMs, Scope } from "./scope.js";
import { Sessions } from "./sessions.js";
import { guarded } from "./subscriber.js";
import { parseTls } from "./tls.js";
import { Credentials, type Token } from "./token.js";

/** Buffers hide the progress of an upload. A larger body gets time for the slowest rate, while the node answers probes. */
const UPLOAD_BYTES = 64 << 10;
const PROBE: Request<unknown> = { method: "GET", path: "/healthz", read: readBody };
const BATCHED_PATHS = /^\/(kv\/|kv-atomic$|apply\/|query\/|transact$|objects\/-\/[^/]+$)/;
const POOLED_CONNECTIONS = 64;
/** Below the node's idle timeout of 75 s. */
const IDLE_MS = 30_000;
const OPTIONS = ["timeoutMs", "token", "tls", "onConnection", "onRetry", "coalesce", "followRestores"];

export interface ClientOptions<T extends Token = string> extends LiveOptions {
  /** For a call with all its retries; 10,000 by default. */
  timeoutMs?: number;
  /** A user's bearer token, or a function that gives one. */
  token?: T;
  /** The contents of PEM files. */
  tls?: { ca?: string | Buffer; cert?: string | Buffer; key?: string | Buffer };
  /** Whether concurrent calls share requests; true by default. */
  coalesce?: boolean;
  /** Gets each failure that a watch, a lock, a wait or a consumer's acknowledgement outlasts; a warning by default. */
  onRetry?: OnRetry;
}

export interface Request<T> {
  method: string;
  path: string;
  /** Percent-encoded already. */
  query?: Record<string, string | number | bigint | boolean | undefined>;
  headers?: Record<string, string>;
  body?: Uint8Array;
  isWrite?: boolean;
  /** The percent-encoded key of a write that has none in its headers. */
  key?: string;
  /** A write in a lane neither waits for others of its key, nor makes them wait. */
  lane?: string;
  /** Neither waits for a pooled connection nor takes one. */
  isDedicated?: boolean;
  /** Makes it a long poll. */
  waitMs?: number;
  /** Reads a 200. A failure here is a failure of the attempt; after that, `leave` gives the node up. */
  read: Decoder<T> | ((response: http.IncomingMessage, leave: () => void) => Promise<T>);
}

export interface Decoder<T> {
  decode: (body: Buffer, headers: http.IncomingHttpHeaders) => T;
}

/** The transport as seen from one keyspace. */
export interface Channel {
  send<T>(request: Request<T>, options: CallOptions): Promise<T>;
  subscribe: Link["subscribe"];
  onRetry: OnRetry;
  /** The same for all keyspaces of a client. */
  closed: AbortSignal;
  keyspace(): string;
}

/** A request in one attempt. Its path includes the query. */
type Prepared<T> = Omit<Request<T>, "query" | "isWrite" | "key" | "lane">;

export class Transport {
  readonly life = new Scope();
  readonly live: Live;
  readonly onRetry: OnRetry;
  readonly #endpoints: [URL, ...URL[]];
  readonly #timeoutMs: number;
  readonly #credentials: Credentials;
  readonly #agreement: Agreement;
  readonly #budget = new Budget();
  readonly #pooled: http.Agent;
  readonly #dedicated: http.Agent;
  readonly #coalescer: Coalescer | undefined;
  /** The attempts on pooled connections. */
  #exchanges = 0;
  readonly #sessions = new Sessions();

  constructor(endpoints: string | readonly string[], options: ClientOptions<Token>) {
    checkFields("options", options, OPTIONS);
    const { timeoutMs = 10_000, token, tls, coalesce = true, onRetry = retryWarner() } = options;
    if (typeof onRetry !== "function") throw invalid("onRetry must be a function");
    this.onRetry = (error) => void guarded(() => onRetry(error));
    this.#endpoints = parseEndpoints(endpoints, tls !== undefined);
    this.#agreement = new Agreement(this.#endpoints, (endpoint, signal) => this.#askCluster(endpoint, signal));
    this.#timeoutMs = whole("timeoutMs", timeoutMs, 1, MAX_TIMEOUT_MS);
    this.#credentials = new Credentials(token, this.life);
    this.live = new Live((...request) => this.#stream(...request), this.life.signal, options);
    const { Agent } = this.#endpoints[0].protocol === "https:" ? https : http;
    const settings = { keepAlive: true, timeout: IDLE_MS, ...(tls !== undefined && parseTls(tls)) };
    this.#pooled = new Agent({ ...settings, maxSockets: POOLED_CONNECTIONS });
    this.#dedicated = new Agent(settings);
    // A busy client also collects the calls that the other sockets' events of this turn cause.
    const defer = (flush: () => void) => (this.#exchanges > 0 ? setImmediate(flush) : Promise.resolve().then(flush));
    this.#coalescer = flag("coalesce", coalesce) && new Coalescer(this.life, (batch) => this.#post(batch), defer);
  }

  close(): void {
    this.life.abort(new RaftKVError("closed", "the client is closed"));
    this.#pooled.destroy();
    this.#dedicated.destroy();
  }

  /** `root` is the keyspace's part of the path. */
  async send<T>(request: Request<T>, { signal, timeoutMs = this.#timeoutMs }: CallOptions, root = ""): Promise<T> {
    let patienceMs = Math.min(FIRST_PATIENCE_MS, whole("timeoutMs", timeoutMs, 1, MAX_TIMEOUT_MS) / 3);
    const { method, headers, body, isDedicated, read } = request;
    const waitEnd = performance.now() + (request.waitMs ?? 0);
    let unusable: Set<URL> | undefined;
    let last = { code: "timeout", message: "no answer" };
    let mayBeApplied = false;
    let isRenewed = false;
    const call = new Scope(this.life, signal);
    call.abortAfter(timeoutMs + (request.waitMs ?? 0), () => gaveUp(timeoutMs, last));
    const key = request.key ?? headers?.["raftkv-key"] ?? "";
    let ticket = request.isWrite ? this.#sessions.ticket(key, request.lane) : undefined;
    // At once, because the caller may begin its next write before this one rejects.
    if (ticket) call.onAbort(() => ticket?.end(false));
    try {
      let once = ticket && (await call.race(ticket.once));
      for (let failures = 0; ; failures++) {
        call.throwIfAborted();
        if (this.#agreement.needsComparison) await call.race(this.#agreement.compare(patienceMs));
        const credentials = this.#credentials.current ?? (await this.#credentials.ask(call));
        const [endpoint] = this.#endpoints;
        const sentAt = performance.now();
        const waitMs = Math.max(1, Math.floor(waitEnd - sentAt));
        const attempt: Attempt = { endpoint, root, credentials, patienceMs, phase: "connecting", retryAfterMs: 0 };
        try {
          const isUpload = (body?.length ?? 0) > UPLOAD_BYTES;
          if (isUpload) await this.#probe(attempt, call, isDedicated);
          const prepared = { method, path: targetOf(request, waitMs, once), headers, body, isDedicated, waitMs, read };
          if (failures === 0 && "decode" in read && fitsBatch(request)) {
            const answer = await this.#coalescer?.send(
              callOf(`${method} ${prepared.path}`, headers, body),
              attempt,
              call,
            );
            if (answer) return this.#budget.earn(resultOf(answer, read, attempt));
          }
          const answering = isUpload ? this.#upload(prepared, attempt, call) : this.#attempt(prepared, attempt, call);
          return this.#budget.earn(await answering);
        } catch (error) {
          mayBeApplied ||= attempt.phase === "sent" && (call.aborted || hasCode(error, ...AMBIGUOUS));
          if (call.aborted && !isDedicated) leaveIfSlow(this.#endpoints, endpoint, sentAt);
          call.throwIfAborted();
          if (this.#credentials.discards(credentials, error) && !isRenewed) {
            isRenewed = true;
            continue;
          }
          if (ticket && hasCode(error, "idempotency_key_reused")) {
            ticket.leave();
            // Another number is safe only if no attempt can have taken effect.
            if (mayBeApplied) throw error;
            ticket.end(true);
            ticket = this.#sessions.ticket(key, request.lane);
            once = await call.race(ticket.once);
            continue;
          }
          if (!(error instanceof UnavailableError)) throw error;
          last = { code: error.code, message: `${endpoint.host}: ${error.message}` };
        }
        const isLasting = last.code === "tls_failed" || last.code === OTHER_CLUSTER;
        if (isLasting && (unusable ??= new Set()).add(endpoint).size === this.#endpoints.length) {
          throw new RaftKVError(last.code, last.message);
        }
        if (last.code === "timeout") patienceMs *= 2;
        if (last.code === "timeout" || last.code === "connection_failed") this.#closeIdle();
        leave(this.#endpoints, endpoint);
        const pauseMs = this.#budget.pauseMs(attempt.retryAfterMs, waitEnd + timeoutMs - performance.now());
        await call.pause(Math.max(backoffMs(failures), pauseMs));
      }
    } catch (cause) {
      if (!request.isWrite || !mayBeApplied || isAnswer(cause)) throw cause;
      ticket?.end(false);
      throw outcomeUnknown(cause);
    } finally {
      ticket?.end(true);
      call.detach();
    }
  }

  #stream(path: string, body: string, signal: AbortSignal): Promise<Stream> {
    const read: Request<Stream>["read"] = (response, leave) => {
      checkStream(response.headers["content-type"]);
      const chunks = response.setEncoding("utf8")[Symbol.asyncIterator]() as AsyncIterator<string, undefined>;
      return Promise.resolve({ read: async () => (await chunks.next()).value, close: () => response.destroy(), leave });
    };
    const headers = { "content-type": "application/json" };
    return this.send({ method: "POST", path, headers, body: Buffer.from(body), isDedicated: true, read }, { signal });
  }

  #post({ attempt, scope, body, onChunk }: Batch): Promise<void> {
    const read = (response: http.IncomingMessage) => readChunks(response, onChunk);
    const headers = { "content-type": BATCH_TYPE };
    return this.#attempt({ method: "POST", path: "/batch", headers, body, read }, attempt, scope);
  }

  /** A NAT or balancer that has dropped one connection has usually dropped the others too. */
  #closeIdle(): void {
    for (const agent of [this.#pooled, this.#dedicated]) {
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
    }
  }

  /** Any answer passes. The next request takes the connection that brought it. */
  async #probe(next: Attempt, scope: Scope, isDedicated?: boolean): Promise<void> {
    const attempt: Attempt = { ...next, root: "", phase: "connecting", status: undefined };
    await this.#attempt({ ...PROBE, isDedicated }, attempt, scope).catch((error: unknown) => {
      if (attempt.status === undefined) throw error;
    });
  }

  #askCluster(endpoint: URL, signal: AbortSignal): Promise<unknown> {
    const options = { path: prefixOf(endpoint) + PROBE.path, headers: { connection: "close" }, agent: this.#dedicated };
    return new Promise((resolve, reject) => {
      const outgoing = (endpoint.protocol === "https:" ? https : http).get(endpoint, { ...options, signal });
      outgoing.on("error", reject).on("response", (response) => {
        resolve(response.headers[CLUSTER_HEADER]);
        outgoing.destroy();
      });
    });
  }

  /** Learns from the head of an answer what its node offers. */
  #note(endpoint: URL, { statusCode = 0, headers }: http.IncomingMessage): void {
    this.#agreement.note(headers[CLUSTER_HEADER]);
    this.#coalescer?.note(endpoint, statusCode, headers["raftkv-batch"]);
  }

  async #upload<T>(request: Prepared<T>, attempt: Attempt, call: Scope): Promise<T> {
    const scope = new Scope(call);
    const supervise = async () => {
      for (;;) {
        await scope.pause(attempt.patienceMs / 2);
        if (attempt.phase === "sent") await this.#probe(attempt, scope, true);
      }
    };
    supervise().catch(() => scope.abort(silence()));
    const waitMs = (request.waitMs ?? 0) + (request.body?.length ?? 0) / SLOWEST_BYTES_PER_MS;
    try {
      return await this.#attempt({ ...request, waitMs }, attempt, scope);
    } finally {
      scope.abort();
    }
  }

  async #attempt<T>(request: Prepared<T>, attempt: Attempt, call: Scope): Promise<T> {
    call.throwIfAborted();
    const { endpoint, patienceMs } = attempt;
    const isTls = endpoint.protocol === "https:";
    const outgoing = (isTls ? https : http).request({
      // Node.js is slow to take a URL apart.
      host: endpoint.hostname.replace(/^\[|]$/g, ""),
      port: endpoint.port,
      method: request.method,
      path: prefixOf(endpoint) + attempt.root + request.path,
      headers: { ...request.headers, ...attempt.credentials, ...this.#agreement.headers },
      agent: request.isDedicated ? this.#dedicated : this.#pooled,
    });
    if (!request.isDedicated) this.#exchanges++;
    const scope = new Scope(call);
    const progress = () => scope.abortAfter(patienceMs, silence);
    const sent = () => {
      attempt.phase = "sent";
      scope.abortAfter(patienceMs + (request.waitMs ?? 0), silence);
    };
    progress();
    outgoing.once("socket", (socket) => {
      if (!socket.connecting) sent();
      else if (!isTls) socket.once("connect", sent);
      else socket.once("connect", () => (attempt.phase = "handshake")).once("secureConnect", sent);
    });
    const head = new Promise<http.IncomingMessage>((resolve, reject) => {
      outgoing.on("response", resolve).on("error", reject).end(request.body);
    });
    try {
      const response = await scope.race(head);
      progress();
      outgoing.socket?.on("data", progress);
      const { statusCode = 0, headers } = response;
      attempt.status = statusCode;
      if (statusCode !== 200) {
        this.#note(endpoint, response);
        throw refusalOf({ status: statusCode, headers }, await scope.race(readBody(response)), attempt);
      }
      // A plugin's response may be any bytes, so its decoder would accept a captive portal's page.
      if (headers["content-type"]?.startsWith("text/html")) throw badResponse("it is a web page");
      const { read } = request;
      const result =
        "decode" in read
          ? read.decode(await scope.race(readBody(response)), headers)
          : await scope.race(read(response, () => leave(this.#endpoints, endpoint)));
      // Only now, because a proxy's page can be a 200 too.
      this.#note(endpoint, response);
      return result;
    } catch (error) {
      outgoing.destroy();
      throw failureOf(error, attempt.phase === "handshake");
    } finally {
      if (!request.isDedicated) this.#exchanges--;
      outgoing.socket?.off("data", progress);
      scope.detach();
    }
  }
}

/** A conflict that names a call is the state machine's too: its response was not the expected one. */
function isAnswer(error: unknown): boolean {
  if (hasCode(error, "conflict")) return (error as RaftKVError).call !== undefined;
  return hasCode(error, ...ANSWERS_OF_STATE_MACHINE);
}

function fitsBatch({ path, isDedicated, waitMs }: Request<unknown>): boolean {
  return !isDedicated && waitMs === undefined && BATCHED_PATHS.test(path);
}

function targetOf(request: Request<unknown>, waitMs: number, once: string | undefined): string {
  let query = "";
  for (const [name, value] of Object.entries(request.query ?? {}))
    if (value !== undefined) query += `&${name}=${value}`;
  if (request.waitMs !== undefined) query += `&wait=${waitMs}ms`;
  if (once !== undefined) query += `&once=${once}`;
  return `${request.path}?${query.slice(1)}`;
}

function resultOf<T>(answer: Answer, { decode }: Decoder<T>, attempt: Attempt): T {
  // A copy, so that a value does not keep its whole batch in memory.
  const body = Buffer.from(answer.body);
  if (answer.status !== 200) throw refusalOf(answer, body, attempt);
  try {
    return decode(body, answer.headers);
  } catch (error) {
    throw failureOf(error);
  }
}

function refusalOf(head: { status: number; headers: http.IncomingHttpHeaders }, body: Buffer, attempt: Attempt): Error {
  if (head.status === 429) attempt.retryAfterMs = retryAfterMs(head.headers["retry-after"]);
  return errorOf(head.status, String(body));
}

/** Keeps no reference to the original error, which may hold the bytes of the exchange. */
export function failureOf(error: unknown, isInHandshake = false): RaftKVError {
  if (error instanceof RaftKVError) return error;
  const { code, message } = Object(error) as NodeJS.ErrnoException;
  if (code === undefined) return badResponse("its body is malformed");
  // With TLS 1.3 a proxy's refusal of the client's certificate arrives after the handshake.
  const isRefusal = /^ERR_SSL_.*ALERT_.*(CERTIFICATE|UNKNOWN_CA)/.test(code);
  const isTls = isRefusal || (isInHandshake && !["ECONNRESET", "EPIPE", "ETIMEDOUT"].includes(code));
  return new UnavailableError(isTls ? "tls_failed" : "connection_failed", message || code);
}

/** Reads the whole body and decodes it. */
export function decoded<T>(decode: Decoder<T>["decode"]): Decoder<T> {
  return { decode };
}

async function readBody(response: http.IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let length = 0;
  await readChunks(response, (chunk) => {
    length += chunk.length;
    if (length > MAX_ANSWER_BYTES) throw answerTooLarge();
    chunks.push(chunk);
  });
  return Buffer.concat(chunks);
}

/** Events cost much less than the stream's iterator. */
function readChunks(response: http.IncomingMessage, onChunk: (chunk: Buffer) => void): Promise<void> {
  return new Promise((resolve, reject) => {
    const take = (chunk: Buffer) => {
      try {
        onChunk(chunk);
      } catch (error) {
        response.off("data", take);
        reject(failureOf(error));
      }
    };
    response.on("data", take).on("end", resolve).on("error", reject);
  });
}
