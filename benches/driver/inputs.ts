// The plugin of the scenario `fuel`.

import { load } from "js-yaml";
import { marked } from "marked";
import { digest } from "raftkv-plugin";
import type { Cx, Int, Workflow } from "raftkv-plugin";
import { parse } from "yaml";

export default class Inputs {
  private floats: number[] = [];

  marked(cx: Cx, text: string): string {
    return marked.parse(text, { async: false });
  }
  jsYaml(cx: Cx, text: string): unknown {
    return load(text);
  }
  yaml(cx: Cx, text: string): unknown {
    return parse(text);
  }
  sha256(cx: Cx, text: string): Int[] {
    return [...digest("SHA-256", text)];
  }

  begin(cx: Cx, count: Int, decimals: Int): void {
    cx.start("run", Inputs.send, count, decimals);
  }
  /** Each float lies between 1 and 2. Its last decimal is odd, so that all have the same length in JSON. */
  static async send(wf: Workflow, count: Int, decimals: Int): Promise<Int> {
    const one = 10 ** decimals;
    const floats = Array.from({ length: count }, () => (one + (Math.floor(Math.random() * one) | 1)) / one);
    return await wf.to(Inputs, wf.key).store(floats);
  }
  /** @message */
  store(cx: Cx, floats: number[]): Int {
    this.floats = floats;
    return this.floats.length;
  }
}
