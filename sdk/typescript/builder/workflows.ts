/** Finds a plugin's workflows, and the mistakes that types do not catch. */

import ts from "typescript";

import type { ObjectClass } from "./classes.js";
import { ENTRY, type Project, fault, isCode, reached } from "./project.js";
import { isPromise } from "./syntax.js";

const WORKFLOW = "`static async name(wf: Workflow, …)`";
const MEMBERS = ["start", "signal", "ask", "cancel", "forget", "run"];
/** These take a promise for a truth value, or drop it. */
const NOT_AWAITING = ["forEach", "filter", "find", "findIndex", "some", "every"];

export class WorkflowSurvey {
  isUsed = false;
  private readonly checker: ts.TypeChecker;
  private readonly started = new Set<ts.Node>();
  /** The keywords `async`. */
  readonly asyncs: ts.Node[] = [];

  constructor(private readonly project: Project) {
    this.checker = project.checker;
  }

  visit(node: ts.Node): void {
    if (node.kind === ts.SyntaxKind.AsyncKeyword) this.asyncs.push(node);
    if (MEMBERS.some((name) => this.project.namesMember(node, name, ["RunControl", "RunReading"]))) this.isUsed = true;
    const named = this.project.argumentsOf(node, "RunControl", "start")?.[1] ?? this.childOf(node);
    if (!named) return;
    for (const target of this.functions(named)) {
      if (!target || !this.isWorkflow(target))
        fault(named, `a run is resumed by its workflow's name: declare it in the object's class as ${WORKFLOW}`);
      this.started.add(target);
    }
  }

  /** A type's workflows. */
  of({ symbol }: ObjectClass): ts.MethodDeclaration[] {
    const statics = this.checker.getTypeOfSymbol(symbol).getProperties();
    const found = statics
      .flatMap((one) => one.valueDeclaration ?? [])
      .filter((node) => this.isWorkflow(node))
      .filter((node) => !this.isHelper(node));
    this.isUsed ||= found.length > 0;
    return found;
  }

  /** The nodes that a type's methods run themselves, and those that its workflows run. */
  code(owner: ObjectClass): { ofMethods: ts.Node[]; ofWorkflows: ts.Node[] } {
    const follows = (target: ts.Node, name: ts.Node): boolean => isCode(target, name) && !this.isWorkflow(target);
    const isChild = (name: ts.Node): boolean =>
      ts.findAncestor(name, (node) => !ts.isSourceFile(node) && this.childOf(node.parent) === node) !== undefined;
    return {
      ofMethods: reached(this.project, owner.members, follows),
      ofWorkflows: reached(
        this.project,
        this.of(owner),
        (one, name) => (isCode(one, name) || ts.isVariableDeclaration(one)) && !isChild(name),
      ),
    };
  }

  /** A child is a run of its workflow's class. */
  checkChild(node: ts.Node, classes: ObjectClass[]): void {
    const named = this.childOf(node);
    const isForeign = (one?: ts.Node): boolean =>
      !!one && this.isWorkflow(one) && !classes.some((owner) => this.of(owner).includes(one));
    if (named && this.functions(named).some(isForeign))
      fault(named, `this is no workflow of an object type: add its class to \`export const types\` in ${ENTRY}`);
  }

  checkInMethod(node: ts.Node, owner: ObjectClass): void {
    if (node.kind === ts.SyntaxKind.AsyncKeyword) refuseAsync(node);
    const named = this.project.argumentsOf(node, "RunControl", "start")?.[1];
    const isForeign = (one?: ts.Node): boolean => !!one && this.isWorkflow(one) && !this.of(owner).includes(one);
    if (named && ts.findAncestor(node, ts.isClassLike) === owner.declaration && this.functions(named).some(isForeign))
      fault(named, `this is no workflow of ${owner.name}: move it there, or send a message to an object that has it`);
  }

  checkInWorkflow(node: ts.Node): void {
    if (ts.isExpressionStatement(node)) this.checkStatement(node.expression);
    this.checkCondition(node);
    if (ts.isBinaryExpression(node) && node.operatorToken.kind === ts.SyntaxKind.InstanceOfKeyword)
      this.checkCatch(node);
    if (!ts.isCallExpression(node) || !ts.isPropertyAccessExpression(node.expression)) return;
    const [{ name, expression }, [first]] = [node.expression, node.arguments];
    if (first && NOT_AWAITING.includes(name.text) && !this.project.ownDeclaration(name)) {
      const [callback] = this.checker.getTypeAtLocation(first).getCallSignatures();
      const isList = this.checker.getTypeAtLocation(expression).getProperty("forEach");
      if (isList && callback && isPromise(callback.getReturnType()))
        fault(name, `\`${name.text}\` awaits nothing: use \`for … of\`, or \`await Promise.all(list.map(…))\``);
    }
    if (first && name.text !== "header" && this.project.is(this.checker.getTypeAtLocation(expression), "HttpSteps")) {
      const start = ts.isTemplateExpression(first) ? first.head : first;
      if ((ts.isStringLiteralLike(start) || ts.isTemplateHead(start)) && /^[^/?]/.test(start.text))
        fault(first, "a path begins with / or ?, and is appended to the URL that the operator gives the endpoint");
    }
    if (this.project.argumentsOf(node, "Workflow", "restart")) this.checkRestart(node);
  }

