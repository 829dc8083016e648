/** Questions about asynchronous code that several checks share. */

import ts from "typescript";

export function isAsync(node: ts.Node | undefined): boolean {
  return ts.isFunctionLike(node) && (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Async) !== 0;
}

/** An `await`, also that of `for await`. */
export function isAwait({ kind }: ts.Node): boolean {
  return kind === ts.SyntaxKind.AwaitExpression || kind === ts.SyntaxKind.AwaitKeyword;
}

export function isPromise(type: ts.Type): boolean {
  return type.getSymbol()?.name === "Promise";
}

/** The name after the dot, if a node calls a method. */
export function memberOf(node: ts.Node): string | undefined {
  return ts.isCallExpression(node) && ts.isPropertyAccessExpression(node.expression) ? node.expression.name.text : undefined;
}

/** A node and all below it, without the functions that it declares. */
export function runsItself(root: ts.Node): ts.Node[] {
  const nodes = [root];
  for (const node of nodes) if (!ts.isFunctionLike(node)) node.forEachChild((child) => void nodes.push(child));
  return nodes;
}

/** Whether the target of a `break` or `continue` is part of `code`. */
export function jumpsWithin(jump: ts.BreakOrContinueStatement, code: ts.Node): boolean {
  const isTarget = (node: ts.Node): boolean =>
    jump.label
      ? ts.isLabeledStatement(node) && node.label.text === jump.label.text
      : ts.isIterationStatement(node, false) || (ts.isSwitchStatement(node) && ts.isBreakStatement(jump));
  return (ts.findAncestor(jump, isTarget)?.pos ?? -1) >= code.pos;
}

/** The code after a node in its function and in `root`, without the other branches of a choice, and up to a jump. */
export function following(node: ts.Node, root: ts.Node): ts.Node[] {
  const last = (ts.isBlock(node) || ts.isCaseClause(node) ? node.statements.at(-1) : undefined) ?? node;
  const leaves = ts.isBreakOrContinueStatement(last)
    ? !jumpsWithin(last, root)
    : ts.isReturnStatement(last) || ts.isThrowStatement(last);
  if (leaves || node === root || ts.isFunctionLike(node) || ts.isSourceFile(node)) return [];
  const { parent } = node;
  const isBranch =
    (ts.isIfStatement(parent) && parent.expression !== node) ||
    (ts.isConditionalExpression(parent) && parent.condition !== node) ||
    ts.isCaseBlock(parent) ||
    ts.isTryStatement(parent);
  const later: ts.Node[] = [];
  if (!isBranch) parent.forEachChild((one) => void (one.pos >= node.end && later.push(one)));
  return [...later, ...following(parent, root)];
}

/** Whether a block waits for what it begins, or leaves that to its caller. Only such a block is clean-up. */
export function waits(block: ts.Node): boolean {
  const mayBePromise = (node: ts.Node): boolean => ts.isIdentifier(node) || runsItself(node).some(ts.isCallExpression);
  return runsItself(block).some(
    (node) => isAwait(node) || (ts.isReturnStatement(node) && !!node.expression && mayBePromise(node.expression)),
  );
}
