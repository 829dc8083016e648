/** Gives methods their end users and webhooks' requests. The builder bundles this only with a plugin that uses them. */

import { Forbidden, Invalid } from "./errors.js";
import type { Pair } from "./globals/natives.js";
import { host, requireCall, running } from "./host.js";
import { parse } from "./json.js";
import type { Identity, User, WebhookRequest } from "./visitors/types.js";

/** `visitors.rs` in the engine. */
interface Natives {
  /** JSON, or none if the identity is withheld, which has failed the call. */
  user(): string | undefined;
  request(): [name: string, headers: Pair[], body: Uint8Array];
  text(bytes: Uint8Array): string;
}

const natives = (host as unknown as { visitors(): Natives }).visitors();

function user(): User | undefined {
  requireCall("cx.user");
  const json = natives.user();
  if (json === undefined) throw new Forbidden((running.unreadable = "the result depends on the user"));
  return (parse(json) as User | null) ?? undefined;
}

const identity: Identity = {
  get user() {
    return user();
  },
  requireUser() {
    const found = user();
    if (!found) throw new Forbidden("this method requires an end user's token");
    return found;
  },
};

function request(): WebhookRequest {
  const [name, pairs, body] = natives.request();
  const text = (): string => natives.text(body);
  const json = (): unknown => {
    try {
      return parse(body);
    } catch (error) {
      throw new Invalid(`the body is not JSON: ${(error as Error).message}`);
    }
  };
  const headers = Object.setPrototypeOf(Object.fromEntries(pairs), null) as WebhookRequest["headers"];
  return { name, headers, body, text, json };
}

export const Visitors = { identity, request };
