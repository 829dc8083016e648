/** One reason why the cluster is not healthy. */

import type { Problem } from "../model/health";
import { Prose, Text } from "./text";

export function ProblemText({ of }: { of: Problem }) {
  return (
    <span class={`problem ${of.tone === "plain" ? "muted" : ""}`}>
      <a href={of.link}>
        <Text of={of.title} />
      </a>
      {of.detail && " – "}
      <Prose of={of.detail} limit={400} />
    </span>
  );
}
