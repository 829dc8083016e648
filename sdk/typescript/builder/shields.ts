/**
 * Has each `async` function keep its frame of `src/workflows/shields.ts`, which says whether its steps are clean-up.
 * It edits the bundle, and so reaches packages too.
 *
 * The added code has no `await`, since stored runs depend on the order of microtasks, and no line break.
 */

import type { SourceMapSegment } from "@jridgewell/sourcemap-codec";
import ts from "typescript";

import { announceBugs, isBugSite } from "./bugs.js";
import { alwaysThrows, isRetry, rejectionCallback } from "./handlers.js";
import { walk } from "./project.js";
import { isAsync, isAwait, memberOf, runsItself, waits } from "./syntax.js";

export type Origin = "author" | "package" | "library";

type Wrap = (start: number, before: string, end: number, after: string) => void;

/** Gives the new code, and moves the columns in `mappings` to match. */
export function withShields(code: string, mappings: SourceMapSegment[][], origins: Origin[]): string {
  const file = ts.createSourceFile("plugin.js", code, ts.ScriptTarget.Latest, true);
  const originOf = (node: ts.Node): Origin => {
    const { line, character } = file.getLineAndCharacterOfPosition(node.getStart());
    const [, source = -1] = mappings[line]?.findLast(([column]) => column <= character) ?? [];
    return origins[source] ?? "library";
  };
  const insertions: { position: number; text: string }[] = [];
  const insert = (position: number, text: string): void => void insertions.push({ position, text });
  // Of those at one position, the innermost comes first.
  const endings: typeof insertions = [];
  const wrap: Wrap = (start, before, position, text) => {
    insert(start, before);
    endings.push({ position, text });
  };
  walk(file, (node) => {
    // A package cannot know whether its caller handles an error.
    if (isBugSite(node) && originOf(node) === "author") announceBugs(node, insert);
    const owner = isPlace(node) ? ts.findAncestor(node, ts.isFunctionLike) : node;
    if (owner && isAsync(owner) && originOf(owner) !== "library") keepFrame(node, originOf(owner) === "author", wrap);
    if (isRestart(node) && originOf(node) === "author") {
      const receiver = (node.expression as ts.PropertyAccessExpression).expression.getText();
      wrap(node.arguments.pos, `...__raftkv.later(${receiver}, () => [`, node.arguments.end, "])");
    }
    const callback = rejectionCallback(node);
    if (!callback || originOf(node) === "library") return;
    // The library's own `catch` does what `catching` does.
    if (alwaysThrows(callback)) wrap(callback.getStart(), "__raftkv.undoing(", callback.end, ")");
    else if (memberOf(node) === "then") wrap(callback.getStart(), "__raftkv.catching(", callback.end, ")");
  });
  insertions.push(...endings.reverse());
  insertions.sort((one, other) => one.position - other.position);
  for (const { position, text } of [...insertions].reverse()) {
    const { line, character } = file.getLineAndCharacterOfPosition(position);
    for (const segment of mappings[line] ?? []) if (segment[0] > character) segment[0] += text.length;
  }
  const ends = [0, ...insertions.map(({ position }) => position)];
  return ends.map((start, place) => code.slice(start, ends[place + 1]) + (insertions[place]?.text ?? "")).join("");
}

/** Whether an `async` function's frame changes at a node, or has to be restored there. */
function isPlace(node: ts.Node): boolean {
  return ts.isAwaitExpression(node) || isHandler(node) || (ts.isForOfStatement(node) && !!node.awaitModifier) || isRetry(node);
}

/** After `wf.restart`, the author's code throws where it would resume. A package must go on serving the handlers. */
function keepFrame(node: ts.Node, isAuthors: boolean, wrap: Wrap): void {
  const around = (code: ts.Node, before: string, after: string): void => wrap(code.getStart(), before, code.end, after);
  const inside = (block: ts.Node, first: string, last = ""): void => wrap(block.getStart() + 1, first, block.end - 1, last);
  const depth = depthOf(node.parent);
  const resume = `__raftkv.${isAuthors ? "on" : "at"}(${frame(depth)}`;
  if (ts.isAwaitExpression(node)) {
    around(node, `${resume}, `, ")");
    around(node.expression, ` __raftkv.away(${frame(0)}, `, ")");
  } else if (ts.isForOfStatement(node)) {
    const labelled = ts.findAncestor(node, (one) => !ts.isLabeledStatement(one.parent)) ?? node;
    around(labelled, "try { ", ` } finally { __raftkv.at(${frame(depth)}); }`);
    around(node.statement, `{ ${resume}); `, " }");
  } else if (ts.isCallExpression(node)) {
    around(node, `(__raftkv.at(${frame(depthOf(ts.findAncestor(node, ts.isCatchClause) ?? node))}), `, ")");
  } else if (ts.isBlock(node)) {
    const isCatch = ts.isCatchClause(node.parent);
    inside(node, isCatch ? ` ${resume});` : ` __raftkv.at(${frame(depth)});`);
    if (!waits(node)) return;
    const enter = isCatch && !alwaysThrows(node) ? "enterCatch()" : "enter()";
    const own = frame(depth + 1);
    inside(node, ` const ${own} = __raftkv.${enter}; try {`, `} finally { __raftkv.leave(${own}); } `);
  } else {
    const [{ body }, begin] = [node as ts.FunctionLikeDeclaration, ` const ${frame(0)} = __raftkv.begin();`];
    if (body && ts.isBlock(body)) inside(body, begin);
    else if (body) around(body, `{${begin} return (`, "); }");
  }
}

function frame(depth: number): string {
  return `__frame${String(depth)}`;
}

/** The block of a `catch` or a `finally`. */
function isHandler(node: ts.Node): boolean {
  if (!ts.isBlock(node)) return false;
  return ts.isCatchClause(node.parent) || (ts.isTryStatement(node.parent) && node.parent.finallyBlock === node);
}

/** The blocks of clean-up in its function that a node is, or lies in. */
function depthOf(node: ts.Node): number {
  if (ts.isFunctionLike(node) || ts.isSourceFile(node)) return 0;
  return depthOf(node.parent) + Number(isHandler(node) && waits(node));
}

/** A call that may be `wf.restart`, and whose arguments can be evaluated later. */
function isRestart(node: ts.Node): node is ts.CallExpression {
  if (!ts.isCallExpression(node) || node.arguments.length === 0) return false;
  const pauses = (one: ts.Node): boolean => isAwait(one) || ts.isYieldExpression(one);
  if (!ts.isPropertyAccessExpression(node.expression) || node.expression.name.text !== "restart") return false;
  return /^(?!super\b)[\w$#.]+$/.test(node.expression.getText()) && !node.arguments.flatMap(runsItself).some(pauses);
}
