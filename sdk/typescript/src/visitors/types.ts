/** The types of end users and webhooks. `docs/browsers.md` is the manual. */

/** An end user, whose token the node has verified. */
export interface User {
  /** The token's subject, which is unique for its issuer. */
  readonly id: string;
  readonly issuer: string;
  /** The claims that the operator passes on. */
  readonly claims: Readonly<Record<string, unknown>>;
}

/** The part of every context that identifies an end user. */
export interface Identity {
  /** The end user who called a method with the tag `@web`. An operator, a timer and a message have none. */
  readonly user: User | undefined;
  /** The same, but it refuses the call with `Forbidden` if there is none. */
  requireUser(): User;
}

/** The second parameter of a method with the tag `@webhook`. */
export interface WebhookRequest {
  /** The webhook's name in the node's web file. */
  readonly name: string;
  /** The headers that the operator passes on, by their names in lower case. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly body: Uint8Array;
  text(): string;
  /** Refuses the call with `Invalid` if the body is not JSON. */
  json(): unknown;
}
