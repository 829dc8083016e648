/** A client's bearer token, and its renewal. */

import { AccessError, hasCode, invalid, InvalidArgumentError, UnavailableError } from "./errors.js";
import type { Scope } from "./scope.js";

/** A passing failure of the sign-in service must not fail all calls. */
const RETRY_PAUSES_MS = [200, 1000, 5000];

/** A function is called for the first request, and again after a node has refused its token. */
export type Token = string | (() => string | Promise<string>);

type Header = { authorization?: string };

const renewable = new WeakSet<Error>();

/** Whether a later call of the token function can mend this error. */
export function isRenewable(error: unknown): boolean {
  return error instanceof Error && renewable.has(error);
}

export class Credentials {
  /** Absent while the function has to be asked. */
  current: Header | undefined;
  readonly #source: Exclude<Token, string> | undefined;
  #asking: Promise<Header> | undefined;

  constructor(
    token: Token | undefined,
    readonly life: Scope,
  ) {
    if (typeof token === "function") this.#source = token;
    else this.current = token === undefined ? {} : headerOf(token);
  }

  /** Concurrent requests share one call of the function. It may hang, so after a timeout the next one calls it again. */
  async ask(call: Scope): Promise<Header> {
    call.throwIfAborted();
    const asking = (this.#asking ??= this.#obtain());
    try {
      return await call.race(asking);
    } catch (error) {
      if (!(error instanceof UnavailableError)) throw error;
      throw new UnavailableError("timeout", "the token function did not answer in time");
    } finally {
      if (this.#asking === asking) this.#asking = undefined;
    }
  }

  async #obtain(): Promise<Header> {
    for (const pauses = [...RETRY_PAUSES_MS]; ;) {
      try {
        return (this.current = headerOf(await this.#source?.call(undefined)));
      } catch (cause) {
        const pauseMs = pauses.shift();
        const isSignedOut = cause instanceof InvalidArgumentError;
        if (pauseMs === undefined || isSignedOut) {
          const message = `the token function gave no token (${String(cause)})`;
          const error = new AccessError("unauthenticated", message, { cause });
          if (!isSignedOut) renewable.add(error);
          throw error;
        }
        await this.life.pause(pauseMs);
      }
    }
  }

  /** Forgets a token that `error` refuses, and returns whether another one can be had. */
  discards(sent: Header, error: unknown): boolean {
    if (!this.#source || !hasCode(error, "unauthenticated")) return false;
    if (this.current === sent) this.current = undefined;
    renewable.add(error as Error);
    return true;
  }
}

function headerOf(token: unknown): Header {
  if (typeof token !== "string" || !/^[!-~]+$/.test(token.trim())) throw invalid("token must be one word of ASCII");
  return { authorization: `Bearer ${token.trim()}` };
}
