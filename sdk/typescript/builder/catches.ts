/** Finds a `catch` that keeps a cancellation from ending its code, and clean-up that nothing waits for. */

import ts from "typescript";

import { type Project, fault, reached, warn } from "./project.js";
import { isAsync, isAwait, isPromise, jumpsWithin, runsItself, waits } from "./syntax.js";

const SWALLOWS =
  "this `catch` also takes a cancellation, and the code then goes on although its steps are rejected: " +
  "begin it with `if (error instanceof Cancelled) throw error`";

const DETACHED =
  "a cancellation would reject this, since its block waits for nothing: if it is clean-up, write `await` or " +
  "`void wf.shield(() => …)`, and if it is further work, begin it in a function that returns no promise";

export class Catches {
  /** A `return` in one of `workflows` ends the run. */
  constructor(
    private readonly project: Project,
    private readonly workflows: ts.Node[],
  ) {}

  check(node: ts.Node): void {
    for (const block of handlersOf(node)) if (!waits(block)) this.checkDetached(block);
    if (ts.isCatchClause(node)) {
      if (runsItself(node.parent.tryBlock).some(isAwait)) this.checkHandler(node, node.block);
    } else if (ts.isCallExpression(node) && ts.isPropertyAccessExpression(node.expression)) {
      const { name, expression } = node.expression;
      const callback = node.arguments[["catch", "then"].indexOf(name.text)];
      if (!callback || !isPromise(this.project.checker.getTypeAtLocation(expression))) return;
      const declaration = this.project.checker.getTypeAtLocation(callback).getCallSignatures()[0]?.declaration;
      // The code of a parameter or of a package is unknown.
      const { body } = (declaration ?? {}) as Partial<ts.FunctionLikeDeclaration>;
      if (body) this.checkHandler(callback, body);
    }
  }

  private checkDetached(block: ts.Node): void {
    const { project } = this;
    const isStep = (node: ts.Node): boolean =>
      ts.isCallExpression(node) &&
      isPromise(project.checker.getTypeAtLocation(node)) &&
      !/^Promise\s*\./.test(node.expression.getText()) &&
      !/\.(then|catch|finally)$/.test(node.expression.getText()) &&
      !["shield", "restart"].some((member) => project.argumentsOf(node, "Workflow", member));
    const step = runsItself(block).find(isStep);
    if (step) fault(step, DETACHED);
  }

  private checkHandler(place: ts.Node, body: ts.Node): void {
    const tests = (node: ts.Node): boolean =>
      ts.isBinaryExpression(node) &&
      node.operatorToken.kind === ts.SyntaxKind.InstanceOfKeyword &&
      node.right.getText() !== "Error";
    if (this.ends(body) || reached(this.project, [body]).some(tests) || this.isShielded(place)) return;
    warn(place, SWALLOWS);
  }

  /** Whether every path through some code throws, or ends the run. */
  private ends(node: ts.Node | undefined): boolean {
    if (!node) return false;
    if (ts.isBlock(node)) {
      const last = node.statements.findIndex((one) => this.ends(one));
      const goesOn = (one: ts.Node): boolean =>
        (ts.isBreakOrContinueStatement(one) && !jumpsWithin(one, node)) ||
        (ts.isReturnStatement(one) && !this.ends(one));
      return last >= 0 && !node.statements.slice(0, last).flatMap(runsItself).some(goesOn);
    }
    if (ts.isIfStatement(node)) return this.ends(node.thenStatement) && this.ends(node.elseStatement);
    if (ts.isTryStatement(node)) {
      const { tryBlock, catchClause, finallyBlock } = node;
      return this.ends(finallyBlock) || (this.ends(tryBlock) && (!catchClause || this.ends(catchClause.block)));
    }
    if (ts.isExpressionStatement(node)) return this.ends(node.expression);
    if (ts.isReturnStatement(node)) {
      if (runsItself(node).some((one) => this.project.argumentsOf(one, "Workflow", "restart"))) return false;
      return this.workflows.includes(ts.findAncestor(node, ts.isFunctionLike) ?? node) || this.ends(node.expression);
    }
    if (!ts.isExpression(node)) return ts.isThrowStatement(node);
    const { checker } = this.project;
    return ((checker.getAwaitedType(checker.getTypeAtLocation(node))?.flags ?? 0) & ts.TypeFlags.Never) !== 0;
  }

  /** Whether code is part of a clean-up, or lies after a point of no return. */
  private isShielded(code: ts.Node): boolean {
    const calls = (node: ts.Node, member: string): boolean =>
      this.project.argumentsOf(node, "Workflow", member) !== undefined;
    const ignores = (node: ts.Node): boolean =>
      ts.isExpressionStatement(node) && calls(node.expression, "ignoreCancel");
    const shields = (node: ts.Node): boolean =>
      ts.isCatchClause(node) ||
      calls(node, "shield") ||
      (ts.isBlock(node) && ts.isTryStatement(node.parent) && node.parent.finallyBlock === node) ||
      (ts.isBlock(node) && node.statements.some((one) => one.end <= code.pos && ignores(one)));
    return ts.findAncestor(code.parent, shields) !== undefined;
  }
}

/** The blocks of a `try` statement, or the body of a promise's callback, that run after an error. */
function handlersOf(node: ts.Node): ts.Node[] {
  if (ts.isTryStatement(node) && isAsync(ts.findAncestor(node, ts.isFunctionLike)))
    return [node.catchClause?.block, node.finallyBlock].flatMap((block) => block ?? []);
  if (!ts.isCallExpression(node) || !ts.isPropertyAccessExpression(node.expression)) return [];
  const { text } = node.expression.name;
  const callback = node.arguments[["catch", "then"].indexOf(text === "finally" ? "catch" : text)];
  if (!callback || !ts.isArrowFunction(callback) || isAsync(callback)) return [];
  return ts.isBlock(callback.body) || ts.isVoidExpression(callback.body) ? [callback.body] : [];
}
