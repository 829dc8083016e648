/** Finds the races of a workflow whose losers would lose a signal, or go on with a request. */

import ts from "typescript";

import { changedBy } from "./forgotten.js";
import { type Project, fault, reached, walk } from "./project.js";
import { isAsync, isPromise } from "./syntax.js";

const REMEDY = "`wf.signal(name, { timeout })`, or `wf.onSignal` with `wf.until`";
const TAKES = "after losing this race, a function still awaits its signal, and can take a value that nothing reads";
const DETACHES = "after losing this race, the signal's callback no longer runs, so it never sets";
const GOES_ON =
  "a request that loses this race can still take effect, after the run has given up on it: " +
  "await it without a race and with `wf.http(name, { deadline })`, " +
  "or keep its promise, and after the race call `wf.cancel(promise)` and await the promise";
const WAITS = ["sleep", "signal", "until"];
const WITHOUT_EFFECT = ["get", "head"];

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
    if (!isRace(node)) return;
    const entries = node.arguments.flatMap((list) => this.elements(list)).map((one) => this.entry(one));
    const isWait = (entry: Entry): boolean =>
      WAITS.some((member) => this.has(entry, member)) && this.requests(entry).length === 0;
    const abandoned = entries.some(isWait) && entries.find((one) => this.hasEffect(one) && !this.isAwaited(one, node));
    if (abandoned) fault(abandoned.node, GOES_ON);
    for (const entry of entries) {
      const problem = this.lostSignal(entry);
      if (problem) fault(entry.node, `${problem}: write ${REMEDY}`);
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

  /** Whether an entry makes a request that can change something, itself or in a child. */
  private hasEffect({ steps }: Entry): boolean {
    const { project } = this;
    const workflows = steps.flatMap(({ call }) => project.argumentsOf(call, "Workflow", "child")?.slice(1, 2) ?? []);
    return [...steps.map(({ call }) => call), ...reached(project, workflows)]
      .map((node) => this.methodOf(node))
      .some((method) => method !== undefined && !WITHOUT_EFFECT.includes(method));
  }

  /**
   * Whether the code after a race awaits the entry's promise before each `return` or `throw`. One that uses the race's
   * result counts as the entry's win.
   */
  private isAwaited({ node }: Entry, race: ts.Node): boolean {
    const { project } = this;
    const name = promiseIn(node);
    const owner = name && ts.findAncestor(project.ownDeclaration(name), ts.isFunctionLike);
    if (!name || !owner) return false;
    const uses = (code: ts.Node, variable: ts.Node | undefined): boolean =>
      variable !== undefined &&
      within(code).some((one) => ts.isIdentifier(one) && project.symbolAt(one) === project.symbolAt(variable));
    const later = within(owner).filter((one) => one.pos >= race.end && (precedes(race, one) || precedes(one, race)));
    const awaits = later
      .filter((one) => ts.isAwaitExpression(one) || ts.isReturnStatement(one))
      .filter((one) => uses(one, name) && !within(one).some(isRace));
    const result = ts.findAncestor(race, ts.isVariableDeclaration)?.name;
    const exits = later
      .filter((one) => isExit(one) && !uses(one, name) && !uses(one, result))
      .filter((exit) => ts.findAncestor(exit, ts.isFunctionLike) === ts.findAncestor(race, ts.isFunctionLike));
    return awaits.length > 0 && exits.every((exit) => awaits.some((one) => precedes(one, exit)));
  }

  private has({ steps }: Entry, member: string): boolean {
    return steps.some(({ call }) => this.project.argumentsOf(call, "Workflow", member));
  }

  private requests({ steps }: Entry): ts.CallExpression[] {
    return steps.map(({ call }) => call).filter((call) => this.methodOf(call));
  }

  /** The HTTP method, if a node is a request. */
  private methodOf(node: ts.Node): string | undefined {
    if (!ts.isCallExpression(node) || !ts.isPropertyAccessExpression(node.expression)) return undefined;
    const { name } = node.expression;
    const isRequest =
      this.project.namesMember(name, name.text, ["HttpSteps"]) &&
      isPromise(this.project.checker.getTypeAtLocation(node));
    return isRequest ? name.text : undefined;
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

function isRace(node: ts.Node): node is ts.CallExpression {
  return ts.isCallExpression(node) && /^Promise\s*\.(race|any)$/.test(node.expression.getText());
}

function isExit(node: ts.Node | undefined): boolean {
  return node !== undefined && (ts.isReturnStatement(node) || ts.isThrowStatement(node));
}

/** Whether code can run on the way to `exit`, or in a `finally` around it. */
function precedes(code: ts.Node, exit: ts.Node): boolean {
  if (code.pos >= exit.end)
    return ts.findAncestor(exit, (it) => ts.isTryStatement(it) && within(it.finallyBlock).includes(code)) !== undefined;
  const branch = ts.findAncestor(code, (it) => isExit(ts.isBlock(it) ? it.statements.at(-1) : it));
  return !branch || branch.end >= exit.end;
}

/** A node and all its parts, in the order of the source. */
function within(root: ts.Node | undefined): ts.Node[] {
  const nodes: ts.Node[] = [];
  if (root) walk(root, (node) => void nodes.push(node));
  return nodes;
}

/** The variable in an entry such as `charge`, `charge.then(…)` or `...charges`. */
function promiseIn(entry: ts.Node): ts.Identifier | undefined {
  if (ts.isIdentifier(entry)) return entry;
  if (ts.isSpreadElement(entry)) return promiseIn(entry.expression);
  const callee = ts.isCallExpression(entry) ? entry.expression : undefined;
  const isChain = callee && ts.isPropertyAccessExpression(callee) && /^(then|catch|finally)$/.test(callee.name.text);
  return isChain ? promiseIn(callee.expression) : undefined;
}

/** The variables at the start of an assignment's targets, such as `a` in `a.b[c]`. */
export function variablesOf(target: ts.Node): ts.Node[] {
  if (ts.isIdentifier(target)) return [target];
  if (ts.isArrayLiteralExpression(target)) return target.elements.flatMap(variablesOf);
  if (ts.isObjectLiteralExpression(target)) return target.properties.flatMap(variablesOf);
  if (ts.isShorthandPropertyAssignment(target)) return [target];
  if (ts.isPropertyAssignment(target)) return variablesOf(target.initializer);
  const { expression } = target as Partial<ts.PropertyAccessExpression>;
  return expression ? variablesOf(expression) : [];
}
