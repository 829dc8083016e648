/** `raftkv-plugin/testing`: runs a plugin's module in the node's sandbox, with its rows in memory. */

import type { TypeDescription } from "../src/description.js";
import type { User } from "../src/visitors/types.js";
import { Keyspace, type Version, load, typeOf, whole } from "./keyspace.js";
import { askKeyspace, hex } from "./letters.js";
import { passTime } from "./time.js";
import { ask } from "./tool.js";
import { type Results, type Transaction, TransactionCall, checked } from "./transaction.js";
import { CallError, type HttpMock, type KeyspaceMock, type SentMessage } from "./types.js";
import type {
  EndpointSettings,
  EventOf,
  Handle,
  LogLine,
  Replayed,
  RunState,
  StartOptions,
  State,
  SwitchOptions,
  WebhookOptions,
} from "./types.js";
import { encodeArguments, revive } from "./values.js";

export * from "./types.js";
export type { TestObjects, Transaction, TransactionCall };

/** The names under which `$show` lists timers, callbacks and runs. */
const [TIMERS, CALLBACKS, RUNS] = ["$timers", "$callbacks", "$workflows"];
const ROWS_PER_PAGE = 100;
/** Ends `finish` for a run that restarts for ever. */
const MAX_SLEEPS = 10_000;

/** Whether a transaction's function is running. */
let isDescribing = false;

interface Shown {
  fields: State["fields"];
  tables: Record<string, { rows: { key: unknown; value: unknown }[]; cursor: string | null }>;
}

/**
 * Starts an empty keyspace whose main type has the class `T`.
 *
 * @param source A source file, a project or a built module, relative to the project's folder.
 */
export async function testObjects<T>(source = "src/index.ts", options: StartOptions = {}): Promise<TestObjects<T>> {
  const timeMs = whole("the time in milliseconds since 1970", options.time?.getTime() ?? Date.UTC(2030, 0));
  const { name = "test" } = options;
  if (!/^[\w.-]{1,64}$/.test(name)) throw new RangeError(`"${name}" cannot name a keyspace`);
  const version = await load(source);
  const keyspace = new Keyspace(await ask({ create: [version.module, timeMs] }), name, { version });
  await keyspace.activate({ version }, options);
  return new TestObjects(keyspace, version);
}

/** A keyspace as the callers of one version see it. After a switch it calls the new version, as an old client does. */
class TestObjects<T> {
  /** The stored name of the objects' type, which is "" for the main one. */
  private readonly typeName: string;

  constructor(
    private readonly keyspace: Keyspace,
    private readonly version: Version,
    private readonly type: TypeDescription = version.interface,
    private readonly user?: User,
  ) {
    this.typeName = type === version.interface ? "" : type.name;
  }

  /** The same keyspace, in which `at`, `state` and `events` are those of the type with this name in `types`. */
  of<Other>(name: string): TestObjects<Other> {
    if (typeof name !== "string")
      throw new TypeError('give the class as a type and its name as a string, as in `of<Stock>("Stock")`');
    const types = [this.version.interface, ...(this.version.interface.types ?? [])];
    const type = types.find((one) => one.name === name);
    if (!type)
      throw new TypeError(`there is no type "${name}"; the types are ${types.map((one) => one.name).join(", ")}`);
    return new TestObjects(this.keyspace, this.version, type, this.user);
  }

  /** The same keyspace, in which `at` calls as this end user, and so reaches only the methods with the tag `@web`. */
  asUser(id: string, claims: User["claims"] = {}, issuer = "test"): TestObjects<T> {
    if (typeof id !== "string" || id === "") throw new TypeError('an end user has an id, as in `asUser("ada")`');
    return new TestObjects(this.keyspace, this.version, this.type, { id, issuer, claims });
  }

  /** The object with this key, called by this user of the operator or by none. */
  at(key: string, { caller }: { caller?: string } = {}): Handle<T> {
    return this.handle(key, caller, async (describe) => {
      if (isDescribing) throw new TypeError("this call would run outside the transaction: use `tx.object`");
      const call = describe();
      return call.revive(await this.keyspace.run({ call: call.request }));
    }) as Handle<T>;
  }

