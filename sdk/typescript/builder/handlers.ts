/**
 * Says which handlers of errors are clean-up. It reads only syntax, so that the checks of the source and the shields
 * in the bundle agree.
 */

import ts from "typescript";

import { isAwait, jumpsWithin, memberOf, runsItself } from "./syntax.js";

/** The argument of `catch`, or the second of `then`, unless it is plainly no function. */
export function rejectionCallback(node: ts.Node): ts.Expression | undefined {
  if (!ts.isCallExpression(node) || node.arguments.some(ts.isSpreadElement)) return undefined;
  const callback = node.arguments[["catch", "then"].indexOf(memberOf(node) ?? "")];
  const isNone = !callback || ts.isVoidExpression(callback) || callback.kind === ts.SyntaxKind.NullKeyword;
  return isNone ? undefined : callback;
}

/** Whether a block or a callback throws on every path. It can then only be undoing something, and is no fallback. */
export function alwaysThrows(handler: ts.Node): boolean {
  if (ts.isArrowFunction(handler) || ts.isFunctionExpression(handler))
    return ts.isBlock(handler.body) ? alwaysThrows(handler.body) : rejects(handler.body);
  const leaves = (node: ts.Node): boolean =>
    ts.isBreakOrContinueStatement(node) ? !jumpsWithin(node, handler) : ts.isReturnStatement(node) && !endsSo(node);
  return ts.isBlock(handler) && endsSo(handler) && !runsItself(handler).some(leaves);
}

/** Whether a statement that gets to its end throws there. */
function endsSo(node: ts.Node | undefined): boolean {
  if (!node) return false;
  if (ts.isBlock(node)) return endsSo(node.statements.at(-1));
  if (ts.isIfStatement(node)) return endsSo(node.thenStatement) && endsSo(node.elseStatement);
  if (ts.isTryStatement(node))
    return endsSo(node.finallyBlock) || (endsSo(node.tryBlock) && (!node.catchClause || endsSo(node.catchClause.block)));
  return ts.isReturnStatement(node) ? !!node.expression && rejects(node.expression) : ts.isThrowStatement(node);
}

/** `Promise.reject(…)`, or `….then(() => { throw … })`. */
function rejects(value: ts.Node): boolean {
  if (isAwait(value)) return rejects((value as ts.AwaitExpression).expression);
  if (!ts.isCallExpression(value)) return false;
  if (value.expression.getText() === "Promise.reject") return true;
  return memberOf(value) === "then" && value.arguments.length > 0 && value.arguments.every(alwaysThrows);
}

/** A function's call of itself in its own `catch` block, which is the same work again. */
export function isRetry(node: ts.Node): boolean {
  const clause = ts.findAncestor(node, (one) => (ts.isFunctionLike(one) ? "quit" : ts.isCatchClause(one)));
  return callsOwner(node, clause);
}

/** The same, or such a call in a promise's callback, which keeps the callback's frame. */
export function isAnyRetry(node: ts.Node): boolean {
  const callback = ts.findAncestor(node, (one) => !ts.isSourceFile(one) && rejectionCallback(one.parent) === one);
  return isRetry(node) || callsOwner(node, callback);
}

/** Whether a node calls the function that has a handler. */
function callsOwner(node: ts.Node, handler: ts.Node | undefined): boolean {
  if (!ts.isCallExpression(node) || ts.isOptionalChain(node)) return false;
  const owner = handler && ts.findAncestor(handler.parent, ts.isFunctionLike);
  const name = owner && (owner.name ?? (ts.isVariableDeclaration(owner.parent) ? owner.parent.name : undefined));
  if (!owner || !name) return false;
  const receivers = ts.isClassLike(owner.parent) ? ["this.", `${owner.parent.name?.text ?? "this"}.`] : [""];
  return receivers.some((receiver) => node.expression.getText() === receiver + name.getText());
}
