/** Reads each object type's fields, tables, methods, workflows, errors and events from its class. */

import ts from "typescript";

import {
  type Description,
  type MethodDescription,
  type Schema,
  type TypeDescription,
  type WorkflowDescription,
  errorName,
  keyParts,
} from "../src/description.js";
import { Catches } from "./catches.js";
import { type ObjectClass, addedClasses, constructed, mainClass } from "./classes.js";
import { withoutNames } from "./enums.js";
import { indexesOf, tableTypes } from "./indexes.js";
import { CALLBACK, MessageSurvey } from "./messages.js";
import { Fault, type Project, fault, isCode, reached, setting, walk } from "./project.js";
import { Races } from "./races.js";
import { Restarts } from "./restarts.js";
import { Schemas, isRequired } from "./schemas.js";
import { Signals } from "./signals.js";
import { slips } from "./slips.js";
import { VisitorSurvey } from "./visitors.js";
import { notListed, unlisted, warnings } from "./warnings.js";
import { WorkflowSurvey, refuseAsync } from "./workflows.js";

const KEY_PARTS = ["string", "boolean", "int64", "uint32", "uuid", "date-time"];
/** The names that the SDK gives its own errors, and that nodes and clients act on. */
const RESERVED_ERRORS = ["invalid_argument", "unknown_method", "not_a_query"];
const NO_RULES =
  'package.json: error: a project with workflows needs "workflows": 2 under "raftkv"; if its workflows were written ' +
  'without that, first read "Code for the first rules" in docs/workflows.md';

export class Describer {
  private readonly checker: ts.TypeChecker;
  private readonly schemas: Schemas;
  private readonly messages: MessageSurvey;
  private readonly workflows: WorkflowSurvey;
  private readonly visitors: VisitorSurvey;
  /** The declarations that the source gives to a timer. */
  private readonly timers = new Set<ts.Node>();
  /** The type of events in each parameter `cx: Cx<Event>`. */
  private readonly contexts = new Map<ts.Node, ts.Type>();
  private unlisted: ts.Identifier[] = [];
  private hasCaller = false;
  private readonly faults = new Set<string>();

  constructor(private readonly project: Project) {
    this.checker = project.checker;
    this.schemas = new Schemas(project);
    this.messages = new MessageSurvey(project);
    this.workflows = new WorkflowSurvey(project);
    this.visitors = new VisitorSurvey(project);
  }

  describe(): Description {
    const main = mainClass(this.project);
    const added = addedClasses(this.project, main);
    const classes = [main, ...added];
    for (const file of this.project.files()) {
      walk(file, (node) => {
        this.attempt(() => this.survey(node));
        this.attempt(() => this.messages.visit(node, classes));
        this.attempt(() => this.workflows.visit(node));
        this.attempt(() => this.visitors.visit(node, classes));
      });
    }
    const workflows = classes.flatMap((one) => this.workflows.of(one));
    if (workflows.length === 0) this.workflows.asyncs.forEach((node) => this.attempt(() => refuseAsync(node)));
    else if (setting("workflows") !== 2) this.faults.add(NO_RULES);
    for (const file of this.project.files())
      walk(file, (node) => this.attempt(() => this.workflows.checkChild(node, classes)));
    this.messages.isUsed ||= this.workflows.isUsed;
    this.unlisted = unlisted(this.project, classes);
    const code = new Map(added.length > 0 ? classes.map((one) => [one, this.codeOf(one, classes)]) : []);
    const has = (owner: ObjectClass, node: ts.Node): boolean => code.get(owner)?.has(node) === true;
    // Any type may implement an interface.
    const isDeclared = (node: ts.Node): boolean => ts.isMethodSignature(node.parent);
    // The main type comes first, so that added ones do not change the names of its definitions.
    const description: Description = {
      ...this.objectType(main, (node) => has(main, node) || !added.some((one) => has(one, node) || isDeclared(node))),
      ...(added.length > 0 && { types: added.map((one) => this.objectType(one, (node) => has(one, node))) }),
      ...this.messages.summary(),
      ...(this.workflows.isUsed && { $workflows: true }),
      ...(this.visitors.isUsed && { $visitors: true }),
      $defs: this.schemas.definitions,
      $caller: this.hasCaller || this.visitors.hasMarks,
    };
    for (const slip of slips(this.project, classes, workflows)) this.faults.add(slip);
    if (this.faults.size > 0) throw new Fault([...this.faults].join("\n"));
    for (const warning of warnings(this.project, classes)) console.error(warning);
    return description;
  }

