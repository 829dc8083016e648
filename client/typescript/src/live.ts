/**
 * The streams of live queries, over as many connections and nodes as it takes.
 *
 * Nodes keep nothing between streams: each request has all queries with the tags of their last results.
 *
 * Invariant: a stream is closed before the next is opened. Results are linearizable, so none goes back in time.
 */

import { createParser, type EventSourceMessage } from "eventsource-parser";
import type { Claim } from "./claim.js";
import { badResponse, errorOf, hasCode, invalid, type RaftKVError, UnavailableError } from "./errors.js";
import { parseExact } from "./json.js";
import { mayPass, retryPauseMs } from "./outage.js";
import { MAX_ANSWER_BYTES, silence } from "./retry.js";
import { Scope } from "./scope.js";
import { guarded, type Subscriber } from "./subscriber.js";

/** A node's limit for one stream. */
const MAX_QUERIES = 100;
/** Three of a node's heartbeats. */
const SILENCE_MS = 15_000;
/** While subscriptions keep changing, a stream still lasts one round, and more until all have had an outcome. */
const SETTLE_MS = 100;
const SETTLE_ROUNDS = 20;
const MAX_BACKOFF_MS = 3000;
/** The pause between the requests of a feed that may not keep a stream open. */
const POLL_MS = 1000;
const CHANGED = Symbol("changed");

export interface LiveOptions {
  /** Called when the subscriptions get or lose their connection. */
  onConnection?: (isConnected: boolean) => unknown;
  /** Subscriptions outlast a deleted keyspace, and go on with the next one of that name. */
  followRestores?: boolean;
}

/** The body of an answer. */
export interface Stream {
  /** The next text, or `undefined` at the end. */
  read(): Promise<string | undefined>;
  close(): void;
  /** Gives its node up. */
  leave(): void;
}

/** Posts to the first node that accepts, within the client's timeout. */
type Open = (path: string, body: string, signal: AbortSignal) => Promise<Stream>;

/** Gives a claim if streams share their connections with other tabs. */
type Share = (interrupt: () => void, signal: AbortSignal) => Claim | undefined;

/** A captive portal answers with 200 too. */
export function checkStream(contentType: string | null | undefined): void {
  if (!contentType?.startsWith("text/event-stream")) throw badResponse("it is no stream of events");
}

/** The subscriptions of one client. */
export class Live {
  readonly followsRestores: boolean;
  readonly #feeds = new Set<Feed>();
  readonly #onConnection: LiveOptions["onConnection"];
  #isConnected: boolean | undefined;

  constructor(
    readonly open: Open,
    readonly closed: AbortSignal,
    { onConnection, followRestores }: LiveOptions,
    readonly share?: Share,
  ) {
    if (onConnection !== undefined && typeof onConnection !== "function")
      throw invalid("onConnection must be a function");
    this.#onConnection = onConnection;
    this.followsRestores = followRestores === true;
  }

