/** A keyspace's waiting messages and dead letters, in their order. The tool has the node's rules for them. */

import type { Keyspace } from "./keyspace.js";
import { type Ending, type Letter, type Step, askEndpoint, errorOf, isUnknown, shown, textOf } from "./letters.js";
import type { EndpointSettings, HttpMock, SentMessage } from "./types.js";

/** Ends an exchange that never stops. */
const MAX_STEPS = 10_000;
/** The same for the steps of workflows, of which a run has up to half as many. */
const MAX_RUN_STEPS = 100_000;
const MAX_KEPT = 100_000;

interface Entry {
  letter: Letter;
  /** Set once it has an outcome. */
  ending?: Ending;
  /** The next time at which a request is retried, answered or given up. Unset if that is not known. */
  dueMs?: number | undefined;
  isRecalled?: boolean;
  /** Whether the tool still has it as a dead letter. */
  isResent?: boolean;
  error?: string | undefined;
}

interface Delivery {
  /** Whether requests skip the pause that a node would make before a retry. */
  isHurried: boolean;
  steps?: number | undefined;
  matches?: (message: SentMessage) => boolean;
}

const show = ({ letter, error }: Entry): SentMessage => ({ ...shown(letter), ...(error !== undefined && { error }) });

export class Outbox {
  readonly keyspaces = new Map<string, (letter: Letter) => Promise<Ending>>();
  isDelivering = false;
  private readonly endpoints = new Map<string, [HttpMock, EndpointSettings]>();
  /** In the order of their next steps. */
  private readonly entries = new Set<Entry>();
  private readonly dead: Entry[] = [];

  constructor(private readonly keyspace: Keyspace) {}

  mock(endpoint: string, mock: HttpMock, settings: EndpointSettings): void {
    this.endpoints.set(endpoint, [mock, settings]);
    for (const entry of this.entries) if (entry.letter.to === endpoint) entry.dueMs = undefined;
  }

  /** The next time at which a request is retried, answered or given up. */
  dueMs(): number {
    let first = Infinity;
    for (const { letter, ending, dueMs = this.keyspace.timeMs } of this.entries)
      if (letter.request && !ending) first = Math.min(first, dueMs);
    return first;
  }

  add(letters: Letter[]): void {
    for (const letter of letters) this.entries.add({ letter });
    if (letters.length > 0 && this.entries.size + this.dead.length > MAX_KEPT)
      throw new RangeError(`a test's keyspace keeps ${MAX_KEPT} messages and dead letters: call \`deliver\` earlier`);
  }

  waiting(): SentMessage[] {
    return [...this.entries].map(show);
  }

  deadLetters(): SentMessage[] {
    return this.dead.map(show);
  }

  retryDeadLetters(): void {
    for (const entry of this.dead.splice(0)) {
      const { letter, ending } = entry;
      if (ending && letter.token) this.entries.add({ letter, ending });
      else if (ending && isUnknown(ending)) this.dead.push(entry);
      else this.entries.add({ letter, isResent: true });
    }
  }

  drop(): void {
    for (const entry of this.entries) entry.ending ??= { unknown: "the message was dropped" };
  }

  /** Ends the requests of a run that have no outcome yet. */
  recall(type: string, key: string, name: string): void {
    for (const entry of this.entries) {
      const { request, from, token } = entry.letter;
      const [, of, run] = /^([^/]*)\/w\d+\/\d+\/(.*)$/s.exec(textOf(token)) ?? [];
      if (request && textOf(from) === key && of === type && run === name)
        entry.ending ??= { unknown: "the message was dropped" };
    }
  }

  /** Makes no further attempt of the requests with these tokens. */
  stop(tokens: Set<string>): void {
    for (const entry of [...this.entries]) {
      const { request, token } = entry.letter;
      if (!request || entry.ending || entry.isRecalled || !tokens.has(token)) continue;
      [entry.isRecalled, entry.dueMs] = [true, undefined];
      // A delivery that has passed it comes to it again.
      this.entries.delete(entry);
      this.entries.add(entry);
    }
  }

