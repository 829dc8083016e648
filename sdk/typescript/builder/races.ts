/** Finds the races of a workflow whose losers would lose a signal, or go on with a request. */

import ts from "typescript";

import { type Project, fault, reached, warn } from "./project.js";
import { isAsync, isPromise } from "./syntax.js";
import { changedBy } from "./warnings.js";

const REMEDY = "`wf.signal(name, { timeout })`, or `wf.onSignal` with `wf.until`";
const TAKES = "after losing this race, a function still awaits its signal, and can take a value that nothing reads";
const DETACHES = "after losing this race, the signal's callback no longer runs, so it never sets";
const GOES_ON =
  "a request that loses this race is still sent again, and can take effect later: " +
  "to give up, write `wf.http(name, { deadline })`";

/** The steps that an entry of a race waits for. */
interface Entry {
  node: ts.Node;
  steps: { call: ts.CallExpression; isInFunction: boolean }[];
  /** Its calls of `then` and `finally`. */
  chains: ts.CallExpression[];
}

export class Races {
  /** `code` is all that a type's workflows run. */
  constructor(
    private readonly project: Project,
    private readonly code: ts.Node[],
  ) {}

  check(node: ts.Node): void {
    if (!ts.isCallExpression(node) || !/^Promise\s*\.(race|any)$/.test(node.expression.getText())) return;
    const entries = node.arguments.flatMap((list) => this.elements(list)).map((one) => this.entry(one));
    const isTimeout = (entry: Entry): boolean => this.has(entry, "sleep") && this.requests(entry).length === 0;
    if (entries.some(isTimeout)) {
      for (const entry of entries.filter((one) => this.isAbandoned(one))) warn(entry.node, GOES_ON);
    }
    for (const entry of entries) {
      const problem = this.lostSignal(entry);
      if (!problem) continue;
      if (this.project.rules === 2) fault(entry.node, `${problem}: write ${REMEDY}`);
      warn(entry.node, `${problem}: put "workflows": 2 under "raftkv" in package.json, and write ${REMEDY}`);
    }
  }

  private lostSignal({ steps, chains }: Entry): string | undefined {
    const isSignal = (call: ts.Node): unknown => this.project.argumentsOf(call, "Workflow", "signal");
    if (steps.some(({ call, isInFunction }) => isInFunction && isSignal(call))) return TAKES;
    const written = chains
      .filter((call) => this.has(this.entry(call.expression), "signal"))
      .flatMap(({ arguments: [callback] }) => (callback ? this.outerWrites(callback) : []));
    return written[0] && `${DETACHES} \`${written[0].getText()}\``;
  }

  /** The variables outside a callback that it changes, itself or in the functions that it calls. */
  private outerWrites(callback: ts.Node): ts.Node[] {
    const nodes = reached(this.project, [callback]);
    return nodes
      .flatMap((node) => changedBy(this.project, node) ?? [])
      .flatMap(variablesOf)
      .filter((name) => {
        const declaration = this.project.ownDeclaration(name);
        return !declaration || !nodes.includes(declaration);
      });
  }

  /** Whether an entry has a request without a deadline, whose outcome the code awaits nowhere else. */
  private isAbandoned(entry: Entry): boolean {
    const symbol = ts.isIdentifier(entry.node) && this.project.symbolAt(entry.node);
    const awaitsAgain = (node: ts.Node): boolean =>
      (ts.isAwaitExpression(node) || ts.isReturnStatement(node)) &&
      node.expression !== undefined &&
      this.project.symbolAt(node.expression) === symbol;
    const follows = (target: ts.Node): boolean => ts.isVariableDeclaration(target) || ts.isFunctionLike(target);
    const hasDeadline = (request: ts.CallExpression): boolean =>
      reached(this.project, [request.expression], follows).some(
        (node) => ts.isObjectLiteralElement(node) && node.name?.getText() === "deadline",
      );
    return !this.requests(entry).every(hasDeadline) && !this.code.some(awaitsAgain);
  }

  private has({ steps }: Entry, member: string): boolean {
    return steps.some(({ call }) => this.project.argumentsOf(call, "Workflow", member));
  }

