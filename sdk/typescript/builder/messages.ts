/** Finds a plugin's use of messages, with its handlers and callbacks, and the mistakes that types do not catch. */

import ts from "typescript";

import type { Answer, Description } from "../src/description.js";
import type { ObjectClass } from "./classes.js";
import { ENTRY, type Project, fault } from "./project.js";
import type { Schemas } from "./schemas.js";

const MEMBERS = ["to", "keyspace", "http", "sender"];
const DESTINATION = /^[\w.-]{1,64}$/;
export const CALLBACK = "`private name(cx: Cx, outcome: Outcome<Answer>, …)`";

export class MessageSurvey {
  /** The methods that the source's messages call. */
  readonly targets = new Set<ts.Node>();
  private readonly checker: ts.TypeChecker;
  private readonly names = { http: new Set<string>(), keyspace: new Set<string>() };
  isUsed = false;

  constructor(private readonly project: Project) {
    this.checker = project.checker;
  }

  /** The description's part, once all methods have been read. */
  summary(): Pick<Description, "$messages" | "endpoints" | "keyspaces"> {
    const { http, keyspace } = this.names;
    return {
      ...(this.isUsed && { $messages: true }),
      ...(http.size > 0 && { endpoints: [...http].sort() }),
      ...(keyspace.size > 0 && { keyspaces: [...keyspace].sort() }),
    };
  }

  visit(node: ts.Node, classes: ObjectClass[]): void {
    if (MEMBERS.some((name) => this.project.namesMember(node, name))) this.isUsed = true;
    if (!ts.isCallExpression(node) || !ts.isPropertyAccessExpression(node.expression)) return;
    const [{ name }, [first]] = [node.expression, node.arguments];
    const target = this.project.messageTarget(this.project.symbolAt(name));
    if (target) this.targets.add(target);
    if (!first || !this.project.namesMember(name, name.text)) return;
    if (name.text === "to") this.checkType(first, classes);
    if (name.text === "reply") this.checkCallback(first);
    if (name.text === "http" || name.text === "keyspace") this.noteName(first, this.names[name.text]);
    const reply = ts.isExpressionStatement(node.parent) && this.checker.getTypeAtLocation(node).getProperty("reply");
    if (reply && reply.declarations?.some((one) => this.project.isLibrary(one)))
      fault(node, "this sends nothing: end it with a method's call, as in `cx.to(Stock, key).reserve(1)`");
  }

  /** Refuses a public method whose tag the compiler does not see. */
  checkUntagged(method: ts.Node): void {
    const comments = method.getFullText().slice(0, method.getLeadingTriviaWidth());
    if (/[\s*/.]@messages?\b/i.test(comments))
      fault(method, "clients could call this method: write exactly `/** @message */`, as the last comment above it");
  }

  /** The type of answers that a method takes, if it is a callback. */
  answer(member: ts.Symbol, node: ts.Node, schemas: Schemas): Answer | undefined {
    const type = this.answerType(this.checker.getTypeOfSymbol(member));
    if (!type) return undefined;
    this.isUsed = true;
    if (type.flags & (ts.TypeFlags.Void | ts.TypeFlags.Undefined)) return "ignored";
    if (this.project.is(type, "HttpResponse")) return "response";
    if (this.project.is(type, "KvAnswer")) return "kv";
    return type.getSymbol()?.name === "Uint8Array" ? "bytes" : schemas.of(type, node);
  }

  private answerType(method: ts.Type): ts.Type | undefined {
    const [signature] = method.getCallSignatures();
    const [cx, outcome] = signature?.parameters.map((one) => this.checker.getTypeOfSymbol(one)) ?? [];
    if (!cx || !this.project.is(cx, "Cx") || !outcome?.isUnion() || signature?.typeParameters) return undefined;
    const done = outcome.types.find((one) => this.project.is(one, "Done"));
    return done && this.checker.getTypeArguments(done as ts.TypeReference)[0];
  }

  private checkType(node: ts.Node, classes: ObjectClass[]): void {
    const named = this.project.symbolAt(node)?.valueDeclaration;
    if (named && ts.isClassDeclaration(named) && !classes.some(({ declaration }) => declaration === named))
      fault(node, `${node.getText()} is no object type: add it to \`export const types = { … }\` in ${ENTRY}`);
  }

  private checkCallback(node: ts.Node): void {
    const method = this.project.symbolAt(node)?.valueDeclaration;
    if (!method || !ts.isMethodDeclaration(method) || ts.getCombinedModifierFlags(method) & ts.ModifierFlags.Static)
      fault(node, "a callback runs in a later call, so it is a method: write `reply(this.method, ...values)`");
    if (!this.answerType(this.checker.getTypeAtLocation(node))) fault(node, `declare a callback as ${CALLBACK}`);
  }

  private noteName(node: ts.Node, names: Set<string>): void {
    const type = this.checker.getTypeAtLocation(node);
    for (const { value } of (type.isUnion() ? type.types : [type]).filter((one) => one.isStringLiteral())) {
      if (!DESTINATION.test(value))
        fault(node, `"${value}" is no name of a keyspace or an endpoint: use 1 to 64 letters, digits, _, - and .`);
      names.add(value);
    }
  }
}
