// A project from before messages, which has its own `Cx` and its own use of `@message` and `@web`.

import type { Cx } from "raftkv-plugin";

export function muted(cx: Cx): Cx {
  const { key, config } = cx;
  return { key, config, caller: undefined, due: cx.due, timer: cx.timer, emit() {}, delete() {} };
}

interface Session extends Cx {
  user: string;
}

export default class Probe {
  private notes: string[] = [];

  /**
   * @message the text to note
   * @web the form on the start page
   */
  say(cx: Cx, message: string): void {
    const session: Session = Object.assign(cx, { user: "" });
    this.notes.push(session.user + message);
  }
}
