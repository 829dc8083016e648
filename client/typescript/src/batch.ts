/** The wire form of `POST /batch`: each call and each answer is a line, followed by its body. */

import { badResponse } from "./errors.js";
import { answerTooLarge, MAX_ANSWER_BYTES } from "./retry.js";

export const BATCH_TYPE = "application/vnd.raftkv.batch";
const MAX_LINE_BYTES = 64 << 10;
const NO_BYTES = new Uint8Array();
const [encoder, decoder] = [new TextEncoder(), new TextDecoder()];

export interface Call {
  line: string;
  body: Uint8Array;
}

export interface Answer {
  status: number;
  headers: Record<string, string>;
  /** May share its memory with other answers. */
  body: Uint8Array;
}

/** `start` is the method and the target. It and the headers are printable ASCII. */
export function callOf(start: string, headers: Record<string, string> = {}, body: Uint8Array = NO_BYTES): Call {
  let line = `${start} ${body.length}`;
  for (const name of Object.keys(headers)) line += `\t${name}:${headers[name]}`;
  return { line: `${line}\n`, body };
}

export function sizeOf({ line, body }: Call): number {
  return line.length + body.length;
}

export function encodeBatch(calls: Call[]): Uint8Array {
  const bytes = new Uint8Array(calls.reduce((sum, call) => sum + sizeOf(call), 0));
  let at = 0;
  for (const { line, body } of calls) {
    at += encoder.encodeInto(line, bytes.subarray(at)).written;
    bytes.set(body, at);
    at += body.length;
  }
  return bytes;
}

/** Returns a function that takes the chunks of a batch's answer, and delivers each record once it is complete. */
export function answerReader(deliver: (index: number, answer: Answer) => void): (chunk: Uint8Array) => void {
  let line = "";
  let record: ReturnType<typeof parseLine> | undefined;
  let filled = 0;
  return (chunk) => {
    for (let at = 0; at < chunk.length;) {
      if (!record) {
        const end = chunk.indexOf(10, at);
        line += decoder.decode(chunk.subarray(at, end < 0 ? undefined : end));
        if (line.length > MAX_LINE_BYTES) throw badResponse("a batch's record is malformed");
        if (end < 0) return;
        record = parseLine(line);
        line = "";
        filled = 0;
        at = end + 1;
      }
      const part = chunk.subarray(at, at + record.length - filled);
      if (part.length === record.length) record.body = part;
      else {
        if (record.body === NO_BYTES) record.body = new Uint8Array(record.length);
        record.body.set(part, filled);
      }
      at += part.length;
      filled += part.length;
      if (filled < record.length) return;
      deliver(record.index, record);
      record = undefined;
    }
  };
}

function parseLine(line: string): Answer & { index: number; length: number } {
  const fields = line.split("\t");
  const numbers = /^(\d+) (\d{3}) (\d+)$/.exec(fields.shift() ?? "");
  if (!numbers) throw badResponse("a batch's record is malformed");
  const length = Number(numbers[3]);
  // The unanswered calls are retried alone, and only this one then fails.
  if (length > MAX_ANSWER_BYTES) throw badResponse(answerTooLarge().message);
  const headers: Answer["headers"] = {};
  for (const field of fields) {
    const colon = field.indexOf(":");
    headers[field.slice(0, colon)] = field.slice(colon + 1);
  }
  return { index: Number(numbers[1]), status: Number(numbers[2]), length, headers, body: NO_BYTES };
}
