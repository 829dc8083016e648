/** Calls of a plugin. A command without an answer repeats its `Idempotency-Key`, so it takes effect once. */

import { type Bytes, percentEncoded } from "../lib/bytes";
import { ApiError, bytesOf, hasCode, path, request } from "./http";
import { keyHeader } from "./keys";

const MAX_UNANSWERED = 100;
/** The node would repeat these to every retry. */
const ANSWERS = ["object_error", "plugin_error", "invalid_argument", "answer_not_kept"];

export interface Call {
  target: string;
  key: Bytes;
  body: Bytes;
  isCommand: boolean;
}

/** The id of each command that may have taken effect, the oldest first. It outlasts the forms. */
const unanswered = new Map<string, string>();

export async function send(keyspace: string, { target, key, body, isCommand }: Call): Promise<Bytes> {
  const post = async (more = {}): Promise<Bytes> =>
    bytesOf(
      await request(path`ks/${keyspace}/` + target, { method: "POST", headers: { ...keyHeader(key), ...more }, body }),
    );
  if (!isCommand) return post();
  const call = [keyspace, target, percentEncoded(key), percentEncoded(body)].join(" ");
  const earlier = unanswered.get(call);
  const id = earlier ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
  unanswered.set(call, id);
  if (unanswered.size > MAX_UNANSWERED) unanswered.delete(unanswered.keys().next().value!);
  try {
    const answer = await post({ "idempotency-key": id });
    unanswered.delete(call);
    return answer;
  } catch (error) {
    const isOpen = earlier ? !hasCode(error, ...ANSWERS) : error instanceof ApiError && error.leavesOutcomeOpen;
    if (!isOpen) unanswered.delete(call);
    throw error;
  }
}