  /** The nodes that a type's members may run. None may construct an object of another type. */
  private codeOf(owner: ObjectClass, classes: ObjectClass[]): Set<ts.Node> {
    const others = classes.filter((one) => one !== owner);
    const follows = (target: ts.Node, name: ts.Node): boolean =>
      !others.some(({ declaration }) => declaration === target) &&
      (isCode(target, name) || ts.isVariableDeclaration(target));
    const nodes = reached(this.project, owner.members, follows);
    for (const node of nodes.filter(ts.isNewExpression)) {
      const made = constructed(this.project, node);
      const other = others.find(({ declaration }) => made.includes(declaration));
      if (!other) continue;
      const problem = `\`new\` gives no stored ${other.name}, since a method of ${owner.name} sees only its own object`;
      this.attempt(() => fault(node, `${problem}: send it a message with \`cx.to(${other.name}, key)\``));
    }
    return new Set(nodes);
  }

  /** `isOwn` says whether a parameter belongs to this type's code. */
  private objectType(owner: ObjectClass, isOwn: (node: ts.Node) => boolean): TypeDescription {
    const { name, symbol, declaration } = owner;
    const events = this.events(isOwn);
    const description: TypeDescription = {
      name,
      description: this.project.about(symbol),
      methods: [],
      fields: {},
      tables: {},
      events: this.attempt(() => events && this.schemas.of(events, declaration)) ?? null,
    };
    for (const member of this.checker.getDeclaredTypeOfSymbol(symbol).getProperties()) {
      const node = member.valueDeclaration;
      this.attempt(() => {
        if (node && ts.isMethodDeclaration(node)) description.methods.push(...this.method(member, node));
        else if (node && !ts.isAccessor(node)) this.field(member, node, description);
      });
    }
    return this.workflows.isUsed ? { ...description, ...this.workflowsOf(owner) } : description;
  }

  private workflowsOf(owner: ObjectClass): Pick<TypeDescription, "workflows" | "$signals" | "signals"> {
    const { ofMethods, ofWorkflows } = this.workflows.code(owner);
    const signals = new Signals(this.project, this.schemas);
    const races = new Races(this.project, ofWorkflows);
    const restarts = new Restarts(this.project, ofWorkflows);
    const catches = new Catches(this.project, this.workflows.of(owner));
    for (const node of ofWorkflows) {
      this.attempt(() => races.check(node));
      this.attempt(() => catches.check(node));
      this.attempt(() => restarts.check(node));
      this.attempt(() => this.workflows.checkInWorkflow(node));
      this.attempt(() => signals.noteAwaited(node));
    }
    for (const node of ofMethods) {
      this.attempt(() => this.workflows.checkInMethod(node, owner));
      signals.checkSent(node);
    }
    const workflows = this.workflows.of(owner).flatMap((node) => this.attempt(() => this.workflow(node)) ?? []);
    return workflows.length > 0 ? { workflows, $signals: [...signals.types], signals: signals.read() } : {};
  }

  private workflow(node: ts.MethodDeclaration): WorkflowDescription {
    const member = this.project.symbolAt(node.name) as ts.Symbol;
    const signature = this.signature(member, node);
    const result = this.checker.getAwaitedType(signature.getReturnType());
    if (!result || result === signature.getReturnType()) fault(node, "a workflow is `async`; mark a helper `private`");
    const callback = node.parameters.find((one) => reached(this.project, [one]).some(ts.isFunctionTypeNode));
    if (callback) fault(callback, "a workflow's arguments are stored, so none is a function; mark a helper `private`");
    return {
      name: member.name,
      description: this.project.about(member),
      arguments: signature.parameters.slice(1).map((parameter) => this.argument(parameter)),
      result: this.schemas.of(result, node),
      $errorNames: this.errors(node).map(({ name }) => name),
    };
  }

  /** The widest type of events that an object type's code names. */
  private events(isOwn: (node: ts.Node) => boolean): ts.Type | undefined {
    let widest: ts.Type | undefined;
    for (const [node, events] of this.contexts) {
      if (!isOwn(node)) continue;
      if (!widest || this.checker.isTypeAssignableTo(widest, events)) widest = events;
      else if (!this.checker.isTypeAssignableTo(events, widest)) this.refuseEvents(node);
    }
    return widest;
  }

  /** The events of a class that is missing from `types` count as the main type's, so such a class is blamed first. */
  private refuseEvents(node: ts.Node): void {
    for (const name of this.unlisted) this.attempt(() => fault(name, notListed(name)));
    if (this.unlisted.length === 0) this.attempt(() => fault(node, "an object has one type of events: use a union"));
  }

