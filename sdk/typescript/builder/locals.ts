/**
 * Turns `let` and `const` into `var` where that keeps the meaning. QuickJS checks at each use of the first two that
 * the variable is initialised.
 *
 * The two forms differ in five ways, and a declaration stays as it is if any of them could show:
 * - a `var` is visible in its whole function;
 * - a closure shares a `var` with other iterations of a loop;
 * - a `var` can be used before its declaration;
 * - a `var` without an initial value keeps that of the last iteration;
 * - a `var` can be assigned.
 *
 * Only keywords change, so every name, line and column stays. The code must be a module, which has no `with`.
 */

import ts from "typescript";

/** A variable of `let` or `const`. */
interface Local {
  name: ts.Identifier;
  declaration: ts.VariableDeclaration;
  list: ts.VariableDeclarationList;
  /** A block, the block of a `switch`, or a loop. */
  scope: ts.Node;
}

export function withVars(code: string): string {
  const file = ts.createSourceFile("plugin.js", code, ts.ScriptTarget.Latest, true);
  const locals = below(file).filter(ts.isVariableDeclarationList).flatMap(localsOf);
  const lists = [...Map.groupBy(locals, ({ list }) => ownerOf(list))].flatMap(([owner, own]) =>
    ts.isFunctionLike(owner) ? replaceable(owner, own) : [],
  );
  let [text, done] = ["", 0];
  for (const list of lists.sort((one, other) => one.pos - other.pos)) {
    const [start, keyword] = [list.getStart(), isConst(list) ? "var  " : "var"];
    text += code.slice(done, start) + keyword;
    done = start + keyword.length;
  }
  return text + code.slice(done);
}

/** The declarations of a function, all of whose variables can be `var`. */
function replaceable(owner: ts.Node, locals: Local[]): ts.VariableDeclarationList[] {
  const mentions = Map.groupBy(below(owner).filter(isVariableName), ({ text }) => text);
  if (mentions.has("eval")) return [];
  const lists = new Set(locals.map(({ list }) => list));
  for (const [name, namesakes] of Map.groupBy(locals, (local) => local.name.text)) {
    const all = mentions.get(name) ?? [];
    // Then no other variable of this name is hidden, and the namesakes are never alive together.
    const areApart = all.every((one) => namesakes.filter(({ scope }) => contains(scope, one)).length === 1);
    for (const local of namesakes) {
      const uses = all.filter((one) => one !== local.name && contains(local.scope, one));
      const isPlain = areApart && isAlwaysSet(local) && uses.every((use) => isPlainUse(use, local, owner));
      if (!isPlain) lists.delete(local.list);
    }
  }
  return [...lists];
}

/** Whether the code after the declaration always finds the value that the declaration has just given. */
function isAlwaysSet({ declaration, list, scope }: Local): boolean {
  // A `case` can jump over it.
  if (ts.isCaseBlock(scope)) return false;
  if (declaration.initializer || isForEach(list.parent)) return true;
  const around = ts.findAncestor(list, (node) => ts.isFunctionLike(node) || ts.isIterationStatement(node, false));
  return ts.isFunctionLike(around);
}

function isPlainUse(use: ts.Identifier, { declaration, list }: Local, owner: ts.Node): boolean {
  const setAt = isForEach(list.parent) ? list.parent.expression.end : declaration.end;
  return use.pos >= setAt && ownerOf(use) === owner && !(isConst(list) && isAssigned(use));
}

function localsOf(list: ts.VariableDeclarationList): Local[] {
  if (!isConst(list) && kindOf(list) !== ts.NodeFlags.Let) return [];
  const holder = ts.isVariableStatement(list.parent) ? list.parent.parent : list.parent;
  const scope = ts.isCaseOrDefaultClause(holder) ? holder.parent : holder;
  return list.declarations.flatMap((declaration) =>
    namesIn(declaration.name).map((name) => ({ name, declaration, list, scope })),
  );
}

function namesIn(pattern: ts.BindingName): ts.Identifier[] {
  if (ts.isIdentifier(pattern)) return [pattern];
  return [...pattern.elements].flatMap((element) => (ts.isBindingElement(element) ? namesIn(element.name) : []));
}

function kindOf(list: ts.VariableDeclarationList): ts.NodeFlags {
  return list.flags & ts.NodeFlags.BlockScoped;
}

function isConst(list: ts.VariableDeclarationList): boolean {
  return kindOf(list) === ts.NodeFlags.Const;
}

function isForEach(node: ts.Node): node is ts.ForInOrOfStatement {
  return ts.isForInStatement(node) || ts.isForOfStatement(node);
}

/** The innermost function or class. A class counts, since its fields' initial values are closures. */
function ownerOf(node: ts.Node): ts.Node | undefined {
  return ts.findAncestor(node, (one) => ts.isFunctionLike(one) || ts.isClassLike(one));
}

/** An identifier, unless it plainly names a property. */
function isVariableName(node: ts.Node): node is ts.Identifier {
  if (!ts.isIdentifier(node)) return false;
  const { parent } = node;
  if (ts.isPropertyAccessExpression(parent) || ts.isPropertyAssignment(parent)) return parent.name !== node;
  return !ts.isBindingElement(parent) || parent.propertyName !== node;
}

function isAssigned(node: ts.Node): boolean {
  const { parent } = node;
  if (ts.isBinaryExpression(parent)) {
    const { kind } = parent.operatorToken;
    return parent.left === node && kind >= ts.SyntaxKind.FirstAssignment && kind <= ts.SyntaxKind.LastAssignment;
  }
  if (ts.isPrefixUnaryExpression(parent) || ts.isPostfixUnaryExpression(parent))
    return parent.operator === ts.SyntaxKind.PlusPlusToken || parent.operator === ts.SyntaxKind.MinusMinusToken;
  if (isForEach(parent)) return parent.initializer === node;
  return PATTERN_PARTS.has(parent.kind) && isAssigned(parent);
}

/** The nodes that can lie between an assignment and its target. */
const PATTERN_PARTS = new Set([
  ts.SyntaxKind.ParenthesizedExpression,
  ts.SyntaxKind.ArrayLiteralExpression,
  ts.SyntaxKind.ObjectLiteralExpression,
  ts.SyntaxKind.PropertyAssignment,
  ts.SyntaxKind.ShorthandPropertyAssignment,
  ts.SyntaxKind.SpreadElement,
  ts.SyntaxKind.SpreadAssignment,
]);

function contains(outer: ts.Node, inner: ts.Node): boolean {
  return outer.pos <= inner.pos && inner.end <= outer.end;
}

/** A node and all below it. It does not recurse, since a package's expressions can be very deep. */
function below(root: ts.Node): ts.Node[] {
  const nodes = [root];
  for (const node of nodes) node.forEachChild((child) => void nodes.push(child));
  return nodes;
}
