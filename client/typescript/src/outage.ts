/** The failures that a subscription, watch, consumer, lock or wait outlasts once it has begun. */

import {
  AccessError,
  hasCode,
  OutcomeUnknownError,
  PluginError,
  type RaftKVError,
  UnavailableError,
} from "./errors.js";
import { backoffMs, type Scope } from "./scope.js";
import { isRenewable } from "./token.js";

/** Each retry after a refused token calls the sign-in service. */
const MAX_SIGN_IN_BACKOFF_MS = 30_000;
/** The least time between two warnings of one client. */
const REMINDED_AFTER_MS = 10_000;

export type OnRetry = (error: RaftKVError) => unknown;

/** The default for a client's `onRetry`. */
export function retryWarner(): OnRetry {
  let warnedAt = -Infinity;
  return (error) => {
    if (performance.now() < warnedAt + REMINDED_AFTER_MS) return;
    warnedAt = performance.now();
    console.warn(`raftkv: retrying after a failure: ${error.message} (${error.code})`);
  };
}

/** Only a node's refusal of the call itself is final. A captive portal has an untrusted certificate. */
export function mayPass(error: unknown): error is RaftKVError {
  if (error instanceof UnavailableError || error instanceof OutcomeUnknownError) return true;
  return hasCode(error, "quota_exceeded", "resource_exhausted", "tls_failed") || isRenewable(error) || isFault(error);
}

/** A plugin has failed rather than refused, which a deployment can mend. */
export function isFault(error: unknown): boolean {
  return error instanceof PluginError && error.code === "plugin_error" && error.pluginCode === undefined;
}

export function retryPauseMs(error: unknown, failures: number, mostMs = 1000): number {
  return backoffMs(failures, error instanceof AccessError ? MAX_SIGN_IN_BACKOFF_MS : mostMs);
}

/** The failures of one lasting call since its last answer. */
export class Outage {
  #failures = 0;

  constructor(
    readonly scope: Scope,
    readonly onRetry: OnRetry,
  ) {}

  /** Reports a failure and pauses before the retry, or throws the failure if it is final. */
  async outlast(error: unknown): Promise<void> {
    if (!mayPass(error) || this.scope.aborted) throw error;
    this.onRetry(error);
    await this.scope.pause(retryPauseMs(error, this.#failures++));
  }

  end(): void {
    this.#failures = 0;
  }
}
