/** Text of users, plugins and nodes. It is never markup, and cannot hide or reorder anything around it. */

import { type Bytes, decoded, pieces } from "../lib/bytes";
import { indented } from "../lib/json";

interface Props {
  of: string | Bytes;
  /** The most characters shown. */
  limit?: number;
  keepsLines?: boolean;
  isKey?: boolean;
}

export function Text({ of, limit = 1200, keepsLines = false, isKey = false }: Props) {
  // A character has at most four bytes.
  const text = typeof of === "string" ? of : decoded(of.subarray(0, 4 * limit + 4));
  const shown = text.length > limit ? text.slice(0, limit).replace(/[\ud800-\udbff]$/, "") : text;
  return (
    <bdi class="text">
      {pieces(shown, keepsLines, isKey).map((piece, place) =>
        place % 2 ? <span class="escape">{piece}</span> : piece,
      )}
      {shown !== text && <span class="muted">…</span>}
    </bdi>
  );
}

const KEY_CHARACTERS = 240;

/** A key in a list. It wraps, and a very long one keeps both its ends. */
export function KeyText({ of }: { of: string | Bytes }) {
  const [text, isKey] = typeof of === "string" ? [of, false] : [decoded(of), true];
  const end = text.length > KEY_CHARACTERS && [...text.slice(-KEY_CHARACTERS / 2)].slice(1).join("");
  return (
    <span class="mono key">
      <Text of={text} limit={end ? KEY_CHARACTERS / 2 : KEY_CHARACTERS} isKey={isKey} />
      {end && <Text of={end} isKey={isKey} />}
    </span>
  );
}

const ONE_LINE_CHARACTERS = 44;

/** A value in a table, which is indented if it is long JSON. */
export function ValueText({ of }: { of: string }) {
  return (
    <span class="mono json">
      <Text of={(of.length > ONE_LINE_CHARACTERS && indented(of)) || of} limit={4000} keepsLines />
    </span>
  );
}

const BLOCK_CHARACTERS = 65_536;

export function Block({ of }: { of: string | Bytes }) {
  return (
    <pre class="block" tabIndex={0}>
      <Text of={of} limit={BLOCK_CHARACTERS} keepsLines />
    </pre>
  );
}

/** A message of several lines, such as a failure with its backtrace. */
export function Lines({ of }: { of: string }) {
  return (
    <span class="mono lines">
      <Text of={of.replaceAll("\r\n", "\n").trimEnd()} limit={BLOCK_CHARACTERS} keepsLines />
    </span>
  );
}

/** An author's documentation, or a node's message. Of Markdown it shows only `code`. */
export function Prose({ of, limit = 4000 }: { of: string; limit?: number }) {
  const parts = of.slice(0, limit).split(/`([^`]+)`/);
  return (
    <>
      {parts.map((part, place) =>
        place % 2 ? (
          <code>
            <Text of={part} />
          </code>
        ) : (
          part && <Text of={part} limit={limit} keepsLines />
        ),
      )}
      {of.length > limit && <span class="muted">…</span>}
    </>
  );
}
