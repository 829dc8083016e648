/** A keyspace's waiting messages and dead letters, and the courier that a node would run for them. */

import { Attempts, STOPPED } from "./attempts.js";
import type { Keyspace } from "./keyspace.js";
import { type Ending, type Letter, askEndpoint, errorOf, isUnknown, shown, textOf } from "./letters.js";
import type { HttpMock, SentMessage } from "./types.js";

/** Ends an exchange that never stops. */
const MAX_STEPS = 10_000;
/** The same for the steps of workflows, of which a run has up to half as many. */
const MAX_RUN_STEPS = 100_000;
const MAX_KEPT = 100_000;

interface Entry {
  letter: Letter;
  /** Set once it has an outcome. */
  ending?: Ending;
  attempts?: Attempts;
  error?: string;
}

const show = ({ letter, error }: Entry): SentMessage => ({ ...shown(letter), ...(error !== undefined && { error }) });

export class Outbox {
  readonly endpoints = new Map<string, HttpMock>();
  readonly keyspaces = new Map<string, (letter: Letter) => Promise<Ending>>();
  /** In the order of their next steps. */
  private readonly entries = new Set<Entry>();
  private readonly dead: Entry[] = [];
  private isDelivering = false;

  constructor(private readonly keyspace: Keyspace) {}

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
      else this.entries.add({ letter });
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
    for (const entry of this.entries)
      if (tokens.has(entry.letter.token)) entry.ending ??= entry.attempts?.stopped() ?? STOPPED;
  }

  /** Tries each message once, also those that are sent meanwhile. */
  async deliver(limit: number | undefined): Promise<number> {
    if (this.isDelivering) throw new Error("`deliver` is running already: await it first");
    this.isDelivering = true;
    try {
      let [steps, ofRuns] = [0, 0];
      for (const entry of this.entries) {
        if (steps === limit) break;
        if (limit === undefined && (steps - ofRuns === MAX_STEPS || ofRuns === MAX_RUN_STEPS))
          throw new Error(`stopped after ${steps} steps: if the exchange has an end, call \`deliver(steps)\``);
        if (!(await this.step(entry))) continue;
        steps++;
        if (entry.letter.step) ofRuns++;
      }
      return steps;
    } finally {
      this.isDelivering = false;
    }
  }

  private async step(entry: Entry): Promise<boolean> {
    const { letter } = entry;
    if (entry.ending && letter.token) {
      const error = errorOf(await this.keyspace.runMail({ callback: [letter, entry.ending] }));
      this.end(entry, error === undefined ? error : `its callback failed: ${error}`);
      return true;
    }
    const ending = entry.ending ?? (await this.attempt(entry));
    if (typeof ending === "string") {
      entry.error = ending;
      return false;
    }
    entry.ending = ending;
    if (letter.token) this.entries.add({ letter, ending });
    this.end(entry, letter.token ? undefined : errorOf(ending));
    return true;
  }

  /** A text is the reason why the message waits. */
  private async attempt(entry: Entry): Promise<Ending | string> {
    const { letter } = entry;
    const { to, request } = letter;
    if (to === "" || (!request && to === this.keyspace.name)) return this.keyspace.runMail({ handle: ["", letter] });
    if (!request) return this.keyspaces.get(to)?.(letter) ?? this.unmocked(`onKeyspace("${to}", …)`);
    const mock = this.endpoints.get(to);
    if (!mock) return this.unmocked(`onHttp("${to}", …)`);
    const { timeMs } = this.keyspace;
    return (entry.attempts ??= new Attempts(timeMs, request)).next(timeMs, () => askEndpoint(mock, request));
  }

  private unmocked(remedy: string): string {
    const error = `a message waits for its destination: call \`${remedy}\``;
    this.keyspace.warn([error]);
    return error;
  }

  private end(entry: Entry, error: string | undefined): void {
    this.entries.delete(entry);
    if (error === undefined) return;
    this.dead.push({ ...entry, error });
    this.keyspace.warn([`a message from "${textOf(entry.letter.from)}" is a dead letter: ${error}`]);
  }
}
