/**
 * Connections, failover and retries.
 *
 * All attempts of a write that may be applied carry one id: its place in a session, or for nodes without
 * sessions its Idempotency-Key.
 *
 * Invariant: once an attempt of a write may have been applied, the call ends with the state machine's
 * answer or with `OutcomeUnknownError`. The refusal of a later attempt says nothing about the first.
 */

import { randomUUID } from "node:crypto";
import * as http from "node:http";
import * as https from "node:https";
import { checkFields, parseEndpoints, whole } from "./checks.js";
import { badResponse, errorOf, hasCode, InvalidArgumentError, RaftKVError, UnavailableError } from "./errors.js";
import type { Link } from "./handle.js";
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
  retryAfterMs,
  silence,
  SLOWEST_BYTES_PER_MS,
} from "./retry.js";
import { backoffMs, Scope } from "./scope.js";
import { Sessions } from "./sessions.js";
import { parseTls } from "./tls.js";
import { Credentials, type Token } from "./token.js";

/** Buffers hide the progress of an upload. A larger body gets time for the slowest rate, while the node answers probes. */
const UPLOAD_BYTES = 64 << 10;
const NO_SESSIONS = 'the query parameter "once" is unknown';
const PROBE: Request<unknown> = { method: "GET", path: "/healthz", read: (response) => readBody(response) };
const POOLED_CONNECTIONS = 64;
/** Below the node's idle timeout of 75 s. */
const IDLE_MS = 30_000;

export interface ClientOptions<T extends Token = string> extends LiveOptions {
  /** For a call with all its retries; 10,000 by default. */
  timeoutMs?: number;
  /** A user's bearer token, or a function that gives one. */
  token?: T;
  /** The contents of PEM files. */
  tls?: { ca?: string | Buffer; cert?: string | Buffer; key?: string | Buffer };
}

export interface Request<T> {
  method: string;
  path: string;
  /** Percent-encoded already. */
  query?: Record<string, string | number | bigint | boolean | undefined>;
  headers?: Record<string, string>;
  body?: Buffer;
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
  read: (response: http.IncomingMessage, leave: () => void) => Promise<T>;
}

/** The transport as seen from one keyspace. */
export interface Channel {
  send<T>(request: Request<T>, options: CallOptions): Promise<T>;
  subscribe: Link["subscribe"];
  /** The same for all keyspaces of a client. */
  closed: AbortSignal;
  keyspace(): string;
}

interface Attempt {
  endpoint: URL;
  patienceMs: number;
  phase: "connecting" | "handshake" | "sent";
  retryAfterMs: number;
  /** The head of the answer, once it has come. */
  answer?: http.IncomingMessage;
}

export class Transport {
  readonly life = new Scope();
  readonly live: Live;
  readonly #endpoints: [URL, ...URL[]];
  readonly #timeoutMs: number;
  readonly #credentials: Credentials;
  readonly #pooled: http.Agent;
  readonly #dedicated: http.Agent;
  readonly #sessions = new Sessions();
  /** Whether the node that answered last offers sessions. */
  #hasSessions: boolean | undefined;

