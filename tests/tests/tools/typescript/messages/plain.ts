// A project from before messages, which has its own `Cx` and its own use of `@message`.

import type { Cx } from "raftkv-plugin";

export function muted(cx: Cx): Cx {
  const { key, config } = cx;
  return { key, config, caller: undefined, due: cx.due, timer: cx.timer, emit() {}, delete() {} };
}

export default class Probe {
  private notes: string[] = [];

  /** @message the text to note */
  say(cx: Cx, message: string): void {
    this.notes.push(message);
  }
}
