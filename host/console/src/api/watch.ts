/** Follows `GET /watch`. An `EventSource` cannot send a token, so this reads the stream itself. */

import { createParser } from "eventsource-parser";
import { pause, untilHidden, whenVisible } from "../lib/time";
import { ApiError, errorIn, hasCode, request } from "./http";
import type { Fields } from "./keys";

const RETRY_MS = 2000;
/** Progress marks come every 5 s. */
const SILENCE_MS = 20_000;

export interface Watcher {
  /** Also called without events, when the watch has begun or resumed. */
  events(events: Fields[]): void;
  /** Events were lost, and the watch begins again. */
  gap(): void;
  /** After a refusal the watch ends; otherwise it tries again. */
  failed(error: Error): void;
}

/** The place after the last event that a watch has delivered. Its token is empty before the watch begins. */
export interface Position {
  token: string;
}

/** Begins at `position`, and moves it on. It resumes after failures, and rests while the tab is hidden. */
export async function watch(target: string, position: Position, watcher: Watcher, signal: AbortSignal): Promise<void> {
  while (await whenVisible(signal)) {
    const attempt = new AbortController();
    const rest = untilHidden(AbortSignal.any([signal, attempt.signal]));
    try {
      await read(target, position, watcher, rest);
    } catch (error) {
      if (rest.aborted) continue;
      if (position.token && hasCode(error, "compacted", "invalid_argument")) {
        position.token = "";
        watcher.gap();
        continue;
      }
      watcher.failed(error as Error);
      if (error instanceof ApiError && error.status >= 400 && error.status < 429) return;
    } finally {
      attempt.abort();
    }
    await pause(RETRY_MS, signal);
  }
}

async function read(target: string, position: Position, watcher: Watcher, signal: AbortSignal) {
  const silence = new AbortController();
  const headers = { "last-event-id": position.token };
  const response = await request(target, { headers, signal: AbortSignal.any([signal, silence.signal]), timeoutMs: 0 });
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  const parser = createParser({
    onEvent({ event, id, data }) {
      if (event === "error") throw errorIn(data, 0);
      position.token = id ?? position.token;
      watcher.events((JSON.parse(data) as { events: Fields[] }).events);
    },
  });
  for (;;) {
    const timer = setTimeout(() => silence.abort(), SILENCE_MS);
    const piece = await reader.read().catch(() => undefined);
    clearTimeout(timer);
    if (!piece || piece.done) throw new ApiError("unreachable", "the connection to the node has ended");
    signal.throwIfAborted();
    parser.feed(piece.value);
  }
}