  /** `root` is the path of the keyspace. */
  subscribe(root: string, subscriber: Subscriber): () => void {
    this.closed.throwIfAborted();
    const shared = [...this.#feeds].find((feed) => feed.root === root && feed.hasRoom);
    if (shared) return shared.add(subscriber);
    const feed = new Feed(this, root);
    this.#feeds.add(feed);
    void feed.run().then(() => {
      this.#feeds.delete(feed);
      this.report();
    });
    return feed.add(subscriber);
  }

  report(): void {
    const states = [...this.#feeds].flatMap((feed) => feed.isConnected ?? []);
    const isConnected = !states.includes(false);
    if (states.length === 0 || isConnected === this.#isConnected || this.closed.aborted) return;
    this.#isConnected = isConnected;
    void guarded(() => this.#onConnection?.(isConnected));
  }
}

/** The subscriptions that share a stream. It ends with the last of them. */
class Feed {
  isConnected: boolean | undefined;
  readonly #subscribers = new Map<string, Subscriber>();
  readonly #life: Scope;
  readonly #claim: Claim | undefined;
  /** That of the present request. */
  #scope: Scope | undefined;
  #ids = 0;
  #onChange: (() => void) | undefined;
  #failures = 0;

  constructor(
    readonly live: Live,
    readonly root: string,
  ) {
    this.#life = new Scope(live.closed);
    this.#life.signal.addEventListener("abort", () => {
      for (const id of this.#subscribers.keys()) this.#remove(id)?.stop();
    });
    this.#claim = live.share?.(() => this.#scope?.abort(CHANGED), this.#life.signal);
  }

  get hasRoom(): boolean {
    return !this.#life.signal.aborted && this.#subscribers.size < MAX_QUERIES;
  }

  add(subscriber: Subscriber): () => void {
    const id = String(++this.#ids);
    this.#subscribers.set(id, subscriber);
    this.#onChange?.();
    return () => {
      this.#remove(id);
      subscriber.stop();
    };
  }

  #remove(id: string): Subscriber | undefined {
    const subscriber = this.#subscribers.get(id);
    if (this.#subscribers.delete(id)) this.#onChange?.();
    if (this.#subscribers.size === 0) this.#life.abort();
    return subscriber;
  }

  async run(): Promise<void> {
    for (let pauseMs = 0; ;) {
      // Even a pause of 0 gathers the subscriptions of one rendering into one request.
      await this.#life.pause(pauseMs).catch(() => {});
      if (this.#life.signal.aborted) return;
      const sent = [...this.#subscribers];
      const scope = (this.#scope = new Scope(this.#life.signal));
      const error = await this.#follow(sent, scope).catch((error: unknown) => error);
      scope.abort();
      if (this.#life.signal.aborted) return;
      if (error !== undefined && error !== CHANGED) this.#refused(sent, error as RaftKVError);
      pauseMs = this.#failures && retryPauseMs(error, this.#failures, MAX_BACKOFF_MS);
    }
  }

  #refused(sent: [string, Subscriber][], error: RaftKVError): void {
    this.#failures++;
    this.#setConnected(false);
    if (error instanceof UnavailableError) return this.#subscribers.forEach((one) => one.fail(error, "outage"));
    const hasBegun = sent.some(([, one]) => one.wasAccepted);
    // A certificate that was never trusted is a mistake in the settings.
    if (mayPass(error) && (hasBegun || error.code !== "tls_failed"))
      return this.#subscribers.forEach((one) => one.fail(error, error.code));
    // A restore may bring a deleted keyspace back.
    if (this.live.followsRestores && hasCode(error, "unknown_keyspace") && hasBegun)
      return this.#subscribers.forEach((one) => one.fail(error, "deleted"));
    // A new query may be the cause, for example by its size. The others then try again without it.
    const added = sent.filter(([, one]) => !one.wasAccepted);
    for (const [id] of added.length > 0 ? added : sent) this.#remove(id)?.end(error);
  }

  /** Returns when the stream has to be replaced. */
  async #follow(sent: [string, Subscriber][], scope: Scope): Promise<void> {
    const isPoll = this.#claim?.mayStream === false;
    const changed = new Promise<void>((resolve) => (this.#onChange = resolve));
    const body = `{"queries":[${sent.map(([id, one]) => one.query(id, isPoll)).join()}]}`;
    const stream = await this.live.open(`${this.root}/live`, body, scope.signal);
    const openedAt = performance.now();
    for (const [, one] of sent) one.wasAccepted = true;
    void Promise.allSettled([changed, this.#settle(sent, scope)]).then(() => scope.abort(CHANGED));
    try {
      this.#setConnected(true);
      await this.#read(stream, scope, isPoll ? new Set(sent.map(([id]) => id)) : undefined);
      stream.close();
      this.#failures = 0;
      await scope.pause(POLL_MS);
    } catch (error) {
      if (error === CHANGED || performance.now() - openedAt > MAX_BACKOFF_MS) this.#failures = 0;
      if (error === CHANGED) return;
      this.#failures++;
      // The next request renews the token, or is refused.
      if (hasCode(error, "unauthenticated")) return;
      if (!(error instanceof UnavailableError)) throw error;
      stream.leave();
      this.#setConnected(false);
    } finally {
      stream.close();
    }
  }

  async #settle(sent: [string, Subscriber][], scope: Scope): Promise<void> {
    for (let round = 0; round < SETTLE_ROUNDS; round++) {
      await scope.pause(SETTLE_MS);
      if (!sent.some(([id]) => this.#subscribers.get(id)?.lacksOutcome)) return;
    }
  }

  /** Returns only for a poll, once its `awaited` queries have had an outcome. */
  async #read(stream: Stream, scope: Scope, awaited?: Set<string>): Promise<void> {
    const parser = createParser({
      maxBufferSize: MAX_ANSWER_BYTES,
      onEvent: (message) => this.#dispatch(message, awaited),
      onError: () => {
        throw badResponse("its stream is malformed");
      },
    });
    while (awaited?.size !== 0) {
      scope.abortAfter(SILENCE_MS, silence);
      const text = await scope.race(stream.read().catch(() => undefined));
      if (text === undefined) throw new UnavailableError("connection_failed", "the stream has ended");
      parser.feed(text);
    }
  }

  #dispatch({ event, data }: EventSourceMessage, awaited?: Set<string>): void {
    const { id, tag, result, status } = fieldsOf(data);
    awaited?.delete(id);
    if (event === "end") throw errorOf(status, data);
    if (event === "error") this.#subscribers.get(id)?.fail(errorOf(status, data));
    if (event === "result") this.#subscribers.get(id)?.give(tag, result);
  }

  #setConnected(isConnected: boolean): void {
    this.isConnected = isConnected;
    this.live.report();
  }
}

function fieldsOf(data: string) {
  try {
    return Object(parseExact(data)) as { id: string; tag: string; result: unknown; status: number };
  } catch {
    throw badResponse("an event is malformed");
  }
}
