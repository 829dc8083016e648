/** Reads a callback's outcome, with the answer in the type that the callback declares. */

import { type Checks, checked } from "../checks.js";
import type { Answer } from "../description.js";
import { InvalidArgument } from "../errors.js";
import { parse } from "../json.js";
import { httpResponse } from "./http.js";
import { kvAnswer } from "./kv.js";
import { type RawResponse, mail } from "./natives.js";
import type { Outcome } from "./types.js";

function refuse(problem: string): never {
  throw new InvalidArgument(`the answer does not fit the callback's \`Outcome\`: ${problem}`);
}

function answerReader(answer: Answer, checks: Checks): (data: Uint8Array, response?: RawResponse) => unknown {
  if (answer === "ignored") return () => undefined;
  if (answer === "bytes") return (data) => data;
  if (answer === "kv") return (data) => kvAnswer(data) ?? refuse("it is not from the plugin kv");
  if (answer === "response") return (_, response) => httpResponse(response ?? refuse("it is not from an endpoint"));
  const check = checks.of(answer);
  return (data, response) => {
    if (response) return answer === true ? httpResponse(response) : refuse("it is an `HttpResponse`");
    let value: unknown;
    try {
      value = parse(mail.text(data));
    } catch {
      return answer === true ? data : refuse("it is not JSON");
    }
    return checked(check, value, refuse);
  };
}

export function outcomeReader(answer: Answer, checks: Checks): () => Outcome<unknown> {
  const read = answerReader(answer, checks);
  return () => {
    const raw = mail.outcome();
    if (raw.kind === "done") return { kind: "done", answer: raw.data && read(raw.data, raw.response) };
    return { ...raw, response: raw.response && httpResponse(raw.response) };
  };
}