  /** Runs the calls that `build` returns, all or none. A `CallError` has the position of the failed one in `call`. */
  async transact<const C extends readonly TransactionCall[]>(
    build: (tx: Transaction) => C,
    { caller }: { caller?: string } = {},
  ): Promise<Results<C>> {
    if (this.user) throw new TypeError("an end user cannot run transactions");
    const described: TransactionCall[] = [];
    const object = (objects: TestObjects<unknown>, key: string) =>
      objects.handle(key, caller, (describe) => {
        described.push(describe());
        return described.at(-1);
      });
    let calls;
    try {
      isDescribing = true;
      calls = checked(build({ object } as Transaction), described, this.keyspace);
    } finally {
      isDescribing = false;
    }
    const answers = await this.keyspace.transact(calls.map(({ request }) => request));
    return calls.map((call, position) => call.revive(answers[position])) as Results<C>;
  }

  /** Calls a method with the tag `@webhook`, such as `Order.shipped`, as a node does once it has checked the signature. */
  async webhook(key: string, method: string, { body = "", headers = {}, name }: WebhookOptions = {}): Promise<unknown> {
    const [short = "", of = this.type.name] = method.split(".").reverse();
    const { type, typeName } = this.of(of);
    const found = type.methods.find((one) => one.webhook && one.name === short);
    if (!found) throw new TypeError(`${type.name} has no method "${short}" with \`/** @webhook */\``);
    const webhook = {
      key,
      method: typeName ? `${typeName}.${short}` : short,
      head: { name: name ?? short, headers: Object.fromEntries(new Headers(headers)) },
      body: hex(typeof body === "string" || body instanceof Uint8Array ? body : JSON.stringify(body)),
    };
    return revive(await this.keyspace.run({ webhook }), [found.result], this.version.interface.$defs);
  }

  /** An object's run with its steps, or `undefined` if there is none of this name. */
  async run(key: string, name: string): Promise<RunState | undefined> {
    return this.existingRun(key, name).catch((error: unknown) => {
      if (error instanceof CallError && error.code === "unknown_run") return undefined;
      throw error;
    });
  }

  /**
   * Delivers messages and lets the run's sleeps and retries pass, until it has ended. It rejects if the run waits for
   * anything else, such as a signal or a mock.
   */
  async finish(key: string, name: string): Promise<RunState> {
    await this.deliver();
    for (let sleeps = 0; sleeps <= MAX_SLEEPS; sleeps++) {
      const run = await this.existingRun(key, name);
      if (run.status !== "running") return run;
      if (run.error) throw new CallError("held", 500, `the run "${name}" is held: ${run.error.message}`);
      const waiting = run.steps.filter(({ status }) => status === "waiting");
      // The sleeps of a child, and those before the last page of steps, show only as timers.
      const isHidden = run.first_step !== undefined || waiting.some(({ child }) => child);
      const hiddenMs = (isHidden ? this.keyspace.wakeMs : null) ?? Infinity;
      const dueMs = Math.min(hiddenMs, ...waiting.flatMap((step) => step.due_ms ?? []));
      const isCalling = isHidden || waiting.some(({ kind }) => kind === "http");
      if (dueMs === Infinity && !(isCalling && this.keyspace.outbox.dueMs() < Infinity)) {
        const steps = waiting.map(({ kind, target, method }) => [kind, target, method].filter(Boolean).join(" "));
        throw new Error(`the run "${name}" still waits for: ${steps.join(", ")}`);
      }
      await passTime(this.keyspace, Math.max(dueMs, this.keyspace.timeMs + 1), isCalling);
      this.keyspace.reportHeld();
    }
    throw new Error(`the run "${name}" has not ended after ${MAX_SLEEPS} sleeps: use \`runFor\` and \`deliver\``);
  }

  /** Cancels a run as an operator does. With `force`, it ends at once and runs no more code. */
  async cancel(key: string, name: string, { force = false }: { force?: boolean } = {}): Promise<void> {
    const call = { key, method: this.ofType("$cancel"), arguments: JSON.stringify({ name, force }) };
    await this.keyspace.run({ call });
    if (force) this.keyspace.outbox.recall(this.typeName, key, name);
  }

