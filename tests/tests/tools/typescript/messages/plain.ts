// A version that sends and takes no messages.

import type { Cx } from "raftkv-plugin";

export default class Probe {
  private notes: string[] = [];

  say(cx: Cx, message: string): void {
    this.notes.push(message);
  }
}