  private checkCondition(node: ts.Node): void {
    const tested = conditionOf(node);
    if (!tested || !isPromise(this.checker.getTypeAtLocation(tested))) return;
    fault(tested, "a promise is always true: write `await` before this");
  }

  private checkStatement(node: ts.Expression): void {
    const call = ts.isAwaitExpression(node) ? node.expression : node;
    if (!ts.isCallExpression(call)) return;
    if (this.project.argumentsOf(call, "Workflow", "restart"))
      fault(node, "a restart ends this run: write `return wf.restart(…)`");
    if (["to", "keyspace", "http"].some((name) => this.project.argumentsOf(call, "Workflow", name)))
      fault(node, "this is no step: end it with a method's call, as in `await wf.to(Stock, key).reserve(1)`");
    const type = this.checker.getTypeAtLocation(node);
    if (isPromise(type)) fault(node, "the workflow does not wait for this: write `await`, or `void` if you mean that");
    const item = type.getNumberIndexType();
    if (item && isPromise(item) && /\.(flatM|m)ap$/.test(call.expression.getText()))
      fault(node, "the workflow does not wait for these: write `await Promise.all(…)`");
  }

  /** A method's error reaches a workflow by its name, and not as an instance of its class. */
  private checkCatch({ right }: ts.BinaryExpression): void {
    const made = this.checker.getTypeAtLocation(right).getConstructSignatures()[0]?.getReturnType();
    const status = made?.getProperty("status")?.valueDeclaration;
    if (!made || !status || !this.project.isLibrary(status) || this.project.is(made, "StepRefused")) return;
    const attempt = ts.findAncestor(right, ts.isCatchClause)?.parent.tryBlock;
    const isMade = (node: ts.Node): boolean =>
      ts.isNewExpression(node) && this.checker.isTypeAssignableTo(this.checker.getTypeAtLocation(node), made);
    if (attempt && !reached(this.project, [attempt]).some(isMade))
      fault(right, `no step rejects with ${right.getText()}: test \`instanceof StepRefused\`, and then its \`code\``);
  }

  /** In a helper, the arguments are checked when it runs. */
  private checkRestart(call: ts.CallExpression): void {
    const workflow = ts.findAncestor(call, (node) => this.isWorkflow(node));
    if (!workflow || this.isHelper(workflow) || call.arguments.some(ts.isSpreadElement)) return;
    const { checker } = this;
    const parameters = workflow.parameters.slice(1);
    const fits = (parameter: ts.ParameterDeclaration, index: number): boolean => {
      const [given, wanted] = [call.arguments[index], checker.getTypeAtLocation(parameter)];
      if (!given) return checker.isOptionalParameter(parameter);
      // Without a context, the compiler widens the members of a literal.
      const type = checker.getNonNullableType(checker.getTypeAtLocation(given));
      return (type.flags & ts.TypeFlags.StructuredType) !== 0 || checker.isTypeAssignableTo(type, wanted);
    };
    if (call.arguments.length > parameters.length || !parameters.every(fits))
      fault(call, `\`restart\` takes the workflow's arguments: (${parameters.map((one) => one.getText()).join(", ")})`);
  }

  /** The workflow that a node starts, if it calls `wf.child`. */
  private childOf(node: ts.Node): ts.Expression | undefined {
    return this.project.argumentsOf(node, "Workflow", "child")?.[1];
  }

  /** Whether a method with a workflow's parameters is neither public nor started. */
  private isHelper(node: ts.MethodDeclaration): boolean {
    const isHidden = ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier;
    return (isHidden !== 0 || ts.isPrivateIdentifier(node.name)) && !this.started.has(node);
  }

  private isWorkflow(node: ts.Node): node is ts.MethodDeclaration {
    if (!ts.isMethodDeclaration(node) || !(ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Static)) return false;
    const [first] = node.parameters;
    return first !== undefined && this.project.is(this.checker.getTypeAtLocation(first), "Workflow");
  }

  /** The declarations of the functions that an expression may be. */
  private functions(node: ts.Node): (ts.Node | undefined)[] {
    if (ts.isConditionalExpression(node)) return [node.whenTrue, node.whenFalse].flatMap((one) => this.functions(one));
    const type = this.checker.getTypeAtLocation(node);
    const found = (type.isUnion() ? type.types : [type]).map((one) => one.getCallSignatures()[0]?.declaration);
    return found.filter((one) => !one || !ts.isFunctionTypeNode(one));
  }
}

export function refuseAsync(keyword: ts.Node): never {
  const remedy = `declare one as ${WORKFLOW}, and begin it with \`cx.start\``;
  fault(keyword, `a function or a method cannot be async outside a workflow: ${remedy}`);
}

/** The expression whose truth a node tests. */
function conditionOf(node: ts.Node): ts.Expression | undefined {
  if (ts.isIfStatement(node) || ts.isWhileStatement(node) || ts.isDoStatement(node)) return node.expression;
  if (ts.isConditionalExpression(node)) return node.condition;
  if (ts.isPrefixUnaryExpression(node) && node.operator === ts.SyntaxKind.ExclamationToken) return node.operand;
  return undefined;
}