  constructor(endpoints: string | readonly string[], options: ClientOptions<Token>) {
    checkFields("options", options, ["timeoutMs", "token", "tls", "onConnection"]);
    const { timeoutMs = 10_000, token, tls } = options;
    this.#endpoints = parseEndpoints(endpoints, tls !== undefined);
    this.#timeoutMs = whole("timeoutMs", timeoutMs, 1, MAX_TIMEOUT_MS);
    this.#credentials = new Credentials(token, this.life);
    this.live = new Live((...request) => this.#stream(...request), this.life.signal, options);
    const { Agent } = this.#endpoints[0].protocol === "https:" ? https : http;
    const settings = { keepAlive: true, timeout: IDLE_MS, ...(tls !== undefined && parseTls(tls)) };
    this.#pooled = new Agent({ ...settings, maxSockets: POOLED_CONNECTIONS });
    this.#dedicated = new Agent(settings);
  }

  close(): void {
    this.life.abort(new RaftKVError("closed", "the client is closed"));
    this.#pooled.destroy();
    this.#dedicated.destroy();
  }

  async send<T>(request: Request<T>, { signal, timeoutMs = this.#timeoutMs }: CallOptions): Promise<T> {
    let patienceMs = Math.min(FIRST_PATIENCE_MS, whole("timeoutMs", timeoutMs, 1, MAX_TIMEOUT_MS) / 3);
    const headers = { ...request.headers };
    if (request.isWrite) headers["idempotency-key"] = randomUUID();
    const waitEnd = performance.now() + (request.waitMs ?? 0);
    const untrusted = new Set<URL>();
    let last = { code: "timeout", message: "no answer" };
    let mayBeApplied = false;
    let isRenewed = false;
    const call = new Scope(this.life.signal, signal);
    call.abortAfter(timeoutMs + (request.waitMs ?? 0), () => gaveUp(timeoutMs, last));
    const key = request.key ?? headers["raftkv-key"] ?? "";
    const ticket = request.isWrite ? this.#sessions.ticket(key, request.lane) : undefined;
    // At once, because the caller may begin its next write before this one rejects.
    call.signal.addEventListener("abort", () => ticket?.end(false));
    try {
      const place = ticket && (await call.race(ticket.once));
      let once: string | undefined;
      for (let failures = 0; ; failures++) {
        call.signal.throwIfAborted();
        const credentials = this.#credentials.current ?? (await this.#credentials.ask(call));
        Object.assign(headers, credentials);
        const [endpoint] = this.#endpoints;
        const waitMs = Math.max(1, Math.floor(waitEnd - performance.now()));
        const query = { ...request.query, wait: request.waitMs === undefined ? undefined : `${waitMs}ms` };
        const attempt: Attempt = { endpoint, patienceMs, phase: "connecting", retryAfterMs: 0 };
        try {
          const isUpload = (request.body?.length ?? 0) > UPLOAD_BYTES;
          if (isUpload || (ticket && this.#hasSessions === undefined)) {
            await this.#probe(attempt, call.signal, request.isDedicated);
          }
          if (!mayBeApplied) once = this.#hasSessions ? place : undefined;
          const full = { ...request, headers, query: { ...query, once }, waitMs };
          const result = await (isUpload
            ? this.#upload(full, attempt, call.signal)
            : this.#attempt(full, attempt, call.signal));
          this.#hasSessions = hasSessions(attempt);
          return result;
        } catch (error) {
          mayBeApplied ||= attempt.phase === "sent" && (call.signal.aborted || hasCode(error, ...AMBIGUOUS));
          call.signal.throwIfAborted();
          if (this.#credentials.discards(credentials, error) && !isRenewed) {
            isRenewed = true;
            continue;
          }
          if (error instanceof InvalidArgumentError && error.message.includes(NO_SESSIONS)) this.#hasSessions = false;
          else if (!(error instanceof UnavailableError)) throw error;
          last = { code: error.code, message: `${endpoint.host}: ${error.message}` };
        }
        if (last.code === "tls_failed" && untrusted.add(endpoint).size === this.#endpoints.length) {
          throw new RaftKVError(last.code, last.message);
        }
        if (last.code === "timeout") patienceMs *= 2;
        if (last.code === "timeout" || last.code === "connection_failed") this.#closeIdle();
        leave(this.#endpoints, endpoint);
        await call.pause(Math.max(backoffMs(failures), attempt.retryAfterMs));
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
      const chunks = response.setEncoding("utf8")[Symbol.asyncIterator]() as AsyncIterator<string, undefined>;
      return Promise.resolve({ read: async () => (await chunks.next()).value, close: () => response.destroy(), leave });
    };
    const headers = { "content-type": "application/json" };
    return this.send({ method: "POST", path, headers, body: Buffer.from(body), isDedicated: true, read }, { signal });
  }

  /** A NAT or balancer that has dropped one connection has usually dropped the others too. */
  #closeIdle(): void {
    for (const agent of [this.#pooled, this.#dedicated]) {
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
    }
  }

  /** Any answer passes. The next request takes the connection that brought it. */
  async #probe({ endpoint, patienceMs }: Attempt, signal: AbortSignal, isDedicated?: boolean): Promise<void> {
    const attempt: Attempt = { endpoint, patienceMs, phase: "connecting", retryAfterMs: 0 };
    await this.#attempt({ ...PROBE, headers: this.#credentials.current, isDedicated }, attempt, signal).catch(
      (error: unknown) => {
        if (!attempt.answer) throw error;
      },
    );
    const status = attempt.answer?.statusCode ?? 0;
    if (status < 500 && status !== 429) this.#hasSessions ??= hasSessions(attempt);
  }

  async #upload<T>(request: Request<T>, attempt: Attempt, signal: AbortSignal): Promise<T> {
    const scope = new Scope(signal);
    const supervise = async () => {
      for (;;) {
        await scope.pause(attempt.patienceMs / 2);
        if (attempt.phase === "sent") await this.#probe(attempt, scope.signal, true);
      }
    };
    supervise().catch(() => scope.abort(silence()));
    const waitMs = (request.waitMs ?? 0) + (request.body?.length ?? 0) / SLOWEST_BYTES_PER_MS;
    try {
      return await this.#attempt({ ...request, waitMs }, attempt, scope.signal);
    } finally {
      scope.abort();
    }
  }

  async #attempt<T>(request: Request<T>, attempt: Attempt, signal: AbortSignal): Promise<T> {
    signal.throwIfAborted();
    const { endpoint, patienceMs } = attempt;
    const isTls = endpoint.protocol === "https:";
    const query = Object.entries(request.query ?? {}).filter(([, value]) => value !== undefined);
    const outgoing = (isTls ? https : http).request(endpoint, {
      method: request.method,
      path: `${request.path}?${query.map((pair) => pair.join("=")).join("&")}`,
      headers: request.headers,
      agent: request.isDedicated ? this.#dedicated : this.#pooled,
    });
    const scope = new Scope(signal);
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
      const response = (attempt.answer = await scope.race(head));
      progress();
      outgoing.socket?.on("data", progress);
      const { statusCode = 0, headers } = response;
      if (statusCode === 200) return await scope.race(request.read(response, () => leave(this.#endpoints, endpoint)));
      if (statusCode === 429) attempt.retryAfterMs = retryAfterMs(headers["retry-after"]);
      throw errorOf(statusCode, String(await scope.race(readBody(response))));
    } catch (error) {
      outgoing.destroy();
      throw failureOf(error, attempt.phase === "handshake");
    } finally {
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

function hasSessions({ answer }: Attempt): boolean {
  return answer?.headers["raftkv-sessions"] !== undefined;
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
export function decoded<T>(decode: (body: Buffer, headers: http.IncomingHttpHeaders) => T): Request<T>["read"] {
  return async (response) => decode(await readBody(response), response.headers);
}

async function readBody(response: AsyncIterable<Buffer>): Promise<Buffer> {
  const chunks = [];
  let length = 0;
  for await (const chunk of response) {
    length += chunk.length;
    if (length > MAX_ANSWER_BYTES)
      throw new RaftKVError("bad_response", `the answer exceeds ${MAX_ANSWER_BYTES} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}