  /** Retries a held run or resumes a failed one, as an operator does. Gives `false` if it is done or cancelled. */
  async retry(key: string, name: string): Promise<boolean> {
    const call = { key, method: this.ofType("$retry"), arguments: JSON.stringify({ name }) };
    return (await this.keyspace.run({ call })) as boolean;
  }

  /** The plugin's time, which only `runFor` and `finish` move. */
  now(): Date {
    return new Date(this.keyspace.timeMs);
  }

  /**
   * Lets time pass as on a node: timers fire, messages are delivered, and requests are retried, each at its time. With
   * `deliver: false`, only timers fire. Afterwards it rejects with the first failure of a timer or a run.
   */
  async runFor(milliseconds: number, { deliver = true }: { deliver?: boolean } = {}): Promise<void> {
    const { keyspace } = this;
    const runFor = whole("the time in milliseconds", milliseconds);
    // A mock that lets time pass is in the middle of a delivery.
    if (deliver && !keyspace.outbox.isDelivering) await passTime(keyspace, keyspace.timeMs + runFor);
    else await keyspace.run({ runFor });
    keyspace.reportHeld();
  }

  /**
   * Delivers messages and runs callbacks, until all that are left wait for a mock or for time, or for this many steps.
   * Gives the number of steps. A message's handler is one, and its callback another. It rejects if a run is newly held.
   *
   * No time passes. A request that has failed is tried once more, unless its `Retry-After` forbids that.
   */
  async deliver(steps?: number): Promise<number> {
    if (steps !== undefined) whole("the number of steps", steps);
    const count = await this.keyspace.outbox.deliver({ isHurried: true, steps });
    this.keyspace.reportHeld();
    return count;
  }

  /**
   * Delivers only the messages that match, so that a test chooses the order of answers:
   * `deliverOnly(({ key }) => key === "jam")`. As on a node, no message overtakes another between the same keys.
   */
  async deliverOnly(matches: (message: SentMessage) => boolean): Promise<number> {
    const count = await this.keyspace.outbox.deliver({ isHurried: true, matches });
    this.keyspace.reportHeld();
    return count;
  }

  /** Answers the requests to an endpoint. The responses are bounded, retried and turned into outcomes as on a node. */
  onHttp(endpoint: string, mock: HttpMock, settings: EndpointSettings = {}): void {
    this.keyspace.outbox.mock(endpoint, mock, settings);
  }

  /** Gives the messages for another keyspace to a mock, or to one from `testObjects`. */
  onKeyspace<Other>(name: string, target: KeyspaceMock | TestObjects<Other>): void {
    this.keyspace.outbox.keyspaces.set(name, (letter) =>
      target instanceof TestObjects
        ? target.keyspace.runMail({ handle: [this.keyspace.name, letter] })
        : askKeyspace(target, letter),
    );
  }

  /** The waiting messages of all types. A delayed one is a timer until it is due. */
  outbox(): SentMessage[] {
    return this.keyspace.outbox.waiting();
  }

  /** The messages that failed without a callback, or whose callback failed. */
  deadLetters(): SentMessage[] {
    return this.keyspace.outbox.deadLetters();
  }

  /** Has the next `deliver` send the refused dead letters again, or run their callbacks if those failed. */
  retryDeadLetters(): void {
    this.keyspace.outbox.retryDeadLetters();
  }

  /** Has the next `deliver` end the undelivered messages as "unknown", as `outbox drop` does. */
  dropMessages(): void {
    this.keyspace.outbox.drop();
  }

  /** Takes this type's events so far. */
  events<Event = EventOf<T>>(): { key: string; event: Event }[] {
    return this.keyspace.takeEvents(this.typeName) as { key: string; event: Event }[];
  }

  /** Takes the plugin's log lines so far. */
  logs(): LogLine[] {
    return this.keyspace.logs.splice(0);
  }

  /** Takes the warnings so far, of dead letters, missing mocks, and high use of fuel. They are also printed. */
  warnings(): string[] {
    return this.keyspace.warnings.splice(0);
  }

