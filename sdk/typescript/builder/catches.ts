/** Finds a `catch` that takes a run's cancellation, which strikes once, and lets the run go on. */

import ts from "typescript";

import { type Project, reached, warn } from "./project.js";
import { isAwait, isPromise, jumpsWithin, runsItself } from "./syntax.js";

const SWALLOWS =
  "this `catch` also takes a cancellation, and the run then goes on: " +
  "begin it with `if (error instanceof Cancelled) throw error`";

export class Catches {
  /** A `return` in one of `workflows` ends the run. */
  constructor(
    private readonly project: Project,
    private readonly workflows: ts.Node[],
  ) {}

  check(node: ts.Node): void {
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
