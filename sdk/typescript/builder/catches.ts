/**
 * Finds a step in a `catch` that may be a fallback or clean-up, a shield there that a cancellation would skip, a `catch`
 * that keeps a cancellation from ending its code, and clean-up that nothing waits for.
 */

import ts from "typescript";

import { alwaysThrows, isAnyRetry, rejectionCallback } from "./handlers.js";
import { type Project, fault, isCode, reached, warn } from "./project.js";
import { following, isAsync, isAwait, isPromise, jumpsWithin, memberOf, runsItself, waits } from "./syntax.js";

const UNDECIDED =
  "this step is in a `catch` that may end without `throw`, so a cancellation cannot tell whether to stop it: " +
  "if it is clean-up, such as a refund, write `wf.shield(() => …)` around it, " +
  "and if it is further work, such as a fallback, move it after the `catch`";

const SKIPS =
  "a cancellation would reject this wait, and skip the shield after it, since its `catch` may end without `throw`: " +
  "put both into one `wf.shield(async () => …)`, or wait after the shield";

const SWALLOWS =
  "this `catch` also takes a cancellation, and the code then goes on although its steps are rejected: " +
  "write `if (error instanceof Cancelled) throw error` in it, after any clean-up";

/** These members of `Workflow` give a promise, and neither do nor undo anything. */
const WITHOUT_EFFECT = ["sleep", "signal", "until", "restart"];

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
      this.checkSteps(node.block);
      if (runsItself(node.parent.tryBlock).some(isAwait)) this.checkHandler(node, node.block);
    }
    const callback = rejectionCallback(node);
    if (!callback) return;
    const { checker } = this.project;
    const { expression } = (node as ts.CallExpression).expression as ts.PropertyAccessExpression;
    if (!isPromise(checker.getNonNullableType(checker.getTypeAtLocation(expression)))) return;
    this.checkSteps(callback);
    // The code of a parameter or of a package is unknown.
    const body = bodyOf(checker.getTypeAtLocation(callback).getCallSignatures()[0]);
    if (body) this.checkHandler(callback, body);
  }

  /** No test of the error can decide this: a refund and a fallback may both follow only a refusal. */
  private checkSteps(handler: ts.Node): void {
    const seen = new Set<ts.Node>();
    const step = this.namesSteps(handler, seen) ? handler : this.firstStep(handler, seen);
    if (step) fault(step, UNDECIDED);
    this.checkOrder(handler);
  }

  /** Refuses a wait before a shield, also where either is in a helper function. */
  private checkOrder(handler: ts.Node): void {
    const { project } = this;
    const runs = (target: ts.Node, name: ts.Node): boolean =>
      isCode(target, name) && !this.isShielded(name) && !isAnyRetry(ts.findAncestor(name, ts.isCallExpression) ?? name);
    // A variable may hold a wait that began earlier.
    const awaits = (target: ts.Node, name: ts.Node): boolean =>
      runs(target, name) || (isPromise(project.checker.getTypeAtLocation(name)) && !this.isShielded(name));
    const has = (nodes: ts.Node[], members: string[]): boolean =>
      nodes.some((node) => members.some((member) => this.calls(node, member)) && !this.isShielded(node.parent));
    const skips = (node: ts.Node): boolean =>
      (ts.isAwaitExpression(node) || (ts.isPropertyAccessExpression(node) && node.name.text === "then")) &&
      !this.isShielded(node) &&
      has(reached(project, following(node, handler), runs), ["shield", "ignoreCancel"]) &&
      has(reached(project, [node], awaits), WITHOUT_EFFECT);
    const wait = reached(project, [handler], runs).find(skips);
    if (wait) fault(wait, SKIPS);
  }

  /** The first place in some code that may begin a call, a request or a child, and that is no clean-up. */
  private firstStep(code: ts.Node, seen: Set<ts.Node>): ts.Node | undefined {
    const isStep = ts.isCallExpression(code) && this.beginsSteps(code, seen);
    return isStep ? code : code.forEachChild((part) => this.firstStep(part, seen));
  }

  private beginsSteps(call: ts.CallExpression, seen: Set<ts.Node>): boolean {
    const { checker, program } = this.project;
    const isReturned = ts.isReturnStatement(call.parent) || ts.isArrowFunction(call.parent);
    const isAwaited = isAwait(call.parent) || (isReturned && ts.isIdentifier(call.expression));
    if (!this.mayBePromise(checker.getTypeAtLocation(call), isAwaited)) return false;
    if (isAnyRetry(call) || this.isShielded(call) || WITHOUT_EFFECT.some((member) => this.calls(call, member))) return false;
    const signature = checker.getResolvedSignature(call);
    const file = signature?.declaration?.getSourceFile();
    // The language's own functions, such as `map` and `then`, only run their arguments.
    if (file && program.isSourceFileDefaultLibrary(file)) return call.arguments.some((one) => this.namesSteps(one, seen));
    return this.hasSteps(signature, seen);
  }

  /** Whether an expression stands for a function elsewhere that may begin steps. */
  private namesSteps(code: ts.Node, seen: Set<ts.Node>): boolean {
    if (!ts.isExpression(code) || ts.isFunctionLike(code) || this.isShielded(code)) return false;
    const { checker } = this.project;
    const [signature] = checker.getNonNullableType(checker.getTypeAtLocation(code)).getCallSignatures();
    if (!signature) return false;
    return this.mayBePromise(signature.getReturnType(), ts.isIdentifier(code)) && this.hasSteps(signature, seen);
  }

  /** Unknown code may have any: a step itself, a parameter, or a function of a package. */
  private hasSteps(signature: ts.Signature | undefined, seen: Set<ts.Node>): boolean {
    const body = bodyOf(signature);
    if (!body) return true;
    return !seen.has(body) && this.firstStep(body, seen.add(body)) !== undefined;
  }

  /**
   * Also a list of promises. A value of an unknown type counts if the code awaits it, or returns it from a plain
   * function, as in `return undo()`. A method, as in `return error.toString()`, mostly gives data.
   */
  private mayBePromise(type: ts.Type, isAwaited: boolean): boolean {
    if (type.isUnion()) return type.types.some((one) => this.mayBePromise(one, isAwaited));
    if (type.flags & (ts.TypeFlags.Any | ts.TypeFlags.Unknown | ts.TypeFlags.TypeParameter)) return isAwaited;
    return (type.getNumberIndexType() ?? type).getProperty("then") !== undefined;
  }

  private calls(node: ts.Node, member: string): boolean {
    return this.project.argumentsOf(node, "Workflow", member) !== undefined;
  }

  private checkDetached(block: ts.Node): void {
    const { project } = this;
    const isStep = (node: ts.Node): boolean =>
      ts.isCallExpression(node) &&
      isPromise(project.checker.getTypeAtLocation(node)) &&
      !/^Promise\s*\./.test(node.expression.getText()) &&
      !/\.(then|catch|finally)$/.test(node.expression.getText()) &&
      !["shield", "restart"].some((member) => this.calls(node, member));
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
      if (runsItself(node).some((one) => this.calls(one, "restart"))) return false;
      return this.workflows.includes(ts.findAncestor(node, ts.isFunctionLike) ?? node) || this.ends(node.expression);
    }
    if (!ts.isExpression(node)) return ts.isThrowStatement(node);
    const { checker } = this.project;
    return ((checker.getAwaitedType(checker.getTypeAtLocation(node))?.flags ?? 0) & ts.TypeFlags.Never) !== 0;
  }

  /** Whether code is part of a clean-up, or lies after a point of no return. */
  private isShielded(code: ts.Node): boolean {
    const ignores = (node: ts.Node): boolean =>
      ts.isExpressionStatement(node) && this.calls(node.expression, "ignoreCancel");
    const shields = (node: ts.Node): boolean =>
      this.calls(node, "shield") ||
      (!ts.isSourceFile(node) && isCleanUp(node)) ||
      (ts.isBlock(node) && node.statements.some((one) => one.end <= code.pos && ignores(one)));
    return ts.findAncestor(code, shields) !== undefined;
  }
}

/** Whether a node is the block or the callback of a `finally`, or of a `catch` that throws on every path. */
function isCleanUp(node: ts.Node): boolean {
  const { parent } = node;
  if (ts.isTryStatement(parent)) return parent.finallyBlock === node;
  if (ts.isCallExpression(parent) && memberOf(parent) === "finally") return parent.arguments[0] === node;
  return (ts.isCatchClause(parent) || rejectionCallback(parent) === node) && alwaysThrows(node);
}

function bodyOf(signature: ts.Signature | undefined): ts.Node | undefined {
  return (signature?.declaration as Partial<ts.FunctionLikeDeclaration> | undefined)?.body;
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