  /** Tries each message once, also those that are sent meanwhile. */
  async deliver({ isHurried, steps: limit, matches }: Delivery): Promise<number> {
    if (this.isDelivering) throw new Error("`deliver` is running already: await it first");
    this.isDelivering = true;
    try {
      let [steps, ofRuns] = [0, 0];
      const passedOver = new Set<string>();
      for (const entry of this.entries) {
        if (steps === limit) break;
        if (limit === undefined && (steps - ofRuns === MAX_STEPS || ofRuns === MAX_RUN_STEPS))
          throw new Error(`stopped after ${steps} steps: if the exchange has an end, call \`deliver(steps)\``);
        const { to, from, key, request, step } = entry.letter;
        if (matches) {
          const pair = `${to} ${from} ${key}`;
          if (!matches(show(entry)) || passedOver.has(pair)) {
            if (!request) passedOver.add(pair);
            continue;
          }
        }
        if (!isHurried && !entry.ending && (entry.dueMs ?? 0) > this.keyspace.timeMs) continue;
        if (!(await this.step(entry, isHurried))) continue;
        steps++;
        if (step) ofRuns++;
      }
      return steps;
    } finally {
      this.isDelivering = false;
    }
  }

  private async step(entry: Entry, isHurried: boolean): Promise<boolean> {
    const { letter } = entry;
    if (entry.isResent) {
      entry.isResent = false;
      await this.keyspace.errand({ resend: { number: letter.number } });
    }
    if (entry.ending && letter.token) {
      const error = errorOf(await this.keyspace.runMail({ callback: [letter, entry.ending] }));
      await this.end(entry, error === undefined ? error : `its callback failed: ${error}`);
      return true;
    }
    const ending = entry.ending ?? (await (letter.request ? this.call(entry, isHurried) : this.send(entry)));
    if (!ending) return false;
    if (letter.token) {
      this.entries.delete(entry);
      this.entries.add({ letter, ending });
    } else {
      entry.ending = ending;
      await this.end(entry, errorOf(ending));
    }
    return true;
  }

  /** None if the message keeps waiting. */
  private async send(entry: Entry): Promise<Ending | undefined> {
    const { letter } = entry;
    if (letter.to === "" || letter.to === this.keyspace.name) return this.keyspace.runMail({ handle: ["", letter] });
    const mock = this.keyspaces.get(letter.to);
    if (!mock) this.warnOfMock(entry, `onKeyspace("${letter.to}", …)`);
    return mock?.(letter);
  }

  /** Makes at most one attempt of a request. */
  private async call(entry: Entry, hurried: boolean): Promise<Ending | undefined> {
    const { number, to, request } = entry.letter;
    const [[mock, settings] = [], recalled] = [this.endpoints.get(to), entry.isRecalled ?? false];
    let step = await this.keyspace.errand<Step>({ poll: { number, settings, hurried, recalled } });
    if (step === "ask" && mock && request) {
      const response = await askEndpoint(mock, request);
      step = await this.keyspace.errand<Step>({ answer: { number, settings, response } });
    }
    if (step === "ask") throw new Error("the tool asks for a mock that it was not told of");
    if ("ending" in step) return step.ending;
    // The mock may have had the run cancelled.
    entry.dueMs = entry.isRecalled && !recalled ? undefined : (step.dueMs ?? Infinity);
    if (mock) entry.error = step.error ?? undefined;
    else this.warnOfMock(entry, `onHttp("${to}", …)`);
    return undefined;
  }

  private warnOfMock(entry: Entry, remedy: string): void {
    const error = `a message waits for its destination: call \`${remedy}\``;
    if (entry.error !== error) this.keyspace.warn([error]);
    entry.error = error;
  }

  private async end(entry: Entry, error: string | undefined): Promise<void> {
    this.entries.delete(entry);
    await this.keyspace.errand({ end: { number: entry.letter.number, dead: error !== undefined } });
    if (error === undefined) return;
    this.dead.push({ ...entry, error });
    this.keyspace.warn([`a message from "${textOf(entry.letter.from)}" is a dead letter: ${error}`]);
  }
}