  /** Notes a mistake and goes on, so that one build names them all. */
  private attempt<T>(work: () => T): T | undefined {
    try {
      return work();
    } catch (error) {
      if (!(error instanceof Fault)) throw error;
      this.faults.add(error.message);
      return undefined;
    }
  }

  private declarationOf(node: ts.Node): ts.Declaration | undefined {
    return this.project.symbolAt(node)?.valueDeclaration;
  }

  /** Notes the types of events, the methods of timers, and any use of the caller. */
  private survey(node: ts.Node): void {
    if (this.project.namesMember(node, "caller")) this.hasCaller = true;
    if (ts.isParameter(node) && node.type) {
      const type = this.checker.getTypeFromTypeNode(node.type);
      const [events] = this.project.is(type, "Cx") ? this.checker.getTypeArguments(type as ts.TypeReference) : [];
      if (events && !(events.flags & (ts.TypeFlags.Never | ts.TypeFlags.TypeParameter)))
        this.contexts.set(node, events);
    }
    if (ts.isCallExpression(node) && ts.isPropertyAccessExpression(node.expression) && node.arguments[1]) {
      if (!this.project.is(this.checker.getTypeAtLocation(node.expression.expression), "Timer")) return;
      const method = this.declarationOf(node.arguments[1]);
      if (!method || !ts.isMethodDeclaration(method))
        fault(node.arguments[1], "a timer calls a method: write `this.method`");
      this.timers.add(method);
    }
  }

  private field(member: ts.Symbol, node: ts.Declaration, description: TypeDescription): void {
    if (member.name.startsWith("#")) fault(node, "a field with # cannot be stored: declare it `private`");
    const type = this.checker.getTypeOfSymbol(member);
    const [key, value] = tableTypes(this.project, type);
    if (!key || !value) {
      description.fields[member.name] = this.schemas.of(type, node);
      return;
    }
    if (key.flags & (ts.TypeFlags.Any | ts.TypeFlags.Unknown))
      fault(node, "name the table's types: `new Table<string, Value>()`");
    const schema = wholeNumbers(this.schemas.inline(key, node));
    if (!keyParts(schema).every((part) => KEY_PARTS.includes(part ?? "")) || schema.prefixItems?.length === 1) {
      fault(node, "a table's key is a string, a whole number, a boolean, a Date, or a tuple of two or more of those");
    }
    const indexes = indexesOf(this.project, type, node);
    const bare = withoutNames(schema);
    const keys = { key: bare, ...(JSON.stringify(bare) !== JSON.stringify(schema) && { namedKey: schema }) };
    description.tables[member.name] = { ...keys, value: this.schemas.of(value, node), ...indexes };
  }

  /** Whether a method, or one that it overrides or implements, has the tag or is among those `named`. */
  private isMarked(node: ts.Node, name: string, tag: string, named?: Set<ts.Node>): boolean {
    if (named?.has(node) || ts.getJSDocTags(node).some(({ tagName }) => tagName.text === tag)) return true;
    const owner = this.checker.getTypeAtLocation(node.parent).getSymbol();
    const bases = (owner && this.checker.getDeclaredTypeOfSymbol(owner).getBaseTypes()) ?? [];
    // An interface marks handlers, but no timers.
    const clauses = tag !== "timer" && ts.isClassLike(node.parent) ? (node.parent.heritageClauses ?? []) : [];
    const implemented = clauses.flatMap(({ types }) => types.map((type) => this.checker.getTypeAtLocation(type)));
    return [...bases, ...implemented].some((base) =>
      base.getProperty(name)?.declarations?.some((one) => this.isMarked(one, name, tag, named)),
    );
  }