  private requests({ steps }: Entry): ts.CallExpression[] {
    const isRequest = ({ expression }: ts.CallExpression): boolean =>
      ts.isPropertyAccessExpression(expression) &&
      this.project.namesMember(expression.name, expression.name.text, ["HttpSteps"]);
    return steps.map(({ call }) => call).filter(isRequest);
  }

  private elements(list: ts.Expression): readonly ts.Node[] {
    if (ts.isArrayLiteralExpression(list)) return list.elements;
    const declaration = ts.isIdentifier(list) ? this.project.ownDeclaration(list) : undefined;
    const value = declaration && ts.isVariableDeclaration(declaration) ? declaration.initializer : undefined;
    return value && ts.isArrayLiteralExpression(value) ? value.elements : [list];
  }

  /** `isInFunction` holds within code that goes on by itself: an `async` function, or a promise's callback. */
  private entry(root: ts.Node): Entry {
    const { project } = this;
    const entry: Entry = { node: root, steps: [], chains: [] };
    const seen = [new Set<ts.Node>(), new Set<ts.Node>()];
    const isSeen = (node: ts.Node): boolean => seen.some((nodes) => nodes.has(node));
    const visit = (node: ts.Node, isInFunction: boolean): void => {
      const known = seen[Number(isInFunction)] as Set<ts.Node>;
      // An `await` of the racing function has ended before the race begins.
      if (known.has(node) || ts.isTypeNode(node) || (ts.isAwaitExpression(node) && !isInFunction)) return;
      known.add(node);
      if (ts.isIdentifier(node)) for (const source of this.sources(node, isSeen)) visit(source, isInFunction);
      if (!ts.isCallExpression(node)) return void node.forEachChild((one) => visit(one, isInFunction || isAsync(node)));
      if (isPromise(project.checker.getTypeAtLocation(node))) entry.steps.push({ call: node, isInFunction });
      // A child has its own signals.
      if (project.argumentsOf(node, "Workflow", "child")) return;
      const member = ts.isPropertyAccessExpression(node.expression) ? node.expression.name.text : "";
      if (member === "then" || member === "finally") entry.chains.push(node);
      const callee = project.checker.getResolvedSignature(node)?.declaration;
      const goesOn = ["then", "catch", "finally", "shield"].includes(member) || isAsync(callee);
      visit(node.expression, isInFunction);
      for (const argument of node.arguments) visit(argument, isInFunction || goesOn);
    };
    visit(root, false);
    return entry;
  }

  /** The code that gives a name its value, if that is a promise, a list of promises or a function. */
  private sources(name: ts.Identifier, isSeen: (node: ts.Node) => boolean): ts.Node[] {
    const { checker } = this.project;
    const declaration = this.project.ownDeclaration(name);
    if (!declaration) return [];
    const type = checker.getNonNullableType(checker.getTypeAtLocation(name));
    if (!isPromise(type.getNumberIndexType() ?? type) && type.getCallSignatures().length === 0) return [];
    if (!ts.isParameter(declaration)) return [declaration];
    // The arguments of a function that the entry calls are visited with that call.
    if (isSeen(declaration)) return [];
    const [owner, place] = [declaration.parent, declaration.parent.parameters.indexOf(declaration)];
    return this.code
      .filter(ts.isCallExpression)
      .filter((call) => checker.getResolvedSignature(call)?.declaration === owner)
      .flatMap((call) => call.arguments.slice(place, declaration.dotDotDotToken ? undefined : place + 1));
  }
}

/** The variables at the start of an assignment's targets, such as `a` in `a.b[c]`. */
function variablesOf(target: ts.Node): ts.Node[] {
  if (ts.isIdentifier(target)) return [target];
  if (ts.isArrayLiteralExpression(target)) return target.elements.flatMap(variablesOf);
  if (ts.isObjectLiteralExpression(target)) return target.properties.flatMap(variablesOf);
  if (ts.isShorthandPropertyAssignment(target)) return [target];
  if (ts.isPropertyAssignment(target)) return variablesOf(target.initializer);
  const { expression } = target as Partial<ts.PropertyAccessExpression>;
  return expression ? variablesOf(expression) : [];
}
