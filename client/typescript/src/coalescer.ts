/**
 * Sends concurrent calls in one request, for either transport. It carries only first attempts: a retry goes alone, so
 * a call cannot fail twice because of its batch.
 *
 * Invariant: a call is handed back to go alone only if no node has run it.
 */

import { type Answer, answerReader, type Call, encodeBatch, sizeOf } from "./batch.js";
import { badResponse, hasCode } from "./errors.js";
import { Scope } from "./scope.js";

/** Twice this can be in flight, which a node's bound on concurrent slow reads admits. */
const MAX_CALLS = 128;
/** Takes half of the first patience at the slowest steady rate. */
const MAX_BATCH_BYTES = 32 << 10;
const MAX_CALL_BYTES = 16 << 10;
const REFUSED_MS = 60_000;
/** Failures in a row count as a refusal: a proxy may close the connection instead. */
const MAX_FAILURES = 3;
const REFUSALS_OF_ANY_CALL = ["unauthenticated", "unknown_keyspace", "resource_exhausted"];

/** One attempt of a call or of a batch. */
export interface Attempt {
  readonly endpoint: URL;
  /** The keyspace's part of the path. */
  readonly root: string;
  readonly credentials: Record<string, string>;
  readonly patienceMs: number;
  phase: "connecting" | "handshake" | "sent";
  /** Set when the head of the answer has come. */
  status?: number;
  retryAfterMs: number;
}

export interface Batch {
  attempt: Attempt;
  scope: Scope;
  body: Uint8Array;
  /** Takes the body of a 200. */
  onChunk: (chunk: Uint8Array) => void;
}

interface Member {
  call: Call;
  attempt: Attempt;
  resolve: (answer: Answer | undefined) => void;
  reject: (error: unknown) => void;
  /** Set once it is in a batch. */
  abandon?: () => void;
}

export class Coalescer {
  /** The most calls of a batch, for the endpoints that take any. */
  readonly #offers = new Map<URL, number>();
  readonly #refusedUntil = new Map<URL, number>();
  readonly #failures = new Map<URL, number>();
  readonly #waiting = new Set<Member>();
  #inFlight = 0;
  #isScheduled = false;

  /** `defer` runs its argument once the calls of this moment have been made. */
  constructor(
    readonly life: Scope,
    readonly post: (batch: Batch) => Promise<unknown>,
    readonly defer: (flush: () => void) => unknown,
  ) {}

  /** Takes the header `raftkv-batch` of each answer. Some refusals lack it on any node. */
  note(endpoint: URL, status: number, header: unknown): void {
    const most = Number(header);
    if (most > 1 && performance.now() >= (this.#refusedUntil.get(endpoint) ?? 0)) this.#offers.set(endpoint, most);
    else if (status === 200) this.#offers.delete(endpoint);
  }

  /** Gives the call's answer, or nothing if the caller has to send it alone. */
  send(call: Call, attempt: Attempt, scope: Scope): Promise<Answer | undefined> | undefined {
    if (!this.#offers.has(attempt.endpoint) || sizeOf(call) > MAX_CALL_BYTES) return undefined;
    return new Promise((resolve, reject) => {
      const member: Member = { call, attempt, resolve, reject };
      this.#waiting.add(member);
      scope.onAbort((reason) => {
        this.#waiting.delete(member);
        member.abandon?.();
        member.reject(reason);
      });
      this.#schedule();
    });
  }

  get #canFlush(): boolean {
    return this.#waiting.size > 0 && this.#inFlight <= MAX_CALLS;
  }

  #schedule(): void {
    if (this.#isScheduled || !this.#canFlush) return;
    this.#isScheduled = true;
    this.defer(() => {
      this.#isScheduled = false;
      while (this.#canFlush) this.#flush();
    });
  }

  /** Sends the calls that have waited longest. */
  #flush(): void {
    const groups: { attempt: Attempt; members: Member[]; bytes: number }[] = [];
    let taken = 0;
    for (const member of this.#waiting) {
      const { attempt, call } = member;
      const group = groups.findLast((group) => canShare(group.attempt, attempt));
      const hasRoom = group && group.members.length < (this.#offers.get(attempt.endpoint) ?? 0);
      if (hasRoom && group.bytes + sizeOf(call) <= MAX_BATCH_BYTES) {
        group.members.push(member);
        group.bytes += sizeOf(call);
      } else groups.push({ attempt, members: [member], bytes: sizeOf(call) });
      this.#waiting.delete(member);
      if (++taken === MAX_CALLS) break;
    }
    for (const { attempt, members } of groups) {
      const patienceMs = Math.min(...members.map((member) => member.attempt.patienceMs));
      if (members.length === 1) members[0]?.resolve(undefined);
      else void this.#run(members, { ...attempt, patienceMs });
    }
  }

  async #run(members: Member[], attempt: Attempt): Promise<void> {
    const scope = new Scope(this.life);
    const open = new Set(members);
    let answered = 0;
    const close = (member: Member) => {
      if (!open.delete(member)) return;
      this.#inFlight--;
      this.#schedule();
      // Closing the connection gives up the abandoned calls.
      if (open.size === 0 && answered < members.length) scope.abort();
    };
    this.#inFlight += members.length;
    for (const member of members) {
      // Even if it is abandoned while the batch connects, it is sent with the others.
      member.attempt.phase = "sent";
      member.abandon = () => close(member);
    }
    const onChunk = answerReader((index, answer) => {
      const member = members[index];
      if (!member) throw badResponse("a batch's record belongs to no call");
      if (answered++ === 0) this.#failures.delete(attempt.endpoint);
      member.resolve(answer);
      close(member);
    });
    try {
      await this.post({ attempt, scope, body: encodeBatch(members.map(({ call }) => call)), onChunk });
      if (open.size > 0) throw badResponse("a batch's answer lacks a call");
    } catch (error) {
      if (open.size > 0) this.#fail(open, attempt, error);
      open.forEach(close);
    } finally {
      scope.detach();
    }
  }

  #fail(members: Set<Member>, { endpoint, phase, status = 0 }: Attempt, error: unknown): void {
    // Batches that fail together count once.
    const failures = (this.#failures.get(endpoint) ?? 0) + Number(this.#offers.delete(endpoint));
    const isRefused = status >= 400 && status < 500;
    if (!hasCode(error, ...REFUSALS_OF_ANY_CALL)) {
      this.#failures.set(endpoint, failures);
      // Such as by a proxy that lacks the path.
      if (isRefused || failures >= MAX_FAILURES) this.#refusedUntil.set(endpoint, performance.now() + REFUSED_MS);
    }
    for (const member of members) {
      member.attempt.phase = isRefused ? "connecting" : phase;
      if (isRefused) member.resolve(undefined);
      else member.reject(error);
    }
  }
}

/** A batch has the least patience of its calls, so these must be within one power of two. */
function canShare(a: Attempt, b: Attempt): boolean {
  const isAsPatient = Math.clz32(a.patienceMs) === Math.clz32(b.patienceMs);
  return a.endpoint === b.endpoint && a.root === b.root && a.credentials === b.credentials && isAsPatient;
}
