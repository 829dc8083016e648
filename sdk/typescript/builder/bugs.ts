/**
 * Has the author's code show an exception to `src/workflows/bugs.ts` before a handler can begin steps for it.
 *
 * The added code has no `await`, since stored runs depend on the order of microtasks, and no line break.
 */

import ts from "typescript";

import { walk } from "./project.js";
import { isAsync, isAwait, jumpsWithin, runsItself } from "./syntax.js";

type Insert = (position: number, text: string) => void;

const BUGS = "__raftkvBugs";

/** Whether `announceBugs` may have something to add to a node. */
export function isBugSite(node: ts.Node): boolean {
  return ts.isTryStatement(node) || ts.isNewExpression(node) || ts.isCallExpression(node);
}

export function announceBugs(node: ts.Node, insert: Insert): void {
  const wrap = (expression: ts.Node, call: string): void => {
    insert(expression.getStart(), ` ${BUGS}.${call}`);
    insert(expression.end, ")");
  };
  if (ts.isTryStatement(node)) {
    if (isAsync(ts.findAncestor(node, ts.isFunctionLike))) announceInTry(node, insert);
  } else if (ts.isNewExpression(node)) {
    if (makesError(node)) wrap(node, "own(");
  } else if (ts.isCallExpression(node) && ts.isPropertyAccessExpression(node.expression) && !ts.isOptionalChain(node)) {
    const [{ expression: receiver, name }, [first, second]] = [node.expression, node.arguments];
    if (!first || ts.isSpreadElement(first) || receiver.kind === ts.SyntaxKind.SuperKeyword) return;
    const statement = ts.findAncestor(node, (one) => ts.isStatement(one) || ts.isFunctionLike(one)) ?? node;
    const within = (code: ts.Node): string => expected(true, [code, ...clausesAround(node)]);
    const handler = name.text === "catch" ? first : name.text === "then" ? second : undefined;
    if (handler) wrap(receiver, `watch(${undoesAndRethrows(handler) ? around(node) : within(statement)}, `);
    else if (name.text === "finally") wrap(receiver, `watch(${within(statement)}, `);
    else if (["allSettled", "any"].includes(name.text) && receiver.getText() === "Promise")
      wrap(first, `watchAll(${within(statement.parent)}, `);
  }
}

/** A `catch` whose `try` has no `await` is there for the exceptions of that code, unless it passes them on. */
function announceInTry(node: ts.TryStatement, insert: Insert): void {
  const { tryBlock, catchClause: clause, finallyBlock } = node;
  const check = (expectation: string): string =>
    ` catch (thrown$) { ${BUGS}.check(thrown$, ${expectation}); throw thrown$; }`;
  if (finallyBlock && awaits(finallyBlock)) insert(node.getStart(), clause ? "try { try { " : "try { ");
  if (clause) {
    const [{ statements }, caught] = [clause.block, clause.variableDeclaration?.name.getText()];
    const rest = passing(statements, caught);
    if (awaits(tryBlock) && (rest.length === 0 || rest.length < statements.length)) {
      insert(tryBlock.getStart() + 1, " try {");
      insert(tryBlock.end - 1, `}${check(expected(true, [clause, ...clausesAround(node)]))} `);
    }
    if (rest[0] && rest.some(awaits)) insert(rest[0].getStart(), `${BUGS}.check(${String(caught)}, ${around(node)}); `);
  }
  if (finallyBlock && awaits(finallyBlock))
    insert((clause ?? tryBlock).end, `${clause ? " }" : ""}${check(around(node))} }`);
}

function awaits(code: ts.Node): boolean {
  return runsItself(code).some(isAwait);
}

/** The last statements of a handler, from which on it is sure to throw its error again. */
function passing(statements: readonly ts.Statement[], caught: string | undefined): ts.Statement[] {
  const isRethrow = (node: ts.Node | undefined): boolean =>
    node !== undefined && ts.isThrowStatement(node) && node.expression.getText() === caught;
  const mayLeave = (code: ts.Node): boolean =>
    runsItself(code).some((node) => {
      if (ts.isThrowStatement(node)) return !isRethrow(node);
      return ts.isBreakOrContinueStatement(node) ? !jumpsWithin(node, code) : ts.isReturnStatement(node);
    });
  return isRethrow(statements.at(-1)) ? statements.slice(statements.findLastIndex(mayLeave) + 1) : [];
}

function undoesAndRethrows(handler: ts.Node): boolean {
  if (!(ts.isArrowFunction(handler) || ts.isFunctionExpression(handler)) || !ts.isBlock(handler.body)) return false;
  const { statements } = handler.body;
  const rest = passing(statements, handler.parameters[0]?.name.getText());
  return rest.length === statements.length && rest.some(awaits);
}

/** The `catch` clauses of the same function that an exception from this code can reach. */
function clausesAround(code: ts.Node): ts.CatchClause[] {
  const clauses: ts.CatchClause[] = [];
  for (let node = code; !ts.isFunctionLike(node) && !ts.isSourceFile(node); node = node.parent) {
    const { parent } = node;
    if (ts.isTryStatement(parent) && parent.tryBlock === node && parent.catchClause) clauses.push(parent.catchClause);
  }
  return clauses;
}

function around(code: ts.Node): string {
  const clauses = clausesAround(code);
  const keeps = ({ block, variableDeclaration }: ts.CatchClause): boolean =>
    passing(block.statements, variableDeclaration?.name.getText()).length === 0;
  return expected(clauses.some(keeps), clauses);
}

/** The source of an `Expected`. A test for `Error` expects nothing in particular. */
function expected(takesOwn: boolean, handlers: ts.Node[]): string {
  const classes = new Set<string>();
  const visit = (node: ts.Node): void => {
    if (!ts.isBinaryExpression(node) || node.operatorToken.kind !== ts.SyntaxKind.InstanceOfKeyword) return;
    const name = node.right.getText();
    if (/^[\p{ID_Continue}$.]+$/u.test(name) && !["Error", "Object"].includes(name)) classes.add(`() => ${name}`);
  };
  for (const handler of handlers) walk(handler, visit);
  return `[${[String(takesOwn), ...classes].join(", ")}]`;
}

function makesError({ expression, parent }: ts.NewExpression): boolean {
  const isRejected = ts.isCallExpression(parent) && /\breject$/.test(parent.expression.getText());
  return ts.isThrowStatement(parent) || isRejected || /Error\d*$/.test(expression.getText());
}
