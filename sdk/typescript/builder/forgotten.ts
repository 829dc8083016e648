/** Finds changes of the values that the modules made while they loaded. Each call starts from those values again. */

import ts from "typescript";

import { type Project, reached, walk } from "./project.js";
import { runsItself } from "./syntax.js";

const COLLECTIONS = ["Array", "Map", "Set", "WeakMap", "WeakSet"];
const MUTATORS = ["add", "set", "delete", "clear", "push", "pop", "shift", "unshift", "splice"];
const MARK = "scratch";

/** A change, and the name of the variable or static member that holds the changed value. */
export type Change = [place: ts.Node, name: ts.Node];

/** The changes that a call of one of these functions may make. */
export function forgottenChanges(project: Project, functions: ts.Node[]): Change[] {
  const nodes = reached(project, [...functions, ...closures(project, functions)]);
  const shared = new Shared(project, new Set(nodes));
  return nodes.flatMap((node): Change[] => {
    const target = changedBy(project, node);
    const name = target && shared.changed(target);
    return name && !isLazy(project, node, target) ? [[node, name]] : [];
  });
}

/** The expression that a node assigns to, or the collection that it changes. */
export function changedBy({ checker }: Project, node: ts.Node): ts.Expression | undefined {
  const { FirstAssignment, LastAssignment, PlusPlusToken, MinusMinusToken } = ts.SyntaxKind;
  if (ts.isDeleteExpression(node)) return node.expression;
  if (ts.isPrefixUnaryExpression(node) || ts.isPostfixUnaryExpression(node))
    return [PlusPlusToken, MinusMinusToken].includes(node.operator) ? node.operand : undefined;
  if (ts.isBinaryExpression(node)) {
    const { kind } = node.operatorToken;
    return kind >= FirstAssignment && kind <= LastAssignment ? node.left : undefined;
  }
  if (ts.isCallExpression(node) && node.expression.getText() === "Object.assign") return node.arguments[0];
  if (!ts.isPropertyAccessExpression(node) || !MUTATORS.includes(node.name.text)) return undefined;
  const type = checker.getTypeAtLocation(node.expression).getNonNullableType().getSymbol();
  return type && COLLECTIONS.includes(type.name) ? node.expression : undefined;
}

/** The functions behind those of the modules' variables that are called, as in `const next = makeCounter()`. */
function closures(project: Project, functions: ts.Node[]): ts.Node[] {
  const calls = reached(project, functions).filter(ts.isCallExpression);
  return calls.flatMap(({ expression }) => {
    const variable = project.ownDeclaration(expression);
    if (!variable || !ts.isVariableDeclaration(variable) || !isOfModule(variable) || isMarked(variable)) return [];
    const { initializer } = variable;
    const body = initializer && ts.isCallExpression(initializer) ? calledBy(project, initializer)?.body : undefined;
    const returns = body ? runsItself(body).filter(ts.isReturnStatement) : [];
    const results = returns.flatMap((one) => one.expression ?? []).map((one) => project.checker.getTypeAtLocation(one));
    return results.flatMap((type) => type.getCallSignatures()[0]?.declaration ?? []);
  });
}

function calledBy(project: Project, call: ts.CallExpression): ts.FunctionLikeDeclaration | undefined {
  const called = project.checker.getResolvedSignature(call)?.declaration;
  return called && "body" in called && project.files().includes(called.getSourceFile()) ? called : undefined;
}

/** The value of which an expression is a part, or another spelling. */
function wholeOf(node: ts.Expression): ts.Expression | undefined {
  const isPart = ts.isPropertyAccessExpression(node) || ts.isElementAccessExpression(node);
  const isSame = ts.isNonNullExpression(node) || ts.isParenthesizedExpression(node) || ts.isAsExpression(node);
  return isPart || isSame ? node.expression : undefined;
}

const isOfModule = (node: ts.Node): boolean => !ts.findAncestor(node, ts.isFunctionLike);
const isMarked = (node: ts.Node): boolean => ts.getJSDocTags(node).some(({ tagName }) => tagName.text === MARK);

/** Follows the modules' values into constants, parameters and `this`. */
class Shared {
  /** The name of the value for each declaration that refers to one. A method stands for its `this`. */
  private readonly aliases = new Map<ts.Node, ts.Node>();
  private readonly assigned = new Set<ts.Node | undefined>();

