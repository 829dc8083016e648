/**
 * Has the `catch` and `finally` blocks of `async` functions tell the library while they run, so that a cancellation
 * does not reject their calls. It edits the bundle, and so reaches packages too.
 *
 * The added code has no `await`, since stored runs depend on the order of microtasks, and no line break.
 */

import type { SourceMapSegment } from "@jridgewell/sourcemap-codec";
import ts from "typescript";

import { announceBugs, isBugSite } from "./bugs.js";
import { walk } from "./project.js";
import { isAsync, isAwait, runsItself } from "./syntax.js";

export type Origin = "author" | "package" | "library";

type Insert = (position: number, text: string) => void;

const KINDS = { catch: 0, finally: 1 };

/** Gives the new code, and moves the columns in `mappings` to match. */
export function withShields(code: string, mappings: SourceMapSegment[][], origins: Origin[]): string {
  const file = ts.createSourceFile("plugin.js", code, ts.ScriptTarget.Latest, true);
  const originOf = (node: ts.Node): Origin => {
    const { line, character } = file.getLineAndCharacterOfPosition(node.getStart());
    const [, source = -1] = mappings[line]?.findLast(([column]) => column <= character) ?? [];
    return origins[source] ?? "library";
  };
  const insertions: { position: number; text: string }[] = [];
  const insert: Insert = (position, text) => insertions.push({ position, text });
  walk(file, (node) => {
    // A package cannot know whether its caller handles an error.
    if (isBugSite(node) && originOf(node) === "author") announceBugs(node, insert);
    if (ts.isTryStatement(node) && isAsync(ts.findAncestor(node, ts.isFunctionLike)) && originOf(node) !== "library") {
      if (node.catchClause) shield(node.catchClause.block, KINDS.catch, insert);
      if (node.finallyBlock) shield(node.finallyBlock, KINDS.finally, insert);
    }
    const callback = rejectionCallback(node);
    if (!callback || originOf(node) === "library") return;
    insert(callback.getStart(), "__raftkv.catching(");
    insert(callback.end, ")");
  });
  insertions.sort((one, other) => one.position - other.position);
  for (const { position, text } of [...insertions].reverse()) {
    const { line, character } = file.getLineAndCharacterOfPosition(position);
    for (const segment of mappings[line] ?? []) if (segment[0] > character) segment[0] += text.length;
  }
  const ends = [0, ...insertions.map(({ position }) => position)];
  return ends.map((start, place) => code.slice(start, ends[place + 1]) + (insertions[place]?.text ?? "")).join("");
}

function shield(block: ts.Block, kind: number, insert: Insert): void {
  if (!runsItself(block).some((node) => isAwait(node) || ts.isCallExpression(node))) return;
  insert(block.getStart() + 1, ` __raftkv.enter(${String(kind)}); try {`);
  insert(block.end - 1, `} finally { __raftkv.leave(${String(kind)}); } `);
}

/** The second argument of `then`, unless it is plainly no function. */
function rejectionCallback(node: ts.Node): ts.Expression | undefined {
  if (!ts.isCallExpression(node) || !ts.isPropertyAccessExpression(node.expression)) return undefined;
  if (node.expression.name.text !== "then" || node.arguments.some(ts.isSpreadElement)) return undefined;
  const [, callback] = node.arguments;
  const isNone = !callback || ts.isVoidExpression(callback) || callback.kind === ts.SyntaxKind.NullKeyword;
  return isNone ? undefined : callback;
}