  /** An object's fields, tables and timers, or `undefined` if it does not exist. */
  async state(key: string): Promise<State | undefined> {
    const show = async (page?: object): Promise<Shown> =>
      (await this.inspect("$show", { key, limit: ROWS_PER_PAGE, ...page })) as Shown;
    const first = await show().catch((error: unknown) => {
      if (!(error instanceof CallError && error.code === "not_found")) throw error;
    });
    if (!first) return undefined;
    const all: State["tables"] = {};
    for (const table of Object.keys(first.tables).filter((name) => name !== RUNS)) {
      const rows: [unknown, unknown][] = (all[table] = []);
      let page: Shown["tables"][string] | undefined = first.tables[table];
      while (page) {
        for (const row of page.rows) rows.push([row.key, row.value]);
        page = page.cursor === null ? undefined : (await show({ table, after: page.cursor })).tables[table];
      }
    }
    const { [TIMERS]: timers = [], [CALLBACKS]: callbacks, ...tables } = all;
    return {
      fields: first.fields,
      tables,
      timers: Object.fromEntries(timers) as State["timers"],
      ...(callbacks && { callbacks: callbacks.map(([, call]) => call) }),
    };
  }

  /**
   * Runs a record from `raft-kv-client plugin faults --save`: `assert.ok(replayed.passes, replayed.report)`. It rejects
   * if the file is no record of this plugin, or if the call reads a row that the record lacks.
   *
   * The keyspace then has the record's rows with the call's writes, and the record's time and configuration. For later
   * calls, rows that the record lacks are absent.
   *
   * @param file The record, relative to the project's folder.
   */
  async replay(file: string): Promise<Replayed> {
    return this.keyspace.replay(file);
  }

  /** Sets the keyspace's configuration. It rejects with a `SwitchError` if the plugin refuses that. */
  async setConfig(config: string): Promise<void> {
    await this.keyspace.activate(this.keyspace.active, { config, finish: false });
  }

  /**
   * Activates another version, with its steps up or down, and gives the same keyspace with its types. It rejects with
   * a `SwitchError` if a node would refuse the switch, or report breaks.
   */
  async switchTo<Next>(source: string, options: SwitchOptions = {}): Promise<TestObjects<Next>> {
    const version = await load(source);
    await this.keyspace.activate({ ...this.keyspace.active, version }, options);
    return new TestObjects(this.keyspace, version);
  }

  /** Switches to the previous version, with the settings that it had. */
  async rollback(options: SwitchOptions = {}): Promise<void> {
    if (!this.keyspace.previous) throw new Error("there is no previous version: call `switchTo` first");
    await this.keyspace.activate(this.keyspace.previous, options);
  }

  /** An object whose methods give their calls to `use`. */
  private handle(key: string, caller: string | undefined, use: (describe: () => TransactionCall) => unknown): object {
    const [{ $defs }, { user }] = [this.version.interface, this];
    if (user && caller !== undefined) throw new TypeError("an end user's call has no `caller`");
    const prefix = this.typeName && `${this.typeName}.`;
    const calls = this.type.methods
      .filter(({ kind, message, webhook }) => kind !== "timer" || message || webhook)
      .map((method) => {
        const name = prefix + method.name;
        const describe = (values: unknown[]) => {
          if (method.webhook)
            throw new TypeError(`only a webhook calls this: use \`webhook(key, "${name}", { body })\``);
          const call = { key, caller, user, method: name, arguments: encodeArguments(method, values) };
          return new TransactionCall(this.keyspace, call, (answer) => revive(answer, [method.result], $defs));
        };
        return [method.name, (...values: unknown[]) => use(() => describe(values))] as const;
      });
    return Object.fromEntries(calls);
  }

  private async existingRun(key: string, name: string): Promise<RunState> {
    const run = (await this.inspect("$run", { key, name })) as RunState;
    const { version } = this.keyspace.active;
    const workflow = typeOf(version, this.typeName)?.workflows?.find((one) => one.name === run.workflow);
    return "result" in run ? { ...run, result: revive(run.result, [workflow?.result], version.interface.$defs) } : run;
  }

  private inspect(query: string, request: object): Promise<unknown> {
    return this.keyspace.run({ inspect: [this.ofType(query), request] });
  }

  /** The name of one of the SDK's own calls for this type. */
  private ofType(call: string): string {
    return this.typeName ? `${call}.${this.typeName}` : call;
  }
}
