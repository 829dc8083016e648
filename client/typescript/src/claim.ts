/**
 * Shares a browser's six HTTP/1.1 connections among the streams of all tabs of an origin.
 *
 * Each feed announces a claim when it begins, and again when its tab is looked at. If connections are scarce, the
 * newest claims keep their streams open, and the others poll. Tabs exchange no results or tokens, and none waits for
 * another.
 */

const CHANNEL = "raftkv-streams";
const CONNECTIONS = 6;
/** The other connections are left to calls and polls. */
const MAX_STREAMS = 3;
const LOOKING = ["focus", "visibilitychange"];
const RESUMING = ["resume", "pageshow"];
/** A frozen tab could not give its connection up later. */
const RELEASING = ["freeze", "pagehide"];

/** Without a time, it is a release. */
interface Announcement {
  id: number;
  time?: number;
}

type Notice = Announcement | "stalled" | "scarce";

interface Page {
  location?: { href: string };
  document?: { hidden: boolean };
  addEventListener(type: string, listener: () => void, options: { capture: boolean; signal: AbortSignal }): void;
}

/** A worker has no `document`, and Node.js no `location` either. */
export const page = globalThis as unknown as Page;

export function hasTabs(): boolean {
  return page.location !== undefined && "BroadcastChannel" in page;
}

/** Browsers speak HTTP/2 only over TLS. */
export function isKnownAsHttp1(endpoint: URL): boolean {
  const isHttp1 = ({ name, nextHopProtocol }: { name: string; nextHopProtocol?: string }) =>
    name.startsWith(`${endpoint.origin}/`) && nextHopProtocol?.startsWith("http/1");
  return endpoint.protocol === "http:" || performance.getEntries().some(isHttp1);
}

/** Browsers hide the protocol of another origin. There, a timeout beside six streams is the sign of HTTP/1.1. */
export function reportStall(): void {
  if (!hasTabs()) return;
  const channel = new BroadcastChannel(CHANNEL);
  channel.postMessage("stalled" satisfies Notice);
  channel.close();
}

export class Claim {
  readonly #channel = new BroadcastChannel(CHANNEL);
  readonly #id = Math.random();
  /** The ids of the newer claims. That of a crashed tab stays until this claim is renewed. */
  readonly #newer = new Set<number>();
  #time: number | undefined;
  #isScarce: boolean;

  /** `interrupt` must close the present connection. The claim lasts until `signal` aborts. */
  constructor(isScarce: boolean, interrupt: () => void, signal: AbortSignal) {
    this.#isScarce = isScarce;
    const update = (change: () => void) => {
      const before = this.mayStream;
      change();
      if (this.mayStream !== before || this.#time === undefined) interrupt();
    };
    const listen = (type: string, change: () => void) =>
      page.addEventListener(type, () => update(change), { capture: true, signal });
    for (const type of [...LOOKING, ...RESUMING]) listen(type, () => this.#renew(RESUMING.includes(type)));
    for (const type of RELEASING) listen(type, () => this.#announce(undefined));
    this.#channel.onmessage = (event: unknown) => update(() => this.#note((event as { data: Notice }).data));
    signal.addEventListener("abort", () => {
      this.#announce(undefined);
      this.#channel.close();
    });
    this.#announce(Date.now());
  }

  get mayStream(): boolean {
    return this.#time !== undefined && (!this.#isScarce || this.#newer.size < MAX_STREAMS);
  }

  /** Leaving a page hides it after its release, which must stand. */
  #renew(hasResumed: boolean): void {
    const isBehind = this.#newer.size > 0 && !page.document?.hidden;
    if (isBehind || (hasResumed && this.#time === undefined)) this.#announce(Date.now());
  }

  #announce(time: number | undefined): void {
    this.#time = time;
    this.#newer.clear();
    this.#post({ id: this.#id, time });
  }

  #note(notice: Notice): void {
    if (notice === "scarce") {
      this.#isScarce = true;
      return;
    }
    if (notice === "stalled") this.#isScarce ||= this.#newer.size + 1 >= CONNECTIONS;
    else if (this.#isNewer(notice)) this.#newer.add(notice.id);
    else this.#newer.delete(notice.id);
    // The sender may not know.
    if (this.#isScarce) this.#post("scarce");
  }

  #isNewer({ id, time = -Infinity }: Announcement): boolean {
    return (time - (this.#time ?? Infinity) || id - this.#id) > 0;
  }

  #post(notice: Notice): void {
    this.#channel.postMessage(notice);
  }
}
