/** Text of users, plugins and nodes. It is never markup, and cannot hide or reorder anything around it. */

import { type Bytes, decoded, pieces } from "../lib/bytes";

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

const BLOCK_CHARACTERS = 65_536;

export function Block({ of }: { of: string | Bytes }) {
  return (
    <pre class="block" tabIndex={0}>
      <Text of={of} limit={BLOCK_CHARACTERS} keepsLines />
    </pre>
  );
}

/** An author's documentation. Of Markdown it shows only `code`. */
export function Prose({ of }: { of: string }) {
  const parts = of.slice(0, 4000).split(/`([^`]+)`/);
  return (
    <>
      {parts.map((part, place) =>
        place % 2 ? (
          <code>
            <Text of={part} />
          </code>
        ) : (
          <Text of={part} keepsLines />
        ),
      )}
    </>
  );
}