  /** None for a helper: a method that is not public, and that no timer, message, outcome or webhook calls. */
  private method(member: ts.Symbol, node: ts.MethodDeclaration): MethodDescription[] {
    const isHidden = ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier;
    const isPublic = !isHidden && !ts.isPrivateIdentifier(node.name);
    const isNamed = this.timers.has(node) || member.getJsDocTags().some((tag) => tag.name === "timer");
    const timer = isNamed || this.isMarked(node, member.name, "timer", this.timers);
    const isHandler = this.isMarked(node, member.name, "message");
    this.messages.isUsed ||= isHandler;
    if (isPublic && !isHandler) this.messages.checkUntagged(node);
    const $answer = this.messages.answer(member, node, this.schemas);
    const marks = this.visitors.marks(node, isPublic && !isHandler);
    if (!isPublic && !timer && !isHandler && !$answer && !marks.webhook) return [];
    if (marks.webhook && (timer || isHandler || this.messages.targets.has(node)))
      fault(node, "only its webhook calls this method, and no timer or message: move the shared part to another");
    if ($answer && (!isHidden || timer || isHandler))
      fault(node, `only outcomes call a callback, and no client, timer or message: declare it as ${CALLBACK}`);
    const signature = this.signature(member, node);
    const first = signature.parameters[0] && this.checker.getTypeOfSymbol(signature.parameters[0]);
    const writes = first !== undefined && this.project.is(first, "Cx");
    const $context = writes || (first !== undefined && this.project.is(first, "QueryCx"));
    // An override may leave out the parameters that it does not use.
    if (isNamed && !writes) fault(node, "a timer's method is a command: give it a first parameter `cx: Cx`");
    if (isHandler && !writes) fault(node, "a handler is a command: give it a first parameter `cx: Cx`");
    const method: MethodDescription = {
      name: member.name,
      kind: !isPublic || isHandler || marks.webhook ? "timer" : writes ? "command" : "query",
      timer: timer && (writes || !isPublic),
      ...((isHandler || this.messages.targets.has(node)) && { message: true }),
      ...($answer && { callback: true, $answer }),
      ...marks,
      description: this.project.about(member),
      arguments: signature.parameters
        .slice($answer || marks.webhook ? 2 : $context ? 1 : 0)
        .map((parameter) => this.argument(parameter)),
      result: this.schemas.of(signature.getReturnType(), node),
      errors: this.errors(node),
      $context,
    };
    return [method];
  }

  private signature(member: ts.Symbol, node: ts.MethodDeclaration): ts.Signature {
    if (!/^[A-Za-z_]\w*$/.test(member.name))
      fault(node, "a method's name has ASCII letters, digits and _; mark a helper `private`");
    const [signature, overload] = this.checker.getTypeOfSymbol(member).getCallSignatures();
    if (!signature || overload || node.typeParameters) fault(node, "a method can be neither generic nor overloaded");
    return signature;
  }

  private argument(parameter: ts.Symbol): MethodDescription["arguments"][number] {
    const node = parameter.valueDeclaration as ts.ParameterDeclaration;
    if (!ts.isIdentifier(node.name) || node.dotDotDotToken)
      fault(node, "an argument needs a name, by which callers pass it");
    const isOptional = node.initializer !== undefined || node.questionToken !== undefined;
    const schema = this.schemas.of(this.checker.getTypeOfSymbol(parameter), node, isOptional);
    // An argument that is no longer used keeps its name for callers.
    return { name: parameter.name.replace(/^_(?=.)/, ""), schema, required: isRequired(schema) };
  }

  /** The author's errors that a method makes, itself or in the project's functions that it calls. */
  private errors(method: ts.Node): MethodDescription["errors"] {
    const errors = new Map<string, MethodDescription["errors"][number]>();
    const bodies = new Set([method]);
    const visit = (node: ts.Node): void => {
      const target =
        ts.isCallExpression(node) || ts.isNewExpression(node) ? this.declarationOf(node.expression) : undefined;
      if (!target || !this.project.files().includes(target.getSourceFile())) return;
      const type = this.checker.getTypeAtLocation(node);
      const status = ts.isNewExpression(node) ? type.getProperty("status") : undefined;
      const number =
        status?.valueDeclaration &&
        this.project.isLibrary(status.valueDeclaration) &&
        this.checker.getTypeOfSymbol(status);
      if (!number || !number.isNumberLiteral()) {
        bodies.add(target);
        return;
      }
      const name = errorName(type.symbol.name);
      if (RESERVED_ERRORS.includes(name)) fault(target, "the SDK has an error of this name: choose another");
      errors.set(name, { name, status: number.value, description: this.project.about(type.symbol) });
    };
    for (const body of bodies) walk(body, visit);
    return [...errors.values()];
  }
}

/** A `number` in a key is a whole one. */
function wholeNumbers(key: Exclude<Schema, true>): Exclude<Schema, true> {
  if (key.prefixItems)
    return { ...key, prefixItems: key.prefixItems.map((part) => (part === true ? part : wholeNumbers(part))) };
  // Nodes compare the schemas of keys as they are, so these have no annotations.
  return key.type === "number" || key.format === "int64" ? { type: "integer", format: "int64" } : key;
}
