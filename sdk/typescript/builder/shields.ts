/**
 * Has the `catch` and `finally` blocks of `async` functions tell the library while they run, so that a cancellation
 * does not reject their calls. It edits the bundle, and so reaches packages too.
 *
 * The added code has no `await`, since stored runs depend on the order of microtasks, and no line break.
 */

import type { SourceMapSegment } from "@jridgewell/sourcemap-codec";
import ts from "typescript";

import { walk } from "./project.js";
import { isAsync, isAwait, jumpsWithin, runsItself } from "./syntax.js";

export type Origin = "author" | "package" | "library";

type Insert = (position: number, text: string) => void;

const KINDS = { catch: 0, finally: 1 };
const PASS_ON = " catch (e) { __raftkv.passing(e); throw e; }";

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
    if (ts.isTryStatement(node) && isAsync(ts.findAncestor(node, ts.isFunctionLike)) && originOf(node) !== "library") {
      // A package cannot know whether its caller handles an error.
      if (originOf(node) === "author" && !isHandledAround(node)) announceErrors(node, insert);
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

/** Reports an error that is sure to leave the statement, so that a bug holds the run before anything is undone. */
function announceErrors(node: ts.TryStatement, insert: Insert): void {
  const { tryBlock, catchClause: clause, finallyBlock } = node;
  const last = clause?.block.statements.at(-1);
  if (clause && last && isRethrow(last, clause)) {
    const { statements } = clause.block;
    const rest = statements.slice(statements.findLastIndex((one) => mayLeave(one, clause)) + 1);
    if (rest[0] && rest.flatMap(runsItself).some(isAwait))
      insert(rest[0].getStart(), `__raftkv.passing(${last.expression.getText()}); `);
  }
  if (finallyBlock && runsItself(finallyBlock).some(isAwait) && !mayLeave(finallyBlock)) {
    insert(node.getStart(), clause ? "try { try { " : "try { ");
    insert((clause ?? tryBlock).end, `${clause ? " }" : ""}${PASS_ON} }`);
  }
}

function isRethrow(node: ts.Node, clause: ts.CatchClause): node is ts.ThrowStatement {
  const caught = clause.variableDeclaration?.name.getText();
  return ts.isThrowStatement(node) && ts.isIdentifier(node.expression) && node.expression.text === caught;
}

/** Whether code may end its block in another way than with the error that entered it. */
function mayLeave(code: ts.Node, clause?: ts.CatchClause): boolean {
  return runsItself(code).some((node) => {
    if (ts.isThrowStatement(node)) return clause !== undefined && !isRethrow(node, clause);
    return ts.isBreakOrContinueStatement(node) ? !jumpsWithin(node, code) : ts.isReturnStatement(node);
  });
}

/** Whether a `catch` around the statement, in the same function, may take a `TypeError` for good. */
function isHandledAround(statement: ts.Node): boolean {
  const found = ts.findAncestor(statement, (node) => {
    if (ts.isFunctionLike(node)) return "quit";
    const clause = ts.isTryStatement(node.parent) && node.parent.tryBlock === node && node.parent.catchClause;
    if (!clause) return false;
    return !runsItself(clause).some((one) => isRethrow(one, clause)) || /\bTypeError\b/.test(clause.getText());
  });
  return found !== undefined;
}

/** The second argument of `then`, unless it is plainly no function. */
function rejectionCallback(node: ts.Node): ts.Expression | undefined {
  if (!ts.isCallExpression(node) || !ts.isPropertyAccessExpression(node.expression)) return undefined;
  if (node.expression.name.text !== "then" || node.arguments.some(ts.isSpreadElement)) return undefined;
  const [, callback] = node.arguments;
  const isNone = !callback || ts.isVoidExpression(callback) || callback.kind === ts.SyntaxKind.NullKeyword;
  return isNone ? undefined : callback;
}