  constructor(
    private readonly project: Project,
    private readonly nodes: Set<ts.Node>,
  ) {
    for (const node of nodes)
      if (ts.isBinaryExpression(node) && changedBy(project, node)) this.assigned.add(project.ownDeclaration(node.left));
    for (let known = -1; known < this.aliases.size; ) {
      known = this.aliases.size;
      for (const node of nodes) this.follow(node);
    }
  }

  /** The name of the modules' value that a change of `target` is a change of. */
  changed(target: ts.Expression): ts.Node | undefined {
    // It is set before each search.
    if (ts.isPropertyAccessExpression(target) && target.name.text === "lastIndex") return undefined;
    const isInPlace = ts.isPropertyAccessExpression(target.parent) || ts.isCallExpression(target.parent);
    return ts.isIdentifier(target) && !isInPlace ? this.held(target) : this.nameOf(target);
  }

  /** The node itself, if it names a variable or a static member that no call declares. */
  private held(node: ts.Expression): ts.Node | undefined {
    if (ts.isIdentifier(node) && node.text === "globalThis") return node;
    const target = this.project.ownDeclaration(node);
    if (!target || isMarked(target)) return undefined;
    if (ts.isPropertyDeclaration(target))
      return ts.getCombinedModifierFlags(target) & ts.ModifierFlags.Static ? node : undefined;
    const isVariable = ts.isVariableDeclaration(target) || ts.isBindingElement(target);
    return isVariable && (isOfModule(target) || !this.nodes.has(target)) ? node : undefined;
  }

  private nameOf(node: ts.Expression): ts.Node | undefined {
    if (node.kind === ts.SyntaxKind.ThisKeyword)
      return this.aliases.get(ts.findAncestor(node, ts.isMethodDeclaration) ?? node);
    const [target, whole] = [this.project.ownDeclaration(node), wholeOf(node)];
    if (target && isMarked(target)) return undefined;
    return this.held(node) ?? (whole ? this.nameOf(whole) : target && this.aliases.get(target));
  }

  private follow(node: ts.Node): void {
    if (ts.isVariableDeclaration(node)) {
      const loop = node.parent.parent;
      this.note(node, ts.isForOfStatement(loop) ? loop.expression : node.initializer);
    }
    if (ts.isBindingElement(node) && !node.dotDotDotToken) {
      const name = this.aliases.get(node.parent.parent);
      if (name && !this.assigned.has(node)) this.aliases.set(node, name);
    }
    const called = ts.isCallExpression(node) && calledBy(this.project, node);
    if (!called) return;
    if (ts.isMethodDeclaration(called)) this.note(called, wholeOf(node.expression));
    called.parameters.forEach((parameter, place) => {
      if (!parameter.dotDotDotToken) this.note(parameter, node.arguments[place]);
    });
  }

  private note(alias: ts.Node, value: ts.Expression | undefined): void {
    const name = value && !this.assigned.has(alias) && this.nameOf(value);
    if (name) this.aliases.set(alias, name);
  }
}

/** Whether a change makes a missing value, the same in each call: `rules ??= compile(TEXT)`, or that behind an `if`. */
function isLazy(project: Project, change: ts.Node, target: ts.Expression): boolean {
  const [variable, scope] = [project.ownDeclaration(target), ts.findAncestor(change, ts.isFunctionLike)];
  if (!variable || !scope || !ts.isBinaryExpression(change)) return false;
  const { QuestionQuestionEqualsToken, BarBarEqualsToken, EqualsToken, ThisKeyword } = ts.SyntaxKind;
  const { right, operatorToken } = change;
  const isVariable = (node: ts.Node): boolean => ts.isIdentifier(node) && project.ownDeclaration(node) === variable;
  const isInput = (node: ts.Node): boolean => {
    const named = ts.isIdentifier(node) ? project.ownDeclaration(node) : undefined;
    const isPassed = !!named && ts.isParameter(named) && named.parent === scope;
    return isPassed || node.kind === ThisKeyword || isVariable(node);
  };
  const isTest = (node: ts.Node): boolean => ts.isIfStatement(node) && has(node.expression, isVariable);
  const isGuarded =
    [QuestionQuestionEqualsToken, BarBarEqualsToken].includes(operatorToken.kind) ||
    (operatorToken.kind === EqualsToken && has(scope, isTest));
  const isFlag = project.checker.getTypeAtLocation(right).flags & ts.TypeFlags.Literal;
  return isGuarded && !isFlag && !has(right, isInput);
}

function has(root: ts.Node, test: (node: ts.Node) => boolean): boolean {
  let isFound = false;
  walk(root, (node) => (isFound ||= test(node)));
  return isFound;
}
